//! HTTP, and its limits.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, HeaderName};
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use axum::{Extension, Json, Router};
use coterie_common::limits::CONTENT_BYTES_MAX;
use coterie_common::net::check::check;
use coterie_common::net::listener::accept;
use coterie_common::net::tcp::{TcpListener, TcpStream};
use coterie_common::net::{Guard, Whom};
use coterie_common::{Role, View, Wire};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use utoipa::ToSchema;
use utoipa::openapi::Info;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::access::{Ends, authorize};
use crate::ask::AskedSeeds;
use crate::content::Content;
use crate::hook_health::HookHealth;
use crate::impatient::Impatient;
use crate::known::KnownMembers;
use crate::node::AskedNode;
use crate::problem::Problem;
use crate::{agreement, deaths, epochs, events, members, metrics, orders, overlay, page, seeds};

/// Connections at once; who comes then waits. A guess: fifty readers of events, and some scrapers.
const CONNECTIONS_MAX: usize = 256;

/// Of those so many may stay for events, or wait for a view: the others are for who asks whether this node is well.
const READERS_MAX: usize = 192;

/// How long the head of a request may take to arrive; also how long a connection may rest between two.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// Where the node is, and who may change something.
#[derive(Debug)]
pub(crate) struct HttpOptions {
    /// What it is.
    pub(crate) role: Role,
    /// Where it speaks with other nodes, as this host reaches it.
    pub(crate) local: SocketAddr,
    /// The bearer token that writes need.
    pub(crate) token: Option<String>,
    /// The file that says where whoever runs the cluster takes orders.
    pub(crate) orders: Option<PathBuf>,
    /// Who may be at the other end of connections with nodes.
    pub(crate) guard: Guard,
    /// The failures of this node's files and commands.
    pub(crate) hooks: Arc<HookHealth>,
}

/// What answers every request.
#[derive(Clone, Debug)]
pub(crate) struct HttpState {
    pub(crate) options: Arc<HttpOptions>,
    pub(crate) node: Arc<dyn AskedNode>,
    pub(crate) known: Arc<watch::Sender<KnownMembers>>,
    /// Places for those who stay.
    readers: Arc<Semaphore>,
}

impl HttpState {
    /// Who knows what this node does not.
    pub(crate) fn seeds(&self) -> AskedSeeds<'_> {
        AskedSeeds { guard: &self.options.guard, node: &*self.node }
    }

    /// The view. Fails until the node has one, so that no client takes the cluster for empty.
    pub(crate) fn view(&self) -> Result<Arc<View>, Problem> {
        let known = self.known.borrow();
        let unknown =
            || Problem(StatusCode::SERVICE_UNAVAILABLE, "this node knows no members yet".to_owned());
        known.is_loaded().then(|| Arc::clone(known.view())).ok_or_else(unknown)
    }

    /// Fails unless the node is ready, as `--check` reports it, and this server has its view.
    pub(crate) async fn check_ready(&self) -> Result<(), Problem> {
        let local = self.options.local.to_string();
        let checked =
            check(&self.options.guard, self.options.role, (&local, Whom::Anybody(Wire::Native))).await;
        checked.map_err(|why| Problem(StatusCode::SERVICE_UNAVAILABLE, why.to_string()))?;
        self.view().map(drop)
    }

    /// A place for a reader that stays; it is free again when that is dropped.
    pub(crate) fn read_on(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let full = |_| {
            Problem(StatusCode::SERVICE_UNAVAILABLE, format!("{READERS_MAX} readers wait for news already"))
        };
        Arc::clone(&self.readers).try_acquire_owned().map_err(full)
    }
}

/// Serves at `listener`, for ever.
pub(crate) async fn serve(
    listener: TcpListener,
    options: HttpOptions,
    node: Arc<dyn AskedNode>,
    known: Arc<watch::Sender<KnownMembers>>,
) {
    let readers = Arc::new(Semaphore::new(READERS_MAX));
    let state = HttpState { options: Arc::new(options), node, known, readers };
    // Made when somebody asks: a node that nobody asks has no use for them.
    let mut routes = None;
    let doors = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(door) = Arc::clone(&doors).acquire_owned().await {
        let stream = accept(&listener).await;
        let routes = routes.get_or_insert_with(|| make_routes(state.clone())).clone();
        let node = Arc::clone(&state.node);
        tokio::spawn(async move {
            converse(stream, routes, &*node).await;
            drop(door);
        });
    }
}

