//! The router, and the routes that act on the node itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::{CONNECTION, HeaderName};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use axum::{Extension, Json, Router};
use coterie_common::EventLine;
use coterie_common::base::limits::CONTENT_BYTES_MAX;
use utoipa::ToSchema;
use utoipa::openapi::{Info, OpenApi, PathItem, Server};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::access::{Endpoints, MaySeeMembers, authorize};
use crate::http::body::RequestBody;
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::http::{
    agreement, attachments, candidates, deaths, elections, epochs, events, history, login, members, messages,
    metrics, orders, overlay, own_state, problems, prometheus, proxies, registrations, seeds, services,
    shard_groups, shard_owners, versions,
};
use crate::ui;

/// The body of the response to `/health`.
pub(crate) const HEALTHY: &str = "ok\n";

/// A flag that makes the node leave after the response is written. Leaving earlier could end the process first.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaveRequested(Arc<AtomicBool>);

impl LeaveRequested {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Builds the router. The OpenAPI document comes from the same list, so it covers every API route.
pub(crate) fn make_routes(shared: HttpState) -> Router {
    let (router, mut document) = OpenApiRouter::new()
        .routes(routes!(health))
        .routes(routes!(ready))
        .routes(routes!(metrics::metrics))
        .routes(routes!(members::view))
        .routes(routes!(members::members))
        .routes(routes!(members::member))
        .routes(routes!(events::events))
        .routes(routes!(services::services))
        .routes(routes!(services::service))
        .routes(routes!(prometheus::targets))
        .routes(routes!(elections::elections))
        .routes(routes!(elections::election))
        .routes(routes!(elections::waiting_candidates))
        .routes(routes!(shard_groups::shard_groups))
        .routes(routes!(shard_groups::shard_group))
        .routes(routes!(shard_owners::shard_owners))
        .routes(routes!(candidates::start_campaign))
        .routes(routes!(candidates::start_candidacy))
        .routes(routes!(candidates::renew_candidate))
        .routes(routes!(candidates::release_holding))
        .routes(routes!(candidates::stop_candidate))
        .routes(routes!(candidates::withdraw_candidate))
        .routes(routes!(deaths::deaths))
        .routes(routes!(deaths::death))
        .routes(routes!(deaths::ended))
        .routes(routes!(epochs::epochs))
        .routes(routes!(history::history))
        .routes(routes!(problems::problems))
        .routes(routes!(seeds::seeds))
        .routes(routes!(versions::versions))
        .routes(routes!(overlay::overlay))
        .routes(routes!(agreement::agreement))
        .routes(routes!(orders::orders))
        .routes(routes!(orders::order))
        .routes(routes!(broadcast))
        .routes(routes!(messages::messages))
        .routes(routes!(leave))
        .routes(routes!(own_state::drain, own_state::end_drain))
        .routes(routes!(own_state::edit_tags))
        .routes(routes!(registrations::registrations))
        .routes(routes!(registrations::registration, registrations::register, registrations::deregister))
        .routes(routes!(registrations::report))
        .routes(routes!(attachments::attach))
        .routes(routes!(registrations::drain_instance, registrations::end_instance_drain))
        .split_for_parts();
    document.info = Info::new("Coterie", env!("CARGO_PKG_VERSION"));
    let document = Arc::new(document);
    let served = Arc::clone(&document);
    router
        .route_layer(from_fn_with_state(shared.clone(), authorize))
        .route("/openapi.json", get(async move |headers: HeaderMap| serve_document(&served, &headers)))
        .route("/page/login", get(login::login))
        .merge(ui::routes())
        .fallback(unknown_path)
        .method_not_allowed_fallback(move |method: Method, uri: Uri| {
            std::future::ready(wrong_method(&document, &method, uri.path()))
        })
        .layer(DefaultBodyLimit::max(CONTENT_BYTES_MAX))
        .with_state(shared)
}

/// Returns the OpenAPI document. If a proxy serves the API under a prefix, the document names that as its server.
fn serve_document(document: &OpenApi, headers: &HeaderMap) -> Json<OpenApi> {
    let mut document = document.clone();
    document.servers = proxies::prefix(headers).map(|prefix| vec![Server::new(prefix)]);
    Json(document)
}

async fn unknown_path(uri: Uri) -> Problem {
    Problem::not_found(format!("unknown path {}; /openapi.json lists the paths", uri.path()))
}

/// Returns the 405 error for an existing `path`, with the methods that the path accepts.
fn wrong_method(document: &OpenApi, method: &Method, path: &str) -> Problem {
    // The lookup misses the files of the web page, which are read-only.
    let found = document.paths.paths.iter().find(|(template, _)| fits_template(path, template));
    let allowed = found.map_or_else(|| "GET".to_owned(), |(_, item)| allowed_methods(item));
    Problem(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} is not allowed; use {allowed}"))
}

/// Returns whether `path` is an instance of `template`, such as `/v1/elections/{name}`.
fn fits_template(path: &str, template: &str) -> bool {
    let (segments, expected) = (path.split('/'), template.split('/'));
    segments.clone().count() == expected.clone().count()
        && segments.zip(expected).all(|(segment, expected)| segment == expected || expected.starts_with('{'))
}

/// Lists the methods of a path, as in `GET or POST`.
fn allowed_methods(item: &PathItem) -> String {
    let PathItem { get, post, put, patch, delete, .. } = item;
    let methods = [("GET", get), ("POST", post), ("PUT", put), ("PATCH", patch), ("DELETE", delete)];
    let names = methods.into_iter().filter_map(|(name, operation)| operation.as_ref().map(|_| name));
    names.collect::<Vec<_>>().join(" or ")
}

/// Check liveness
///
/// Returns `ok` while the process serves HTTP, even if the node is not ready.
#[utoipa::path(get, path = "/health", responses((status = 200, description = "The process is running", body = String)))]
async fn health() -> &'static str {
    HEALTHY
}

