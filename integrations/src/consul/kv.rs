//! The routes under `/v1/kv/`. There is no store, but some clients need to find it empty.

use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::directory::Subject;
use super::error::ConsulError;
use super::reads::Read;

/// Finds nothing. The read blocks like any other, because a client would repeat an immediate answer without a pause.
pub(super) async fn read(uri: Uri, mut read: Read) -> Result<Response, ConsulError> {
    let lists_keys = read.parameters.flag("keys")?.unwrap_or(false);
    let is_recursive = read.parameters.flag("recurse")?.unwrap_or(false);
    let is_root = uri.path().trim_end_matches('/') == "/v1/kv";
    if is_root && !lists_keys && !is_recursive {
        return Err(ConsulError::bad_request(
            "the path has no key; add one, or the parameter `keys` or `recurse`",
        ));
    }
    read.respond(Subject::Keys, |_, parameters| {
        if is_root && lists_keys { parameters.json(&[(); 0]) } else { StatusCode::NOT_FOUND.into_response() }
    })
    .await
}

pub(super) async fn write() -> ConsulError {
    ConsulError::unsupported(
        "writing keys is not supported: Coterie has no key-value store; for a lock, use an election instead",
    )
}
