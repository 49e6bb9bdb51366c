//! A stub for the parts of the `base2histogram` crate that openraft uses.
//!
//! Coterie does not use this crate. Releases up to 0.2.0 told applications to substitute it through `[patch.crates-io]`,
//! so it must stay at this path, and openraft must compile against it. `.ci/search install` checks both.

use std::fmt;
use std::marker::PhantomData;

pub use self::NoopHistogram as Histogram;

/// A histogram that discards every value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoopHistogram<T = ()>(PhantomData<T>);

impl<T> NoopHistogram<T> {
    /// Creates an empty histogram.
    #[allow(clippy::new_without_default, reason = "openraft does not use `Default`")]
    pub fn new() -> Self {
        NoopHistogram(PhantomData)
    }

    /// Discards a value.
    pub fn record(&mut self, _value: u64) {}

    /// Discards a repeated value.
    pub fn record_n(&mut self, _value: u64, _times: u64) {}

    /// Returns statistics that are all zero.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Percentiles of a histogram. Every field is 0.
#[allow(missing_docs, reason = "the fields exist only so that openraft compiles")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}

/// A chart that is always empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates an empty chart.
    pub fn new() -> Self {
        AsciiChart
    }

    /// Discards the histogram.
    #[must_use]
    pub fn add<T>(self, _name: &str, _histogram: Histogram<T>) -> Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}
