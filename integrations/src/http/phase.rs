//! Answers requests while the node is starting, and passes them to the router once it runs.

use std::fmt;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::http::header::{ALLOW, CONTENT_TYPE};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::candidates::CandidateApi;
use crate::http::access::Port;
use crate::http::candidates::is_candidate_path;
use crate::http::priority::respond_on;
use crate::http::problem::{Code, CodedProblem, Problem};
use crate::http::proxies;
use crate::http::registrations::is_report_path;
use crate::http::server::{HEALTHY, make_routes};
use crate::http::state::HttpState;
use crate::node::NodeApi;

/// The paths that `--http-monitor` serves.
const MONITOR_PATHS: [&str; 3] = ["/health", "/ready", "/metrics"];

/// The metrics of a node that has not started. The text is valid in the Prometheus format.
const STARTING_METRICS: &str = "# HELP coterie_ready 1 if the node is ready, otherwise 0.\n\
                                # TYPE coterie_ready gauge\n\
                                coterie_ready 0\n";

/// How far the node has started.
#[derive(Clone, Debug, Default)]
pub(crate) enum Phase {
    /// The node is about to run. Requests wait for the next phase, except those for `/health`.
    #[default]
    Opening,
    /// The node waits for something else, such as a DNS name. The receiver has the cause.
    Waiting(watch::Receiver<String>),
    Running(HttpState),
}

/// The API of another product, which a port of its own serves in place of this node's routes.
pub(crate) trait ForeignApi: fmt::Debug + Send + Sync {
    /// Returns the maximum number of connections to the port.
    fn connections_max(&self) -> usize;

    /// Builds the router for a running node.
    fn routes(&self, state: HttpState) -> Router;

    /// Returns `problem` in the API's own format.
    fn error(&self, problem: Problem) -> Response;
}

/// Answers each request as the node's phase allows.
#[derive(Clone, Debug)]
pub(crate) struct Dispatcher {
    phase: watch::Receiver<Phase>,
    /// The first request builds the router, so that a node without clients does not spend memory on it.
    routes: Arc<OnceLock<Router>>,
    /// The runtime of low priority, if the connections are served by another.
    background: Option<Handle>,
    foreign_api: Option<Arc<dyn ForeignApi>>,
}

impl Dispatcher {
    pub(crate) fn new(phase: watch::Receiver<Phase>) -> Self {
        Dispatcher { phase, routes: Arc::default(), background: None, foreign_api: None }
    }

    /// Returns a dispatcher that passes all requests to `background`, except those of candidates and TTL reports.
    pub(crate) fn with_background(&self, background: Handle) -> Self {
        Dispatcher { background: Some(background), ..self.clone() }
    }

    /// Returns whether the node runs the candidate `id`.
    pub(crate) fn has_candidate(&self, id: &str) -> bool {
        matches!(&*self.phase.borrow(), Phase::Running(state) if state.node.candidates().is_some_and(|it| it.contains(id)))
    }

    /// Returns the number of candidates and attachments of HTTP clients. Each keeps a stream open.
    pub(crate) fn program_streams(&self) -> usize {
        match &*self.phase.borrow() {
            Phase::Running(state) => {
                let attachments = state.node.registrations().map_or(0, |it| it.attachment_count());
                state.node.candidates().map_or(0, CandidateApi::count) + attachments
            }
            Phase::Opening | Phase::Waiting(_) => 0,
        }
    }

    /// Creates the dispatcher of a port that serves `api`.
    pub(crate) fn for_foreign_api(phase: watch::Receiver<Phase>, api: Arc<dyn ForeignApi>) -> Self {
        Dispatcher { foreign_api: Some(api), ..Dispatcher::new(phase) }
    }

    pub(crate) fn foreign_api(&self) -> Option<&(dyn ForeignApi + 'static)> {
        self.foreign_api.as_deref()
    }

    /// Answers a request that arrived at `port`.
    pub(crate) async fn respond(mut self, port: Port, mut request: Request) -> Response {
        proxies::normalize(&mut request);
        let path = request.uri().path();
        let background = self.background.take().filter(|_| !is_candidate_path(path) && !is_report_path(path));
        let handler = async move { self.route(port, request).await };
        let mut response = match background {
            Some(background) => respond_on(&background, handler).await,
            None => handler.await,
        };
        proxies::add_headers(response.headers_mut());
        response
    }

    async fn route(&mut self, port: Port, request: Request) -> Response {
        let path = request.uri().path();
        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        if port == Port::Monitor && !MONITOR_PATHS.contains(&path) {
            return Problem::not_found("--http-monitor serves only /health, /ready and /metrics")
                .into_response();
        }
        if port == Port::Monitor && !is_read {
            let detail = format!("method {} is not allowed; use GET", request.method());
            return ([(ALLOW, "GET,HEAD")], Problem(StatusCode::METHOD_NOT_ALLOWED, detail)).into_response();
        }
        if is_read && path == "/health" {
            return HEALTHY.into_response();
        }
        let wants_metrics = is_read && path == "/metrics" && self.foreign_api.is_none();
        let phase = self.phase.wait_for(|phase| !matches!(phase, Phase::Opening)).await;
        let phase = phase.map_or_default(|phase| phase.clone());
        let code = matches!(phase, Phase::Waiting(_)).then_some(Code::Starting);
        let detail = match phase {
            Phase::Running(state) => {
                let build = || match self.foreign_api() {
                    Some(api) => api.routes(state),
                    None => make_routes(state),
                };
                let routes = self.routes.get_or_init(build).clone();
                return TowerToHyperService::new(routes).call(request).await.into_response();
            }
            Phase::Waiting(_) if wants_metrics => {
                return ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], STARTING_METRICS)
                    .into_response();
            }
            Phase::Waiting(cause) => match cause.borrow().as_str() {
                "" => "this node is starting".to_owned(),
                cause => format!("this node is starting: {cause}"),
            },
            Phase::Opening => "this node failed to start".to_owned(),
        };
        let problem = Problem(StatusCode::SERVICE_UNAVAILABLE, detail);
        match self.foreign_api() {
            Some(api) => api.error(problem),
            None => CodedProblem { code, ..problem.into() }.into_response(),
        }
    }

    /// Returns the node, if it runs.
    pub(crate) fn node(&self) -> Option<Arc<dyn NodeApi>> {
        match &*self.phase.borrow() {
            Phase::Running(state) => Some(Arc::clone(&state.node)),
            Phase::Opening | Phase::Waiting(_) => None,
        }
    }

    /// Shuts the node down gracefully, if it runs.
    pub(crate) async fn leave(&self) {
        if let Some(node) = self.node() {
            node.leave().await;
        }
    }
}
