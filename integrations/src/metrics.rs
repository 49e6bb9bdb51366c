//! The metrics of the integrations themselves.

use std::sync::Arc;

use coterie_common::health::metric::Metric;
use coterie_common::{Build, Epoch, Timestamp, Version};
use tokio::sync::watch;

use crate::consul::ConsulCounters;
use crate::dns::DnsCounters;
use crate::hooks::health::HookHealth;
use crate::http::certificate::Certificate;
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
    /// The content of `--http-cert`.
    pub(crate) certificate: Option<watch::Receiver<Certificate>>,
}

impl MetricSource for IntegrationMetrics {
    fn metrics(&self) -> Vec<Metric> {
        let validity = self.certificate.as_ref().and_then(|it| it.borrow().validity);
        let expiry = Metric::gauge(
            "certificate_expiry_timestamp_seconds",
            "Earliest Unix time at which a certificate of `--http-cert` expires, or 0 without that option",
            validity.map_or(0, |it| it.not_after.since(Timestamp::default()).as_secs()),
        );
        let servers = self.dns.metrics().into_iter().chain(self.consul.metrics());
        self.hooks.metrics().into_iter().chain(servers).chain([expiry]).collect()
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
