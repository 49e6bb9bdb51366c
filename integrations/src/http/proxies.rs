//! Adapts requests and responses to the defaults of reverse proxies and load balancers.

use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, Method};

use crate::http::candidates::JSON_LINES;

/// The paths at which a load balancer checks a node.
const CHECKED_PATHS: [&str; 3] = ["/", "/health", "/ready"];

/// Rewrites a request to the form that the routes expect. It must run before the access checks, which read the path.
pub(crate) fn normalize(request: &mut Request) {
    // A proxy that replaces the prefix `/coterie` with `/` sends `//v1/members`.
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    if target.starts_with("//")
        && let Ok(uri) = format!("/{}", target.trim_start_matches('/')).parse()
    {
        *request.uri_mut() = uri;
    }
    // HAProxy checks with OPTIONS by default.
    if request.method() == Method::OPTIONS && CHECKED_PATHS.contains(&request.uri().path()) {
        *request.method_mut() = Method::GET;
    }
}

/// Returns the path under which a proxy serves this node, if the proxy states it in `X-Forwarded-Prefix`.
pub(crate) fn prefix(headers: &HeaderMap) -> Option<String> {
    let prefix = headers.get("x-forwarded-prefix")?.to_str().ok()?;
    Some(format!("/{}", prefix.trim_matches('/')))
}

/// Adds the headers that keep a proxy from caching, buffering or compressing a response.
pub(crate) fn add_headers(headers: &mut HeaderMap) {
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream" || kind == JSON_LINES) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store, no-transform"));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    // A cached answer would be stale, and could reach a client that has no token.
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}
