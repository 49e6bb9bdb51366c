//! The estimator of the round trip to another node. Peers, seeds and the Raft adapter all use it.
//!
//! It answers two questions from the same samples:
//!
//! - *How far away is the node?* The [estimate](RoundTrip::estimate) is the lower of the last two samples. One pause or
//!   retransmission therefore lengthens no probe, while a lasting delay counts in full after two samples.
//! - *When is an answer late?* The [answer time](RoundTrip::answer_time) is TCP's retransmission timeout (RFC 6298): the
//!   smoothed round trip plus four times its mean deviation. It covers jitter, which the estimate ignores.

use std::time::Duration;

use crate::Instant;
use crate::base::knob::Knob;

/// The longest round trip that the default timeouts cover without growing. The connect timeout after a break follows
/// from it.
pub const NEAR_MAX: Knob<Duration> = Knob::new("NEAR_MAX", Duration::from_millis(50));

/// The cap on a sample in the smoothed round trip. A longer delay is a stall, not a round trip.
const SAMPLE_MAX: Knob<Duration> = Knob::new("SAMPLE_MAX", Duration::from_secs(1));

/// The measurements of the round trip to one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundTrip {
    previous: Option<Duration>,
    latest: Option<Duration>,
    sampled_at: Instant,
    smoothed: Option<Duration>,
    /// The smoothed mean deviation.
    deviation: Duration,
}

impl RoundTrip {
    /// Adds the sample of an exchange that ended at `now`. The estimate ignores an exchange that overlaps the previous
    /// one, because one pause may have delayed both.
    pub fn add_sample(&mut self, now: Instant, sample: Duration) {
        if self.latest.is_none() || now.since(self.sampled_at) >= sample {
            (self.previous, self.latest, self.sampled_at) = (self.latest, Some(sample), now);
        }
        // The initial values and the weights 1/8 and 1/4 are those of RFC 6298.
        let sample = sample.min(SAMPLE_MAX.get());
        (self.smoothed, self.deviation) = match self.smoothed {
            None => (Some(sample), sample / 2),
            Some(mean) => (Some((mean * 7 + sample) / 8), (self.deviation * 3 + mean.abs_diff(sample)) / 4),
        };
    }

    /// Returns the lower of the last two samples, or `None` before the first sample.
    pub fn estimate(self) -> Option<Duration> {
        self.latest.into_iter().chain(self.previous).min()
    }

    /// Returns whether the latest sample shows a new delay, which another sample should confirm soon.
    pub fn is_rising(self) -> bool {
        self.latest > Some(NEAR_MAX.get().max(self.previous.unwrap_or_default() * 2))
    }

    /// Returns the time of the latest sample.
    pub fn sampled_at(self) -> Instant {
        self.sampled_at
    }

    /// Returns the smoothed round trip, or `None` before the first sample.
    pub fn smoothed(self) -> Option<Duration> {
        self.smoothed
    }

    /// Returns the time within which nearly every answer arrives, or `None` before the first sample.
    pub fn answer_time(self) -> Option<Duration> {
        self.smoothed.map(|smoothed| smoothed + self.deviation * 4)
    }

    /// Lets the next sample replace the smoothed round trip, which would otherwise remember a pause for many samples.
    pub fn restart_smoothing(&mut self) {
        self.smoothed = None;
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

    #[test]
    fn answer_time_covers_the_jitter_that_the_estimate_ignores() {
        let mut round_trip = RoundTrip::default();
        for second in 0..50 {
            round_trip.add_sample(Instant::START + 1_000 * second * MS, (100 + second % 2 * 100) * MS);
        }
        assert_eq!(round_trip.estimate(), Some(100 * MS));
        assert!(round_trip.answer_time() > Some(200 * MS), "{round_trip:?}");
    }

    /// Probes space their connections by the smoothed value, so one stall must not delay them by seconds.
    #[test]
    fn long_pause_is_capped_and_can_be_forgotten() {
        let mut paused = RoundTrip::default();
        paused.add_sample(Instant::START, MS);
        paused.add_sample(Instant::START + 60_000 * MS, 60_000 * MS);
        assert_eq!(paused.smoothed().map(|it| it.as_millis()), Some(125));
        paused.restart_smoothing();
        assert_eq!((paused.answer_time(), paused.estimate()), (None, Some(MS)));
        paused.add_sample(Instant::START + 61_000 * MS, 2 * MS);
        assert_eq!(paused.answer_time(), Some(6 * MS));
    }
}
