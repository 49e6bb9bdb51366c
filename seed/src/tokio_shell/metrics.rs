//! The metrics that a seed exports.

use coterie_common::message::SeedStatus;
use coterie_common::{Histogram, Leaders, Version};
use coterie_integrations::Metric;

use crate::core::Counter;

/// A gauge's name, its help text, and the function that reads its value.
type Gauge = (&'static str, &'static str, fn(&SeedStatus) -> u64);

const GAUGES: [Gauge; 9] = [
    ("term", "Current Raft term", |status| status.term),
    ("applied", "Index of the last applied log entry", |status| status.applied),
    ("seeds", "Number of seeds in the cluster", |status| status.seeds.len() as u64),
    ("seeds_available", "Number of voting seeds that this seed sees as available", |status| status.available),
    ("led", "1 if this seed knows a leader, otherwise 0", |status| u64::from(status.leader.is_some())),
    ("sessions", "Number of open sessions with members and observers", |status| status.sessions),
    ("unwell", "Local health score, from 1 (healthy) to 8; a higher score lengthens timeouts", |status| {
        u64::from(status.metrics.health_score)
    }),
    ("doubts_probes", "Number of running probes of suspected members", |status| status.metrics.probes),
    ("troubles", "Number of active health warnings; `coterie status` lists them", |status| {
        status.warnings.len() as u64
    }),
];

const HISTOGRAMS: [&str; 6] =
    ["wake_delay", "log_write", "death_jury", "death_ballot", "death_waits_for_others", "death_commit"];

fn cluster_version_gauge(version: Version) -> Metric {
    let help = "Cluster version in this seed's log; absent until the seed is in a cluster";
    Metric::gauge("cluster_version", help, version.0.into())
}

/// Returns the gauge that names the leader of each election. It has at most `ELECTIONS_MAX` series.
pub(super) fn election_leader_gauge(leaders: &Leaders) -> Metric {
    let help =
        "Always 1; the labels `election` and `address` name each election that has a leader, and that leader";
    let series = leaders.elections.iter().map(|(name, leader)| {
        (vec![("election", name.clone()), ("address", leader.member.address.to_string())], 1)
    });
    Metric::gauge_family("election_leader", help, series)
}

/// Converts a seed's status and its cluster version to metrics.
pub(super) fn metrics(status: &SeedStatus, cluster_version: Version) -> Vec<Metric> {
    let counters = status.metrics.counters.iter();
    let counters = counters.map(|(name, count)| {
        Metric::counter(name, Counter::from_name(name).map_or(name, |counter| counter.description()), *count)
    });
    let gauges = GAUGES.map(|(name, help, read)| Metric::gauge(name, help, read(status)));
    let histograms =
        status.metrics.histograms.iter().map(|(name, times)| Metric::histogram(name, times.clone()));
    let version = status.cluster.map(|_| cluster_version_gauge(cluster_version));
    counters.chain(gauges).chain(histograms).chain(version).collect()
}

/// Returns the metrics that a seed can export beside the common ones, with zero values.
pub fn metric_catalog() -> Vec<Metric> {
    let counters =
        Counter::ALL.iter().map(|counter| Metric::counter(counter.name(), counter.description(), 0));
    let gauges = GAUGES.map(|(name, help, _)| Metric::gauge(name, help, 0));
    let histograms = HISTOGRAMS.map(|name| Metric::histogram(name, Histogram::default()));
    let others = [cluster_version_gauge(Version(0)), election_leader_gauge(&Leaders::default())];
    counters.chain(gauges).chain(histograms).chain(others).collect()
}
