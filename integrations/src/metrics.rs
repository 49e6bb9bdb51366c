//! The metrics of the integrations themselves.

use std::sync::Arc;

use coterie_common::metric::Metric;
use coterie_common::{Build, Epoch, Version};

use crate::consul::ConsulCounters;
use crate::dns::DnsCounters;
use crate::hooks::health::HookHealth;
use crate::http::state::MetricSource;

/// The counters of the hooks and the servers.
#[derive(Debug, Default)]
pub(crate) struct IntegrationMetrics {
    /// The failures of this node's files and commands.
    pub(crate) hooks: Arc<HookHealth>,
    /// The counters of the DNS server. They stay 0 without `--dns`.
    pub(crate) dns: Arc<DnsCounters>,
    /// The counters of the Consul-compatible API. They stay 0 without `--consul`.
    pub(crate) consul: Arc<ConsulCounters>,
}

impl MetricSource for IntegrationMetrics {
    fn metrics(&self) -> Vec<Metric> {
        self.hooks.metrics().into_iter().chain(self.dns.metrics()).chain(self.consul.metrics()).collect()
    }
}

/// Returns the metrics that both seeds and peers export, with zero values.
pub fn common_metric_catalog() -> Vec<Metric> {
    let build = Metric::build_info(Build::own(Version::LATEST));
    Metric::node_gauges(Epoch(0), 0, false)
        .into_iter()
        .chain(IntegrationMetrics::default().metrics())
        .chain([build])
        .collect()
}
