//! Wakes a thread, or a task, some time from now.
//!
//! Linux has a timer for that, and the thread sleeps through the setting of it. Elsewhere it is woken to hear for how
//! long it is to sleep on. During a death that would be two dozen wakes on a machine whose cores have no pause.

#[cfg(target_os = "linux")]
pub use of_the_kernel::{Alarm, TaskAlarm};
#[cfg(not(target_os = "linux"))]
pub use portable::{Alarm, TaskAlarm};

#[cfg(target_os = "linux")]
mod of_the_kernel {
    use std::io;
    use std::os::fd::{AsFd, OwnedFd};
    use std::time::Duration;

    use rustix::io::{read, retry_on_intr};
    use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
    use tokio::net::unix::pipe::Receiver;

    /// An alarm for one thread.
    #[derive(Debug)]
    pub struct Alarm(OwnedFd);

    impl Alarm {
        /// One that is not set. It takes a descriptor.
        pub fn new() -> io::Result<Self> {
            Ok(Alarm(rustix::time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?))
        }

        /// It rings once, after that time, instead of when it would have.
        pub fn set(&self, after: Duration) {
            set(&self.0, after);
        }

        /// Waits until it rings, or has.
        pub fn wait(&self) {
            let _ = retry_on_intr(|| read(&self.0, &mut [0_u8; 8]));
        }
    }

    fn set(timer: impl AsFd, after: Duration) {
        // No time at all would mean never.
        let after = after.max(Duration::from_nanos(1));
        let it_value =
            Timespec { tv_sec: after.as_secs().cast_signed(), tv_nsec: after.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        // Only a time that is none is refused.
        let _ = rustix::time::timerfd_settime(timer, TimerfdTimerFlags::empty(), &once);
    }

    /// The same for one task.
    #[derive(Debug)]
    pub struct TaskAlarm(Receiver);

    impl TaskAlarm {
        /// One that is not set, on the runtime on which this is called.
        pub fn new() -> io::Result<Self> {
            // To the runtime it is like a pipe: a descriptor that becomes readable.
            Receiver::from_owned_fd_unchecked(Alarm::new()?.0).map(TaskAlarm)
        }

        /// It rings once, after that time, instead of when it would have.
        pub fn set(&self, after: Duration) {
            set(&self.0, after);
        }

        /// Waits until it rings, or has since it was last waited for.
        pub async fn wait(&self) {
            match self.0.readable().await {
                // The runtime is told that nothing is left. Nothing is read: the next setting empties it.
                Ok(()) => drop(self.0.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()))),
                // The runtime ends, and this task with it.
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

    /// An alarm for one thread.
    #[derive(Debug, Default)]
    pub struct Alarm {
        after: Mutex<Option<Duration>>,
        is_set: Condvar,
    }

    impl Alarm {
        /// One that is not set.
        pub fn new() -> io::Result<Self> {
            Ok(Alarm::default())
        }

        /// It rings once, after that time, instead of when it would have.
        pub fn set(&self, after: Duration) {
            *self.after.lock().unwrap_or_else(PoisonError::into_inner) = Some(after);
            self.is_set.notify_one();
        }

        /// Waits until it rings.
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

    /// There is none for tasks: they have the timers of their runtime.
    #[derive(Debug)]
    pub enum TaskAlarm {}

    impl TaskAlarm {
        /// Always an error.
        pub fn new() -> io::Result<Self> {
            Err(io::ErrorKind::Unsupported.into())
        }

        /// Never called.
        pub fn set(&self, _after: Duration) {
            match *self {}
        }

        /// Never called.
        pub async fn wait(&self) {
            match *self {}
        }
    }
}
