//! The timer on which a shell sleeps until its core's next deadline.
//!
//! Tokio wakes twice for a deadline that is more than 64 ms away, because it first moves the timer to a finer wheel.
//! Wake-ups dominate an idle node's CPU use, so the node uses a kernel timer if one is available.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::platform::TaskAlarm;
use crate::Instant;
use crate::base::clock::{Clock, IS_SYSTEM_TIME};

/// Whether a node in this process has the kernel timer. Only one gets it, because thousands of nodes in one process
/// have no spare descriptors and share their wake-ups anyway.
static IS_TAKEN: AtomicBool = AtomicBool::new(false);

/// The time to a deadline below which a Tokio timer needs only one wake-up.
const FAR: Duration = Duration::from_millis(64);

/// The timer of one node.
#[derive(Debug)]
pub struct Timer {
    clock: Clock,
    alarm: Option<TaskAlarm>,
    /// The deadline for which the alarm is set.
    set_for: Option<Instant>,
}

impl Timer {
    /// Creates a timer for `clock` on the current runtime.
    pub fn new(clock: Clock) -> Self {
        let is_first = IS_SYSTEM_TIME && !IS_TAKEN.swap(true, Ordering::Relaxed);
        Timer { clock, alarm: is_first.then(TaskAlarm::new).and_then(Result::ok), set_for: None }
    }

    /// Sleeps until `deadline`. The future is cancel-safe.
    pub async fn until(&mut self, deadline: Instant) {
        let left = deadline.since(self.clock.now());
        let is_set = self.set_for == Some(deadline);
        let Some(alarm) = self.alarm.as_ref().filter(|_| left >= FAR || is_set && !left.is_zero()) else {
            return tokio::time::sleep_until(self.clock.timer(deadline)).await;
        };
        if !is_set {
            alarm.set(left);
            self.set_for = Some(deadline);
        }
        // The alarm may have fired for an earlier, cancelled deadline.
        while self.clock.now() < deadline {
            alarm.wait().await;
        }
        // Let the reader tasks run first. After a stall, both input and the deadline are ready.
        tokio::task::yield_now().await;
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if self.alarm.is_some() {
            IS_TAKEN.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn cancelled_deadline_does_not_affect_next() {
        let clock = Clock::start();
        drop(Timer::new(clock));
        let mut timer = Timer::new(clock);
        assert_eq!(timer.alarm.is_some(), cfg!(target_os = "linux"), "dropping a timer releases the alarm");
        for cancelled in [clock.now() + 2 * FAR, Instant::NEVER] {
            let _ = timeout(Duration::ZERO, timer.until(cancelled)).await;
            sleep(3 * FAR).await;
            let deadline = clock.now() + 2 * FAR;
            tokio::select! {
                biased;
                () = sleep(Duration::from_secs(30)) => panic!("the timer did not fire"),
                () = timer.until(deadline) => assert!(clock.now() >= deadline),
            }
        }
    }
}