/// Whether the node is to leave once the answer is written: before, its process might end with the answer unsent.
#[derive(Clone, Debug, Default)]
struct LeavesAfterwards(Arc<AtomicBool>);

/// All that is asked on one connection.
async fn converse(stream: TcpStream, routes: Router, node: &dyn AskedNode) {
    // One that is gone already asks nothing.
    let (Ok(here), Ok(remote)) = (stream.local_addr(), stream.peer_addr()) else { return };
    let leaves = LeavesAfterwards::default();
    let ends = Ends { here: here.ip(), remote: remote.ip() };
    let routes = routes.layer(Extension(ends)).layer(Extension(leaves.clone()));
    let conversation = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        .serve_connection(TokioIo::new(Impatient::new(stream)), TowerToHyperService::new(routes));
    if let Err(error) = conversation.await {
        tracing::debug!("{remote}: {error}");
    }
    if leaves.0.load(Ordering::Relaxed) {
        node.leave().await;
    }
}

/// All that can be asked. The document that tells of it is made from the same list, so nothing is left out of it.
fn make_routes(shared: HttpState) -> Router {
    let (router, mut document) = OpenApiRouter::new()
        .routes(routes!(health))
        .routes(routes!(ready))
        .routes(routes!(metrics::metrics))
        .routes(routes!(members::view))
        .routes(routes!(members::members))
        .routes(routes!(members::member))
        .routes(routes!(events::events))
        .routes(routes!(deaths::deaths))
        .routes(routes!(deaths::death))
        .routes(routes!(deaths::ended))
        .routes(routes!(epochs::epochs))
        .routes(routes!(seeds::seeds))
        .routes(routes!(overlay::overlay))
        .routes(routes!(agreement::agreement))
        .routes(routes!(orders::orders))
        .routes(routes!(orders::order))
        .routes(routes!(broadcast))
        .routes(routes!(leave))
        .split_for_parts();
    document.info = Info::new("Coterie", env!("CARGO_PKG_VERSION"));
    let document = Json(Arc::new(document));
    router
        .route_layer(from_fn_with_state(shared.clone(), authorize))
        .route("/openapi.json", get(async || document))
        .merge(page::routes())
        .fallback(async || Problem::not_found("there is nothing at this path"))
        .method_not_allowed_fallback(async || {
            Problem(StatusCode::METHOD_NOT_ALLOWED, "this path is asked in another way".to_owned())
        })
        .layer(DefaultBodyLimit::max(CONTENT_BYTES_MAX))
        .with_state(shared)
}

/// Whether this process serves at all.
#[utoipa::path(get, path = "/health", responses((status = 200, description = "The process is running", body = String)))]
async fn health() -> &'static str {
    "ok\n"
}

/// Whether this node takes part, as `--check` tells.
#[utoipa::path(get, path = "/ready", responses((status = 200, description = "The node is ready", body = String), Problem))]
async fn ready(State(shared): State<HttpState>) -> Result<&'static str, Problem> {
    shared.check_ready().await.map(|()| "ready\n")
}

/// What is to be said: anything but nothing.
#[derive(ToSchema)]
#[schema(min_length = 1)]
#[expect(dead_code, reason = "it describes the bytes that are taken")]
struct SpokenWords(String);

/// Has the body said to every member.
#[utoipa::path(
    post,
    path = "/v1/broadcast",
    request_body(content = inline(SpokenWords), content_type = "application/octet-stream"),
    responses((status = 202, description = "It is on its way"), Problem)
)]
async fn broadcast(
    State(shared): State<HttpState>,
    Content(content): Content,
) -> Result<StatusCode, Problem> {
    if content.is_empty() {
        return Err(Problem::wrong("there is nothing to say: the body is empty"));
    }
    let said = shared.node.say(content).await;
    said.map(|()| StatusCode::ACCEPTED).map_err(|why| Problem(StatusCode::SERVICE_UNAVAILABLE, why))
}

/// Has the node leave, or stop, in order.
#[utoipa::path(post, path = "/v1/leave", responses((status = 202, description = "It goes"), Problem))]
async fn leave(
    Extension(leaves): Extension<LeavesAfterwards>,
) -> (StatusCode, [(HeaderName, &'static str); 1]) {
    leaves.0.store(true, Ordering::Relaxed);
    (StatusCode::ACCEPTED, [(CONNECTION, "close")])
}
