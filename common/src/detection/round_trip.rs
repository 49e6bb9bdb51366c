//! The estimate of the round trip to a member, from which the timeouts of its probes grow.
//!
//! The estimate is the lower of the last two samples. One pause or retransmission therefore changes no timeout, while a
//! lasting delay counts in full after two samples. TCP's smoothed mean would need more than ten.

use std::time::Duration;

use crate::Instant;

/// The longest round trip that the default timeouts cover without growing.
pub const NEAR_MAX: Duration = Duration::from_millis(50);

/// The last two samples of the round trip to one member.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundTrip {
    previous: Option<Duration>,
    latest: Option<Duration>,
    sampled_at: Instant,
}

impl RoundTrip {
    /// Adds the sample of an exchange that ended at `now`. Ignores an exchange that overlaps the previous one,
    /// because one pause may have delayed both.
    pub fn add_sample(&mut self, now: Instant, sample: Duration) {
        if self.latest.is_none() || now.since(self.sampled_at) >= sample {
            *self = RoundTrip { previous: self.latest, latest: Some(sample), sampled_at: now };
        }
    }

    /// Returns the estimate, or `None` before the first sample.
    pub fn estimate(self) -> Option<Duration> {
        self.latest.into_iter().chain(self.previous).min()
    }

    /// Returns whether the latest sample shows a new delay, which another sample should confirm soon.
    pub fn is_rising(self) -> bool {
        self.latest > Some(NEAR_MAX.max(self.previous.unwrap_or_default() * 2))
    }

    /// Returns the time of the latest sample.
    pub fn sampled_at(self) -> Instant {
        self.sampled_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_a_lasting_delay_raises_the_estimate() {
        let mut round_trip = RoundTrip::default();
        let mut add = |at: u32, sample: u32| {
            round_trip.add_sample(Instant::START + at * MS, sample * MS);
            (round_trip.estimate().unwrap().as_millis(), round_trip.is_rising())
        };
        assert_eq!(add(1_000, 1), (1, false));
        assert_eq!(add(2_000, 700), (1, true));
        assert_eq!(add(2_001, 600), (1, true), "the same pause delayed this answer");
        assert_eq!(add(3_000, 2), (2, false));
        assert_eq!(add(4_000, 400), (2, true));
        assert_eq!(add(4_410, 410), (400, false));
        assert_eq!(add(5_000, 3), (3, false));
    }
}
