//! The metrics that a peer exports.

use std::collections::BTreeMap;

use coterie_common::{Build, Histogram, Version};
use coterie_integrations::Metric;

use super::node::PeerStatus;
use crate::core::Counter;

/// A gauge's name, its help text, and the function that reads its value.
type Gauge = (&'static str, &'static str, fn(&PeerStatus) -> usize);

const GAUGES: [Gauge; 4] = [
    ("links", "Number of neighbours that this peer is linked to", |status| status.neighbours.len()),
    ("suspicions", "Number of members that this peer suspects", |status| status.suspicions),
    ("unwell", "Local health score, from 1 (healthy) to 8; a higher score lengthens timeouts", |status| {
        status.health_score as usize
    }),
    ("doubts_probes", "Number of running probes of suspected members", |status| status.full_probes),
];

const HISTOGRAMS: [&str; 2] = ["wake_delay", "link_round_trip"];

/// Returns the gauge that shows which elections the peer leads. It has at most `CAMPAIGNS_PER_MEMBER_MAX` series.
fn leading_gauge(campaigns: &BTreeMap<String, bool>) -> Metric {
    let help = "For each `election` in which this peer campaigns: 1 if it leads, otherwise 0";
    let series = campaigns.iter().map(|(name, leads)| (vec![("election", name.clone())], u64::from(*leads)));
    Metric::gauge_family("election_leading", help, series)
}

/// Converts a peer's status to metrics.
pub(super) fn metrics(status: &PeerStatus) -> Vec<Metric> {
    let counters = status.counters.iter();
    let counters = counters.map(|(name, count)| {
        Metric::counter(name, Counter::from_name(name).map_or(name, |counter| counter.description()), *count)
    });
    let gauges = GAUGES.map(|(name, help, read)| Metric::gauge(name, help, read(status) as u64));
    let histograms = status.histograms.iter().map(|(name, times)| Metric::histogram(name, times.clone()));
    let build = Metric::build_info(Build::own(Version::LATEST));
    counters.chain(gauges).chain(histograms).chain([build, leading_gauge(&status.campaigns)]).collect()
}

/// Returns the metrics that a peer can export beside the common ones, with zero values.
pub fn metric_catalog() -> Vec<Metric> {
    let counters =
        Counter::ALL.iter().map(|counter| Metric::counter(counter.name(), counter.description(), 0));
    let gauges = GAUGES.map(|(name, help, _)| Metric::gauge(name, help, 0));
    let histograms = HISTOGRAMS.map(|name| Metric::histogram(name, Histogram::default()));
    counters.chain(gauges).chain(histograms).chain([leading_gauge(&BTreeMap::new())]).collect()
}
