//! Deadlines, and turns for the steps that need the processors to themselves.

use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, time_including_suspend as now};

/// The shortest and the longest interval between two checks of a condition. Between them, it is 3% of the time waited.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));

/// The longest turn. A cluster that is stuck must not stop the others.
const TURN_TIME_MAX: Duration = Duration::from_secs(10);

/// A stopwatch with a time limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timer {
    began: Duration,
    limit: Duration,
}

impl Timer {
    pub(super) fn start(limit: Duration) -> Self {
        Timer { began: now(), limit }
    }

    pub(super) fn elapsed(self) -> Duration {
        now() - self.began
    }

    pub(super) fn remaining(self) -> Duration {
        self.limit.saturating_sub(self.elapsed())
    }

    /// Waits until `condition` holds, and returns the seconds since the start. An error counts as false.
    pub(super) fn wait_for(
        self,
        subject: &str,
        mut condition: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<f64> {
        loop {
            match condition() {
                Ok(true) => return Ok(self.elapsed().as_secs_f64()),
                last if self.remaining().is_zero() => {
                    let cause = last.err().map_or_default(|error| format!(": {error}"));
                    return Err(io::Error::other(format!(
                        "timed out after {:.0?} waiting for {subject}{cause}",
                        self.limit
                    )));
                }
                _ => sleep_thread(self.elapsed().mul_f64(0.03).clamp(POLL_INTERVALS.0, POLL_INTERVALS.1)),
            }
        }
    }
}

/// The time at which the present turn expires.
static TURN_EXPIRY: Mutex<Duration> = Mutex::new(Duration::ZERO);
static TURN_ENDED: Condvar = Condvar::new();

/// A period in which no other cluster starts nodes, fills a catalog or measures a short time. Dropping it ends it.
#[derive(Debug)]
pub(super) struct Turn {
    expiry: Duration,
}

impl Turn {
    pub(super) fn take() -> Self {
        let mut expiry = TURN_EXPIRY.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(rest) = expiry.checked_sub(now()) {
            expiry = TURN_ENDED.wait_timeout(expiry, rest).unwrap_or_else(PoisonError::into_inner).0;
        }
        *expiry = now() + TURN_TIME_MAX;
        Turn { expiry: *expiry }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut expiry = TURN_EXPIRY.lock().unwrap_or_else(PoisonError::into_inner);
        if *expiry == self.expiry {
            *expiry = Duration::ZERO;
            TURN_ENDED.notify_one();
        }
    }
}
