//! The send time of a broadcast, on this peer's clock.
//!
//! Members pass on ages, so no clocks need to agree. An age omits the time in transit. A broadcast therefore seems
//! older than it is only if the clocks run at different rates.

use std::time::Duration;

use coterie_common::Instant;

/// Microseconds since the start of this process, and negative before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SentAt(i64);

impl SentAt {
    /// Returns the time `age_ms` before `now`.
    pub(super) fn new(now: Instant, age_ms: u64) -> Self {
        SentAt(((now.as_nanos() / 1_000) as i64).saturating_sub_unsigned(age_ms.saturating_mul(1_000)))
    }

    pub(super) fn later_by(self, time: Duration) -> Self {
        SentAt(self.0.saturating_add_unsigned(time.as_micros() as u64))
    }

    pub(super) fn age(self, now: Instant) -> Duration {
        Duration::from_micros(SentAt::new(now, 0).0.abs_diff(self.0))
    }

    pub(super) fn age_ms(self, now: Instant) -> u64 {
        self.age(now).as_millis() as u64
    }
}
