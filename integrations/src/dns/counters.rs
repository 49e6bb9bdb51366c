//! The DNS server's metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Metric;

/// The number of requests by outcome.
#[derive(Debug, Default)]
pub(crate) struct DnsCounters {
    pub(super) queries: AtomicU64,
    pub(super) name_errors: AtomicU64,
    pub(super) server_failures: AtomicU64,
    pub(super) refusals: AtomicU64,
    pub(super) truncations: AtomicU64,
    pub(super) bad_packets: AtomicU64,
}

impl DnsCounters {
    pub(crate) fn metrics(&self) -> [Metric; 6] {
        [
            ("dns_queries", "DNS packets received, including bad ones", &self.queries),
            ("dns_name_errors", "DNS queries answered with NXDOMAIN", &self.name_errors),
            (
                "dns_server_failures",
                "DNS queries answered with SERVFAIL because the node had no view",
                &self.server_failures,
            ),
            ("dns_refusals", "DNS queries and connections that were refused", &self.refusals),
            (
                "dns_truncations",
                "DNS answers that did not fit and had the truncation flag",
                &self.truncations,
            ),
            ("dns_bad_packets", "DNS packets that were malformed or unsupported", &self.bad_packets),
        ]
        .map(|(name, help, count)| Metric::counter(name, help, count.load(Ordering::Relaxed)))
    }
}
