//! One number that a node tells, and how Prometheus is told it.

use std::fmt;
use std::time::Duration;

use coterie_common::Histogram;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// What is measured, and what each tells.
const TIMES: [(&str, &str); 7] = [
    ("link_round_trip", "From a ping over a link to its answer"),
    ("wake_delay", "How much later than it wished this process got its turn"),
    ("log_write", "A durable write of the log"),
    ("death_jury", "From the suspicion of a member that died to the report, by the clock of who reported it"),
    ("death_ballot", "From the report to enough votes of the seeds; told by the seed that led"),
    ("death_waits_for_others", "From there to the log: deaths that happen together share an entry"),
    ("death_commit", "From the log to the committed entry"),
];

/// One of the numbers.
#[derive(Clone, Debug, PartialEq)]
pub struct Number {
    name: String,
    help: String,
    value: NumberValue,
}

#[derive(Clone, Debug, PartialEq)]
enum NumberValue {
    Counter(u64),
    Gauge(u64),
    Times(Histogram),
}

impl Number {
    /// It only rises, and begins at 0 with the process.
    pub fn counter(name: &str, help: &str, value: u64) -> Self {
        Number { name: name.to_owned(), help: help.to_owned(), value: NumberValue::Counter(value) }
    }

    /// It goes up and down.
    pub fn gauge(name: &str, help: &str, value: u64) -> Self {
        Number { name: name.to_owned(), help: help.to_owned(), value: NumberValue::Gauge(value) }
    }

    /// How long something took, as the cores name it.
    pub fn times(name: &str, times: Histogram) -> Self {
        let help = TIMES.iter().find(|(known, _)| *known == name).map_or(name, |(_, help)| help);
        Number { name: name.to_owned(), help: help.to_owned(), value: NumberValue::Times(times) }
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let Number { name, help, value } = self;
        match value {
            NumberValue::Counter(value) => {
                let counter = ConstCounter::new(*value);
                counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
            }
            NumberValue::Gauge(value) => {
                let gauge = ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX));
                gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
            }
            NumberValue::Times(times) => {
                // The encoder adds them up, and writes infinity as `+Inf`.
                let bound =
                    |bound: Option<Duration>| bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64());
                let buckets: Vec<(f64, u64)> =
                    times.buckets().map(|(longest, count)| (bound(longest), count)).collect();
                let count = buckets.iter().map(|(_, count)| count).sum();
                encoder
                    .encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?
                    .encode_histogram::<NoLabelSet>(times.sum().as_secs_f64(), count, &buckets, None)
            }
        }
    }
}