/// Check readiness
///
/// Returns `ready` if the node passes `--check` and has a view. Otherwise the status is 503, and `detail` gives the
/// cause if the node can determine it.
#[utoipa::path(get, path = "/ready", responses((status = 200, description = "The node is ready", body = String), Problem))]
async fn ready(
    State(shared): State<HttpState>,
    MaySeeMembers(may_see_members): MaySeeMembers,
) -> Result<&'static str, Problem> {
    let Err(Problem(status, detail)) = shared.check_ready().await else { return Ok("ready\n") };
    // The detail may contain this member's address.
    let detail = if may_see_members {
        detail
    } else {
        "this node is not ready; see its stderr for the cause".to_owned()
    };
    let cause = shared.seed_outage().await;
    Err(Problem(status, cause.map_or(detail, |cause| format!("this node is not ready: {cause}"))))
}

/// The message: any bytes, from 1 byte to 1 MiB.
#[derive(ToSchema)]
#[schema(as = SpokenWords, min_length = 1)]
#[expect(dead_code, reason = "it only describes the request body in the OpenAPI document")]
struct BroadcastBody(String);

/// Broadcast a message
///
/// Sends the request body to all members by gossip. A seed forwards it to a peer, which broadcasts it.
#[utoipa::path(
    post,
    path = "/v1/broadcast",
    request_body(content = inline(BroadcastBody), content_type = "application/octet-stream"),
    responses((status = 202, description = "The message was accepted for broadcast"), Problem)
)]
async fn broadcast(
    State(shared): State<HttpState>,
    RequestBody(content): RequestBody,
) -> Result<StatusCode, Problem> {
    if content.is_empty() {
        return Err(Problem::bad_request("the request body is empty; send the message as the body"));
    }
    let result = shared.node.broadcast(content).await;
    result.map(|()| StatusCode::ACCEPTED).map_err(|reason| Problem(StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Shut down gracefully
///
/// A peer leaves the cluster and exits. A seed exits but stays in the set of seeds.
#[utoipa::path(post, path = "/v1/leave", responses((status = 202, description = "The node shuts down after this response"), Problem))]
async fn leave(
    State(shared): State<HttpState>,
    Extension(ends): Extension<Endpoints>,
    Extension(leave_requested): Extension<LeaveRequested>,
) -> (StatusCode, [(HeaderName, &'static str); 1]) {
    shared
        .node
        .log(
            EventLine::new("OPERATOR_REQUEST")
                .with("action", "leave")
                .show("from", ends.remote.to_canonical()),
        )
        .await;
    leave_requested.0.store(true, Ordering::Relaxed);
    (StatusCode::ACCEPTED, [(CONNECTION, "close")])
}
