//! Connects the API to the HTTP server.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::response::{IntoResponse, Response};
use tokio::sync::watch;

use super::error::ConsulError;
use super::routes::router;
use super::state::ConsulState;
use super::{ConsulCounters, ConsulSettings};
use crate::http::phase::{ForeignApi, Phase};
use crate::http::problem::Problem;
use crate::http::state::HttpState;

impl ConsulSettings {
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
        self.state
            .get_or_init(|| ConsulState::new(http, self.settings.clone(), Arc::clone(&self.counters)))
            .clone()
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
