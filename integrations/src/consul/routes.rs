//! The router, the checks that every request passes, and the errors for what the API lacks.

use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use coterie_common::base::limits::CONTENT_BYTES_MAX;

use super::error::{ConsulError, Unsupported};
use super::parameters::Parameters;
use super::state::ConsulState;
use super::{agent, catalog, health, kv, members, status};
use crate::http::access::{Endpoints, ForConsul, TOKEN_HEADER, authorize};
use crate::http::problem::Problem;

/// The groups of routes that only Consul has, each with the explanation that a client gets.
const UNSUPPORTED: [(&[&str], &str); 8] = [
    (&["session"], "Coterie has no sessions; for a lock, use an election instead"),
    (&["txn"], "Coterie has no key-value store and no transactions"),
    (&["acl"], "Coterie has no ACLs; --http-token and --http-read-token set its tokens"),
    (
        &["catalog/register", "catalog/deregister"],
        "register services with a peer, at /v1/agent/service/register",
    ),
    (
        &[
            "connect",
            "config",
            "discovery-chain",
            "catalog/connect",
            "health/connect",
            "health/ingress",
            "agent/connect",
        ],
        "Coterie has no service mesh",
    ),
    (&["operator", "snapshot"], "operate the cluster with the `coterie` command"),
    (
        &["peering", "peerings", "namespace", "namespaces", "partition", "partitions"],
        "a cluster has one catalog",
    ),
    (
        &["agent", "catalog", "health", "status", "coordinate", "event", "query", "internal"],
        "Coterie serves only the part of Consul's API that registers and finds services",
    ),
];

pub(super) fn router(state: ConsulState) -> Router {
    let keys = get(kv::read).put(kv::write).delete(kv::write);
    let mut router = Router::new()
        .route("/v1/catalog/datacenters", get(catalog::datacenters))
        .route("/v1/catalog/services", get(catalog::services))
        .route("/v1/catalog/nodes", get(catalog::nodes))
        .route("/v1/status/leader", get(status::leader))
        .route("/v1/status/peers", get(status::peers))
        .route("/v1/agent/self", get(members::own))
        .route("/v1/agent/members", get(members::members))
        .route("/v1/kv", keys.clone())
        .route("/v1/kv/", keys.clone())
        .route("/v1/kv/{*key}", keys);
    for (path, handler) in [
        ("/v1/catalog/service/", get(catalog::service)),
        ("/v1/catalog/node/", get(catalog::node)),
        ("/v1/catalog/node-services/", get(catalog::node_services)),
        ("/v1/health/service/", get(health::service)),
        ("/v1/health/checks/", get(health::checks)),
        ("/v1/health/node/", get(health::node)),
        ("/v1/health/state/", get(health::state)),
    ] {
        router = router.route(path, get(missing_name)).route(&format!("{path}{{*name}}"), handler);
    }
    router
        .merge(agent::routes())
        .fallback(unsupported)
        .method_not_allowed_fallback(wrong_method)
        .layer(DefaultBodyLimit::max(CONTENT_BYTES_MAX))
        .layer(from_fn_with_state(state.clone(), admit))
        .with_state(state)
}

/// Middleware that applies the access rules of the node's own API, and counts the request.
async fn admit(State(state): State<ConsulState>, mut request: Request, next: Next) -> Response {
    state.counters().requests.fetch_add(1, Ordering::Relaxed);
    if let Some(token) = consul_token(&request) {
        request.headers_mut().insert(TOKEN_HEADER, token);
    }
    request.extensions_mut().insert(ForConsul);
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let ends = request.extensions().get::<Endpoints>().copied();
    let mut response = authorize(State(state.http.clone()), request, next).await.unwrap_or_else(|refusal| {
        let Problem(status, detail) = refusal.problem;
        ConsulError::new(status, detail).into_response()
    });
    if let Some(Unsupported(reason)) = response.extensions_mut().remove() {
        state.log_unsupported(ends, (&method, uri.path()), &reason).await;
    }
    // A read of a missing key has an index.
    if !response.status().is_success() && !response.headers().contains_key("x-consul-index") {
        state.counters().errors.fetch_add(1, Ordering::Relaxed);
    }
    response
}

/// Returns the token in `X-Consul-Token`, or in the parameter `token`, which older clients send.
pub(super) fn consul_token(request: &Request) -> Option<HeaderValue> {
    let in_header = request.headers().get("x-consul-token").filter(|token| !token.is_empty()).cloned();
    in_header.or_else(|| Parameters::of(request.uri()).ok()?.text("token").ok()??.try_into().ok())
}

async fn missing_name(uri: Uri) -> ConsulError {
    ConsulError::bad_request(format!("the path {} is incomplete; add a name", uri.path()))
}

async fn wrong_method(method: Method, uri: Uri) -> ConsulError {
    let detail =
        format!("method {method} is not allowed for {}; the Allow header lists the methods", uri.path());
    ConsulError::new(StatusCode::METHOD_NOT_ALLOWED, detail).logged()
}

async fn unsupported(method: Method, uri: Uri) -> ConsulError {
    let path = uri.path();
    let is_in = |group: &&str| {
        let rest = path.strip_prefix("/v1/").and_then(|route| route.strip_prefix(*group));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    match UNSUPPORTED.iter().find(|(groups, _)| groups.iter().any(is_in)) {
        Some((_, reason)) => ConsulError::unsupported(format!("{method} {path} is not supported: {reason}")),
        None => ConsulError::not_found(format!(
            "{method} {path} is not supported: this port serves Coterie's subset of Consul's API, and --http serves its own"
        )).logged(),
    }
}
