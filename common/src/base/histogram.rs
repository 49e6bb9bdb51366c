//! A histogram of durations with fixed buckets.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The inclusive upper bounds of all buckets but the last, in microseconds.
///
/// A loopback round trip takes tens of microseconds and a fast disk write takes hundreds. The measured operations time
/// out after at most ten seconds.
const BOUNDS: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// Counts of durations, grouped into the [`buckets`](Self::buckets).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    counts: [u64; BOUNDS.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// Records one duration.
    pub fn record(&mut self, duration: Duration) {
        self.counts[BOUNDS.partition_point(|bound| u128::from(*bound) < duration.as_micros())] += 1;
        self.sum += duration;
    }

    /// Returns the sum of all recorded durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// Returns each bucket's upper bound and its count, which is not cumulative. The last bucket has no bound.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> + '_ {
        let bounds = BOUNDS.iter().map(|bound| Some(Duration::from_micros(*bound))).chain([None]);
        bounds.zip(self.counts.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_counts_in_first_fitting_bucket() {
        let mut times = Histogram::default();
        for time in [0, 50, 51, 9_999_999, 10_000_001] {
            times.record(Duration::from_micros(time));
        }
        let counted: Vec<(Option<Duration>, u64)> = times.buckets().filter(|(_, count)| *count > 0).collect();
        let micros = |time| Some(Duration::from_micros(time));
        assert_eq!(counted, [(micros(50), 2), (micros(100), 1), (micros(10_000_000), 1), (None, 1)]);
        assert_eq!(times.sum(), Duration::from_micros(20_000_101));
    }
}
