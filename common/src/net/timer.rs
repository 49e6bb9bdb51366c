//! What a node sleeps on until its core's deadline.
//!
//! The runtime's timers wake twice for whatever is over 64 ms away: once to move it from one wheel to the next. An idle
//! node does little but wake, so it takes a timer of the kernel's where it can have one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::platform::TaskAlarm;
use crate::Instant;
use crate::clock::{Clock, IS_THE_KERNELS};

/// Whether a node of this process has taken one. Thousands in one process have no descriptors to spare, and share their
/// wakes anyway.
static IS_TAKEN: AtomicBool = AtomicBool::new(false);

/// What is nearer than that takes the runtime one wake.
const FAR: Duration = Duration::from_millis(64);

/// The timer of one node.
#[derive(Debug)]
pub struct Timer {
    clock: Clock,
    alarm: Option<TaskAlarm>,
    /// For when the alarm is set.
    set_for: Option<Instant>,
}

impl Timer {
    /// One that goes by that clock, on the runtime on which this is called.
    pub fn new(clock: Clock) -> Self {
        let is_first = IS_THE_KERNELS && !IS_TAKEN.swap(true, Ordering::Relaxed);
        Timer { clock, alarm: is_first.then(TaskAlarm::new).and_then(Result::ok), set_for: None }
    }

    /// Sleeps until then. It may be given up at any time, and begun again.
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
        // It may have rung for a deadline that was given up.
        while self.clock.now() < deadline {
            alarm.wait().await;
        }
        // What has come meanwhile is read first: after a standstill both are there at once.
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
    async fn a_deadline_that_was_given_up_neither_ends_the_next_nor_hides_it() {
        let clock = Clock::start();
        drop(Timer::new(clock));
        let mut timer = Timer::new(clock);
        assert_eq!(timer.alarm.is_some(), cfg!(target_os = "linux"), "the one before has given it back");
        for given_up in [clock.now() + 2 * FAR, Instant::NEVER] {
            let _ = timeout(Duration::ZERO, timer.until(given_up)).await;
            sleep(3 * FAR).await;
            let deadline = clock.now() + 2 * FAR;
            tokio::select! {
                biased;
                () = sleep(Duration::from_secs(30)) => panic!("it does not wake"),
                () = timer.until(deadline) => assert!(clock.now() >= deadline),
            }
        }
    }
}
