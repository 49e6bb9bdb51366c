//! The metrics that a peer exports.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::health::metric::{Metric, Metrics};
use coterie_common::{Advertisement, Build, Health, Histogram, ServiceInstance, Version};

use super::node::PeerStatus;
use crate::core::Counter;

/// A gauge's name, its help text, and the function that reads its value.
type Gauge = (&'static str, &'static str, fn(&PeerStatus) -> usize);

const GAUGES: [Gauge; 5] = [
    ("health_warnings", "Number of active health warnings; the peer logs them", |status| {
        status.health_warnings
    }),
    ("links", "Number of neighbours that this peer is linked to", |status| status.neighbours.len()),
    ("suspicions", "Number of members that this peer suspects", |status| status.suspicions),
    (
        "health_score",
        "Local health score, from 1 (healthy) to 8; a higher score lengthens timeouts",
        |status| status.health_score as usize,
    ),
    ("suspicion_probes", "Number of running probes of suspected members", |status| status.full_probes),
];

const HISTOGRAMS: [&str; 2] = ["wake_delay", "link_round_trip"];

/// Returns the gauge that shows which elections the peer leads. It has at most `CAMPAIGNS_PER_MEMBER_MAX` series.
fn leading_gauge(campaigns: &BTreeMap<String, bool>) -> Metric {
    let help = "For each `election` in which this peer campaigns: 1 if it leads, otherwise 0";
    let series = campaigns.iter().map(|(name, leads)| (vec![("election", name.clone())], u64::from(*leads)));
    Metric::gauge_family("election_leading", help, series)
}

/// Returns the gauge of the shards that the peer holds. It has at most `CANDIDACIES_PER_MEMBER_MAX` series.
fn held_shards_gauge(groups: &BTreeMap<String, usize>) -> Metric {
    let help = "For each shard `group` in which this peer is a candidate: the number of shards that it holds";
    let series = groups.iter().map(|(name, held)| (vec![("group", name.clone())], *held as u64));
    Metric::gauge_family("shard_group_shards_held", help, series)
}

/// Returns the gauges for this peer's own services and instances. The limits of a member bound the series.
pub(super) fn service_metrics(
    own: &Advertisement,
    instances: &BTreeMap<String, Arc<ServiceInstance>>,
) -> [Metric; 4] {
    let plain = own.services.iter().map(|(name, it)| (name, name, it.is_healthy, false));
    let detailed =
        instances.values().map(|it| (&it.service, &it.id, it.health != Health::Unhealthy, it.is_draining));
    let mut services = BTreeMap::new();
    let (mut healthy, mut draining) = (Vec::new(), Vec::new());
    for (service, id, is_healthy, is_draining) in plain.chain(detailed) {
        *services.entry(service).or_insert(true) &= is_healthy;
        let labels = vec![("service", service.clone()), ("id", id.clone())];
        healthy.push((labels.clone(), u64::from(is_healthy)));
        draining.push((labels, u64::from(is_draining || own.is_draining)));
    }
    [
        Metric::gauge_family(
            "service_healthy",
            "For each `service` that this peer advertises: 1 if none of its instances here is unhealthy, otherwise 0",
            services
                .into_iter()
                .map(|(name, is_healthy)| (vec![("service", name.clone())], u64::from(is_healthy))),
        ),
        Metric::gauge_family(
            "service_instance_healthy",
            "For each instance of this peer, by `service` and `id`: 1 if it is healthy or degraded, otherwise 0",
            healthy,
        ),
        Metric::gauge_family(
            "service_instance_draining",
            "For each instance of this peer, by `service` and `id`: 1 if it or the peer is in maintenance mode, otherwise 0",
            draining,
        ),
        Metric::gauge(
            "draining",
            "1 if this peer is in maintenance mode, otherwise 0",
            u64::from(own.is_draining),
        ),
    ]
}

/// Returns the metrics of the candidates that this peer runs for HTTP clients.
pub(super) fn http_candidate_metrics(candidates: u64, renewals: u64, expired: u64) -> [Metric; 3] {
    [
        Metric::gauge(
            "http_candidates",
            "Number of candidates that this peer runs for HTTP clients",
            candidates,
        ),
        Metric::counter(
            "http_candidate_renewals",
            "Renewals that this peer granted to HTTP clients",
            renewals,
        ),
        Metric::counter(
            "http_candidates_expired",
            "Candidates that ended because their HTTP client stopped renewing",
            expired,
        ),
    ]
}

impl PeerStatus {
    /// Returns the metrics that a peer without hooks serves at `/metrics`.
    pub fn to_metrics(&self) -> Metrics {
        let node = Metric::node_gauges(self.view.epoch, self.view.len() as u64, self.is_ready);
        metrics(self).into_iter().chain(node).collect()
    }
}

/// Converts a peer's status to metrics. Every series exists from the start, so that Prometheus sees its first increase.
pub(super) fn metrics(status: &PeerStatus) -> Vec<Metric> {
    let counters = Counter::ALL.iter().map(|counter| {
        let count = status.counters.get(counter.name()).copied().unwrap_or(0);
        Metric::counter(counter.name(), counter.description(), count)
    });
    let gauges = GAUGES.map(|(name, help, read)| Metric::gauge(name, help, read(status) as u64));
    let histograms = HISTOGRAMS
        .map(|name| Metric::histogram(name, status.histograms.get(name).cloned().unwrap_or_default()));
    let build = Metric::build_info(Build::own(Version::LATEST));
    let others = [build, leading_gauge(&status.campaigns), held_shards_gauge(&status.held_shards)];
    counters.chain(gauges).chain(histograms).chain(others).collect()
}

/// Returns the metrics that a peer can export beside the common ones, with zero values.
pub fn metric_catalog() -> Vec<Metric> {
    let counters =
        Counter::ALL.iter().map(|counter| Metric::counter(counter.name(), counter.description(), 0));
    let gauges = GAUGES.map(|(name, help, _)| Metric::gauge(name, help, 0));
    let histograms = HISTOGRAMS.map(|name| Metric::histogram(name, Histogram::default()));
    #[cfg(feature = "cli")]
    let counters = counters.chain(coterie_integrations::Registrations::metrics(None));
    counters
        .chain(gauges)
        .chain(histograms)
        .chain([leading_gauge(&BTreeMap::new()), held_shards_gauge(&BTreeMap::new())])
        .chain(http_candidate_metrics(0, 0, 0))
        .chain(service_metrics(&Advertisement::default(), &BTreeMap::new()))
        .collect()
}
