//! Error responses, which are plain text.

use axum::http::StatusCode;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::{IntoResponse, Response};
use coterie_common::log_event::escape_controls;

use crate::http::problem::Problem;

/// An error response: the HTTP status and a description.
#[derive(Clone, Debug)]
pub(super) struct ConsulError(pub(super) StatusCode, pub(super) String);

impl ConsulError {
    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        ConsulError(StatusCode::BAD_REQUEST, detail.into())
    }

    pub(super) fn not_found(detail: impl Into<String>) -> Self {
        ConsulError(StatusCode::NOT_FOUND, detail.into())
    }

    /// Returns the error for a feature that only Consul has. Clients would take status 404 for an empty result.
    pub(super) fn unsupported(detail: impl Into<String>) -> Self {
        ConsulError(StatusCode::NOT_IMPLEMENTED, detail.into())
    }

    pub(super) fn unavailable(detail: impl Into<String>) -> Self {
        ConsulError(StatusCode::SERVICE_UNAVAILABLE, detail.into())
    }
}

impl From<Problem> for ConsulError {
    fn from(Problem(status, detail): Problem) -> Self {
        ConsulError(status, detail)
    }
}

impl IntoResponse for ConsulError {
    fn into_response(self) -> Response {
        // The text may quote the request, and clients print it.
        (self.0, [(X_CONTENT_TYPE_OPTIONS, "nosniff")], escape_controls(&self.1).to_string()).into_response()
    }
}
