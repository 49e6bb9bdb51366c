//! The retry schedule of a report.

use std::time::Duration;

use coterie_common::{Backoff, Instant};
use rand::{Rng, RngExt};

/// The retry state of an unanswered report. A report can be lost with its session or with the leader.
#[derive(Clone, Debug)]
pub(super) struct ReportRetry {
    next: Instant,
    backoff: Backoff,
    sent: usize,
}

impl ReportRetry {
    /// Creates a schedule whose first report is due at `now`.
    pub(super) fn new(now: Instant) -> Self {
        // The first retry leaves the seeds time for a ballot on a healthy network (a guess).
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        ReportRetry { next: now, backoff, sent: 0 }
    }

    /// Returns whether a report is due, and if so counts it and schedules the next. The delay has jitter, because many
    /// peers report the same death.
    pub(super) fn poll(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        let due = now >= self.next;
        if due {
            self.next = now + self.backoff.next_delay_with_jitter(rng.random());
            self.sent += 1;
            assert!(self.next > now, "the report backoff is zero");
        }
        due
    }

    /// Makes the next report due by `at`, and resets the backoff.
    pub(super) fn retry_by(&mut self, at: Instant) {
        self.next = self.next.min(at);
        self.backoff.reset();
    }

    /// Returns when the next report is due.
    pub(super) fn next(&self) -> Instant {
        self.next
    }

    /// Returns the number of reports sent.
    pub(super) fn sent(&self) -> usize {
        self.sent
    }
}
