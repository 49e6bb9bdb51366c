//! The metrics of the Consul-compatible API.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Metric;

/// The numbers of requests and blocking queries.
#[derive(Debug, Default)]
pub(crate) struct ConsulCounters {
    pub(super) requests: AtomicU64,
    pub(super) errors: AtomicU64,
    pub(super) wakeups: AtomicU64,
    /// The number of queries that are waiting now.
    pub(super) blocking_queries: AtomicU64,
}

impl ConsulCounters {
    pub(crate) fn metrics(&self) -> [Metric; 4] {
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        [
            Metric::counter("consul_requests", "Requests to `--consul`", read(&self.requests)),
            Metric::counter(
                "consul_errors",
                "Requests to `--consul` that were rejected or failed; a read of a missing key is not one",
                read(&self.errors),
            ),
            Metric::counter(
                "consul_wakeups",
                "Blocking queries on `--consul` that a change woke; an expired wait is not counted",
                read(&self.wakeups),
            ),
            Metric::gauge(
                "consul_blocking_queries",
                "Blocking queries on `--consul` that are waiting for a change",
                read(&self.blocking_queries),
            ),
        ]
    }
}
