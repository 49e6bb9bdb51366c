//! Summary statistics for a series of durations.

use std::fmt;
use std::time::Duration;

/// A sorted series of durations.
#[derive(Clone, Debug)]
pub(crate) struct Series(Vec<Duration>);

impl Series {
    /// Creates a series from durations in any order.
    pub(crate) fn new(mut series: Vec<Duration>) -> Self {
        series.sort_unstable();
        Series(series)
    }

    /// Returns the nearest-rank quantile for `share`, which is between 0 and 1.
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        let rank = (share * self.0.len() as f64).ceil() as usize;
        self.0.get(rank.clamp(1, self.0.len().max(1)) - 1).copied().unwrap_or_default()
    }

    /// Returns the count, and the minimum, median, 99th percentile and maximum in milliseconds.
    pub(crate) fn values(&self) -> [(&'static str, f64); 5] {
        let ms = |share| self.quantile(share).as_secs_f64() * 1e3;
        [
            ("count", self.0.len() as f64),
            ("min_ms", ms(0.0)),
            ("median_ms", ms(0.5)),
            ("p99_ms", ms(0.99)),
            ("max_ms", ms(1.0)),
        ]
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [_, (_, min), (_, median), (_, p99), (_, max)] = self.values();
        write!(f, "min {min:8.3} ms   median {median:8.3} ms   p99 {p99:8.3} ms   max {max:8.3} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_values_of_the_series() {
        let figures = Series::new((1..=100).rev().map(Duration::from_millis).collect());
        let ms = |share| figures.quantile(share).as_millis();
        assert_eq!((ms(0.0), ms(0.5), ms(0.99), ms(1.0)), (1, 50, 99, 100));
        assert_eq!(Series::new(vec![]).quantile(0.5), Duration::ZERO);
    }
}
