//! A metric sample and its Prometheus encoding.

use std::fmt;
use std::time::Duration;

use coterie_common::{Build, Histogram};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// The prefix of every exported name.
pub(crate) const PREFIX: &str = "coterie";

/// The name and description of every histogram.
const HISTOGRAMS: [(&str, &str); 7] = [
    ("link_round_trip", "Round-trip time of pings on the peer's links"),
    ("wake_delay", "Delay between a timer's deadline and the moment the process ran"),
    ("log_write", "Duration of a durable write to the Raft log"),
    (
        "death_jury",
        "Time from a suspicion to the death report, on the reporter's clock; recorded by the leader",
    ),
    ("death_ballot", "Time from a death report to a majority of the seeds' votes; recorded by the leader"),
    (
        "death_waits_for_others",
        "Time that a decided death waited to share a log entry; recorded by the leader",
    ),
    ("death_commit", "Time from proposing a death to Raft until it was committed; recorded by the leader"),
];

/// Released names and the standard names that replace them. A node exports such a metric under both.
const STANDARD_NAMES: [(&str, &str); 11] = [
    ("admissions_held_again", "admissions_retried"),
    ("ballots_held_again", "ballots_retried"),
    ("ballots_lost", "ballots_rejected"),
    ("dials_met_another_life", "dials_met_other_run_id"),
    ("doubts_by_lease", "suspicions_by_lease"),
    ("doubts_probes", "suspicion_probes"),
    ("errands_before_leading", "requests_before_leading"),
    ("gossip_heard", "gossip_received"),
    ("troubles", "health_warnings"),
    ("unwell", "health_score"),
    ("votes_by_what_was_heard", "votes_alive_by_recent_traffic"),
];

/// Returns the documented name of the metric that a node reports as `name`.
pub fn standard_metric_name(name: &str) -> &str {
    STANDARD_NAMES.iter().find(|(released, _)| *released == name).map_or(name, |(_, standard)| standard)
}

/// The current value of one metric.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    name: String,
    help: String,
    value: MetricValue,
}

/// The name and value of each label of a series.
type Labels = Vec<(&'static str, String)>;

#[derive(Clone, Debug, PartialEq)]
enum MetricValue {
    Counter(u64),
    Gauge(u64),
    /// A gauge that is always 1 and has its information in labels.
    Info(Labels),
    /// A gauge with one series for each set of labels.
    Family(Vec<(Labels, u64)>),
    Histogram(Histogram),
}

/// A metric as the reference page lists it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricDescription {
    /// The exported name, with its prefix and suffix.
    pub name: String,
    /// The deprecated name under which the metric is also exported.
    pub alias: Option<String>,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The help text.
    pub help: String,
}

impl Metric {
    /// Creates a counter, which starts at zero with the process and only rises.
    pub fn counter(name: &str, help: &str, value: u64) -> Self {
        Metric { name: name.to_owned(), help: help.to_owned(), value: MetricValue::Counter(value) }
    }

    /// Creates a gauge.
    pub fn gauge(name: &str, help: &str, value: u64) -> Self {
        Metric { name: name.to_owned(), help: help.to_owned(), value: MetricValue::Gauge(value) }
    }

    /// Creates a gauge with one series for each set of labels. Without a series, it is not exported.
    pub fn gauge_family(name: &str, help: &str, series: impl IntoIterator<Item = (Labels, u64)>) -> Self {
        let value = MetricValue::Family(series.into_iter().collect());
        Metric { name: name.to_owned(), help: help.to_owned(), value }
    }

    /// Creates the gauge whose labels give a node's release and supported versions.
    pub fn build_info(build: Build) -> Self {
        let help = "Always 1; the labels `release`, `min_version` and `max_version` give this node's release and the \
                    versions that it supports";
        let labels = vec![
            ("release", build.release),
            ("min_version", build.versions.min.to_string()),
            ("max_version", build.versions.max.to_string()),
        ];
        Metric { name: "build_info".to_owned(), help: help.to_owned(), value: MetricValue::Info(labels) }
    }

    /// Creates a histogram of durations. `name` is the name under which a core records them.
    pub fn histogram(name: &str, times: Histogram) -> Self {
        let help = HISTOGRAMS.iter().find(|(known, _)| *known == name).map_or(name, |(_, help)| help);
        Metric { name: name.to_owned(), help: help.to_owned(), value: MetricValue::Histogram(times) }
    }

    /// Returns the metric's exported names, type and help text.
    pub fn describe(&self) -> MetricDescription {
        let (kind, suffix) = match self.value {
            MetricValue::Counter(_) => ("counter", "_total"),
            MetricValue::Gauge(_) | MetricValue::Info(_) | MetricValue::Family(_) => ("gauge", ""),
            MetricValue::Histogram(_) => ("histogram", "_seconds"),
        };
        let exported = |name: &str| format!("{PREFIX}_{name}{suffix}");
        let standard = standard_metric_name(&self.name);
        let alias = (standard != self.name).then(|| exported(&self.name));
        MetricDescription { name: exported(standard), alias, kind, help: self.help.clone() }
    }

    /// Removes the label `address`, for a client that may not see the members.
    pub(crate) fn remove_addresses(&mut self) {
        if let MetricValue::Family(series) = &mut self.value {
            series.iter_mut().for_each(|(labels, _)| labels.retain(|(name, _)| *name != "address"));
        }
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let standard = standard_metric_name(&self.name);
        self.encode_as(standard, &self.help, encoder)?;
        if standard != self.name {
            let help = format!("Deprecated name of {}", self.describe().name);
            self.encode_as(&self.name, &help, encoder)?;
        }
        Ok(())
    }

    fn encode_as(&self, name: &str, help: &str, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        match &self.value {
            MetricValue::Counter(value) => {
                let counter = ConstCounter::new(*value);
                counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
            }
            MetricValue::Gauge(value) => {
                let gauge = ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX));
                gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
            }
            MetricValue::Info(labels) => {
                let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                ConstGauge::new(1_i64).encode(family.encode_family(labels)?)
            }
            MetricValue::Family(series) if series.is_empty() => Ok(()),
            MetricValue::Family(series) => {
                let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                series.iter().try_for_each(|(labels, value)| {
                    let gauge = ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX));
                    gauge.encode(family.encode_family(labels)?)
                })
            }
            MetricValue::Histogram(times) => {
                // The encoder makes the counts cumulative, and writes infinity as `+Inf`.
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
