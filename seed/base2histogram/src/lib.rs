//! A stub for the parts of the `base2histogram` crate that openraft uses.
//!
//! openraft needs histograms only for `Raft::runtime_stats`, a feature that Coterie does not enable. The real crate
//! builds lookup tables for all widths when the first histogram is created. They take 26 MiB, which would be two thirds
//! of a seed's memory.
//!
//! The workspace substitutes this crate through `[patch.crates-io]`. A program that embeds a seed needs the same patch
//! to save that memory.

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
