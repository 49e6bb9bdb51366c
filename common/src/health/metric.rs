//! A node's metrics, as values and in the Prometheus text formats.

use std::fmt;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet, prometheus_text, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::{Build, Epoch, Histogram};

/// The prefix of every exported name.
const PREFIX: &str = "coterie";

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

    /// Creates the gauges of a node's view and readiness, which seeds and peers share.
    pub fn node_gauges(epoch: Epoch, members: u64, is_ready: bool) -> [Self; 3] {
        [
            Metric::gauge("epoch", "Epoch of this node's view", epoch.0),
            Metric::gauge("members", "Number of members in this node's view", members),
            Metric::gauge("ready", "1 if the node is ready, otherwise 0", u64::from(is_ready)),
        ]
    }

    /// Creates a histogram of durations. `name` is the name under which a core records them.
    pub fn histogram(name: &str, times: Histogram) -> Self {
        let help = HISTOGRAMS.iter().find(|(known, _)| *known == name).map_or(name, |(_, help)| help);
        Metric { name: name.to_owned(), help: help.to_owned(), value: MetricValue::Histogram(times) }
    }

    /// Returns the metric's exported name, type and help text.
    pub fn describe(&self) -> MetricDescription {
        let (kind, suffix) = match self.value {
            MetricValue::Counter(_) => ("counter", "_total"),
            MetricValue::Gauge(_) | MetricValue::Info(_) | MetricValue::Family(_) => ("gauge", ""),
            MetricValue::Histogram(_) => ("histogram", "_seconds"),
        };
        MetricDescription { name: format!("{PREFIX}_{}{suffix}", self.name), kind, help: self.help.clone() }
    }

    /// Removes the label `address`, for a client that may not see the members.
    pub fn remove_addresses(&mut self) {
        if let MetricValue::Family(series) = &mut self.value {
            series.iter_mut().for_each(|(labels, _)| labels.retain(|(name, _)| *name != "address"));
        }
    }

    /// Returns the metric's series, as the text formats have them.
    fn samples(&self) -> Vec<Sample> {
        let name = self.describe().name;
        let sample = |suffix: &str, labels: Labels, value: f64| Sample {
            name: format!("{name}{suffix}"),
            labels,
            value,
        };
        match &self.value {
            MetricValue::Counter(value) | MetricValue::Gauge(value) => {
                vec![sample("", Vec::new(), *value as f64)]
            }
            MetricValue::Info(labels) => vec![sample("", labels.clone(), 1.0)],
            MetricValue::Family(series) => {
                series.iter().map(|(labels, value)| sample("", labels.clone(), *value as f64)).collect()
            }
            MetricValue::Histogram(times) => {
                let mut count = 0;
                let mut samples = Vec::new();
                for (bound, in_bucket) in times.buckets() {
                    count += in_bucket;
                    let bound =
                        bound.map_or_else(|| "+Inf".to_owned(), |bound| bound.as_secs_f64().to_string());
                    samples.push(sample("_bucket", vec![("le", bound)], count as f64));
                }
                samples.push(sample("_sum", Vec::new(), times.sum().as_secs_f64()));
                samples.push(sample("_count", Vec::new(), count as f64));
                samples
            }
        }
    }

    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let Metric { name, help, .. } = self;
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

/// One series of a metric, with its current value.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// The exported name, such as `coterie_members_died_total`.
    pub name: String,
    /// The name and value of each label. Most series have none.
    pub labels: Vec<(&'static str, String)>,
    /// The value. Durations are in seconds.
    pub value: f64,
}

/// A snapshot of all metrics of one node.
///
/// `Display` writes the Prometheus text format. Serve that text with [`CONTENT_TYPE`](Self::CONTENT_TYPE), or append
/// it to the application's own metrics in that format.
#[derive(Clone, Debug, PartialEq)]
pub struct Metrics(Vec<Metric>);

impl Metrics {
    /// The HTTP content type of the text that `Display` writes.
    pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

    /// The HTTP content type of [`to_open_metrics`](Self::to_open_metrics).
    pub const OPEN_METRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

    /// Returns the value of the series `name` that has no labels, such as `coterie_members`.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.samples()
            .find(|sample| sample.name == name && sample.labels.is_empty())
            .map(|sample| sample.value)
    }

    /// Returns every series, for another metrics library.
    ///
    /// The name of a counter ends with `_total`. A histogram has `_bucket`, `_sum` and `_count` series.
    pub fn samples(&self) -> impl Iterator<Item = Sample> + '_ {
        self.0.iter().flat_map(Metric::samples)
    }

    /// Formats the metrics as a complete OpenMetrics document.
    pub fn to_open_metrics(&self) -> String {
        let mut document = String::new();
        // Writing to a string cannot fail.
        let _ = text::encode(&mut document, &self.registry());
        document
    }

    fn registry(&self) -> Registry {
        let mut registry = Registry::with_prefix(PREFIX);
        registry.register_collector(Box::new(Scrape(self.0.clone())));
        registry
    }
}

impl FromIterator<Metric> for Metrics {
    fn from_iter<I: IntoIterator<Item = Metric>>(metrics: I) -> Self {
        Metrics(metrics.into_iter().collect())
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        prometheus_text::encode(f, &self.registry())
    }
}

/// Passes metrics to the encoder. It is private, so that the encoder's trait is not part of this crate's interface.
#[derive(Debug)]
struct Scrape(Vec<Metric>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|metric| metric.encode(&mut encoder))
    }
}
