//! Connects the API to the HTTP server, and sets the port's limits.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::response::{IntoResponse, Response};
use coterie_common::limits::CONSUL_CONNECTIONS_MAX;
use coterie_common::net::platform::descriptor_limit;
use tokio::sync::watch;

use super::ConsulCounters;
use super::error::ConsulError;
use super::routes::router;
use super::state::ConsulState;
use crate::http::phase::{ForeignApi, Phase};
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The lowest open file limit at which the port holds 1,000 blocking queries.
const DESCRIPTORS_ADVISED: u64 = 2_300;

/// The settings of the port.
#[derive(Clone, Debug)]
pub(crate) struct ConsulSettings {
    pub(super) datacenter: String,
    connections_max: usize,
}

impl ConsulSettings {
    pub(super) fn new(datacenter: &str) -> Result<Self, String> {
        let descriptors = descriptor_limit().unwrap_or(u64::MAX);
        // The other half is for the cluster's connections, whose loss would get this node removed.
        let connections_max =
            CONSUL_CONNECTIONS_MAX.min(usize::try_from(descriptors / 2).unwrap_or(usize::MAX));
        let settings = ConsulSettings { datacenter: datacenter.to_owned(), connections_max };
        if descriptors < DESCRIPTORS_ADVISED {
            tracing::warn!(
                "the open file limit is {descriptors}, so --consul holds only {} blocking queries; raise the limit to \
                 at least {DESCRIPTORS_ADVISED} (ulimit -n)",
                settings.blocking_queries_max()
            );
        }
        Ok(settings)
    }

    /// Returns the maximum number of blocking queries. An eighth of the connections stays available for other requests.
    pub(super) fn blocking_queries_max(&self) -> usize {
        self.connections_max - self.connections_max / 8
    }

    /// Returns the API, and starts a task that follows the node once it runs.
    pub(crate) fn start(
        self,
        mut phase: watch::Receiver<Phase>,
        counters: Arc<ConsulCounters>,
    ) -> Arc<dyn ForeignApi> {
        let api = Arc::new(ConsulApi { settings: self, counters, state: OnceLock::new() });
        let follower = Arc::clone(&api);
        tokio::spawn(async move {
            let running =
                phase.wait_for(|phase| matches!(phase, Phase::Running(_))).await.map(|it| it.clone());
            if let Ok(Phase::Running(http)) = running {
                follower.state(http).follow().await;
            }
        });
        api
    }
}

#[derive(Debug)]
struct ConsulApi {
    settings: ConsulSettings,
    counters: Arc<ConsulCounters>,
    state: OnceLock<ConsulState>,
}

impl ConsulApi {
    fn state(&self, http: HttpState) -> ConsulState {
        self.state.get_or_init(|| ConsulState::new(http, self.settings.clone())).clone()
    }
}

impl ForeignApi for ConsulApi {
    fn connections_max(&self) -> usize {
        self.settings.connections_max
    }

    fn routes(&self, http: HttpState) -> Router {
        router(self.state(http))
    }

    fn error(&self, problem: Problem) -> Response {
        let response = ConsulError::from(problem).into_response();
        self.counters.requests.fetch_add(1, Ordering::Relaxed);
        self.counters.errors.fetch_add(1, Ordering::Relaxed);
        response
    }
}
