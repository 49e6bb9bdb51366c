//! One-shot timers that wake a thread or a task.
//!
//! On Linux, a timerfd can be reset without waking the waiting thread. Other systems wake the thread at each reset,
//! which costs about two dozen wake-ups per death, when the CPU is already busy.

#[cfg(not(target_os = "linux"))]
pub use portable::{Alarm, TaskAlarm};
#[cfg(target_os = "linux")]
pub use timerfd::{Alarm, TaskAlarm};

#[cfg(target_os = "linux")]
mod timerfd {
    use std::io;
    use std::os::fd::{AsFd, OwnedFd};
    use std::time::Duration;

    use rustix::io::{read, retry_on_intr};
    use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
    use tokio::net::unix::pipe::Receiver;

    /// A one-shot timer on which one thread waits.
    #[derive(Debug)]
    pub struct Alarm(OwnedFd);

    impl Alarm {
        /// Creates an unset alarm. It uses one descriptor.
        pub fn new() -> io::Result<Self> {
            Ok(Alarm(rustix::time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?))
        }

        /// Sets the alarm to fire once after `after`, replacing any earlier setting.
        pub fn set(&self, after: Duration) {
            set(&self.0, after);
        }

        /// Blocks until the alarm fires. Returns at once if it has already fired.
        pub fn wait(&self) {
            let _ = retry_on_intr(|| read(&self.0, &mut [0_u8; 8]));
        }
    }

    fn set(timer: impl AsFd, after: Duration) {
        // A zero value would disarm the timer.
        let after = after.max(Duration::from_nanos(1));
        let it_value =
            Timespec { tv_sec: after.as_secs().cast_signed(), tv_nsec: after.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        // The call fails only for an invalid time.
        let _ = rustix::time::timerfd_settime(timer, TimerfdTimerFlags::empty(), &once);
    }

    /// A one-shot timer on which one task waits.
    #[derive(Debug)]
    pub struct TaskAlarm(Receiver);

    impl TaskAlarm {
        /// Creates an unset alarm on the current runtime.
        pub fn new() -> io::Result<Self> {
            // Tokio can treat a timerfd as a pipe, because both only need to become readable.
            Receiver::from_owned_fd_unchecked(Alarm::new()?.0).map(TaskAlarm)
        }

        /// Sets the alarm to fire once after `after`, replacing any earlier setting.
        pub fn set(&self, after: Duration) {
            set(&self.0, after);
        }

        /// Waits until the alarm fires. Returns at once if it has fired since the last wait.
        pub async fn wait(&self) {
            match self.0.readable().await {
                // Clear Tokio's readiness flag without a read, because the next `set` resets the timerfd.
                Ok(()) => drop(self.0.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()))),
                // The runtime is shutting down and will drop this task.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use std::io;
    use std::sync::{Condvar, Mutex, PoisonError};
    use std::time::Duration;

    /// A one-shot timer on which one thread waits.
    #[derive(Debug, Default)]
    pub struct Alarm {
        after: Mutex<Option<Duration>>,
        is_set: Condvar,
    }

    impl Alarm {
        /// Creates an unset alarm.
        pub fn new() -> io::Result<Self> {
            Ok(Alarm::default())
        }

        /// Sets the alarm to fire once after `after`, replacing any earlier setting.
        pub fn set(&self, after: Duration) {
            *self.after.lock().unwrap_or_else(PoisonError::into_inner) = Some(after);
            self.is_set.notify_one();
        }

        /// Blocks until the alarm fires.
        pub fn wait(&self) {
            let after = self.after.lock().unwrap_or_else(PoisonError::into_inner);
            let set = self.is_set.wait_while(after, |after| after.is_none());
            let mut after = set.unwrap_or_else(PoisonError::into_inner);
            while let Some(time) = after.take() {
                let waited = self.is_set.wait_timeout_while(after, time, |after| after.is_none());
                after = waited.unwrap_or_else(PoisonError::into_inner).0;
            }
        }
    }

    /// An uninhabited type. On this platform, tasks use the runtime's timers.
    #[derive(Debug)]
    pub enum TaskAlarm {}

    impl TaskAlarm {
        /// Always fails with `Unsupported`.
        pub fn new() -> io::Result<Self> {
            Err(io::ErrorKind::Unsupported.into())
        }

        /// Cannot be called, because the type has no values.
        pub fn set(&self, _after: Duration) {
            match *self {}
        }

        /// Cannot be called, because the type has no values.
        pub async fn wait(&self) {
            match *self {}
        }
    }
}
