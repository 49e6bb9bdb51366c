//! Error responses, which are plain text.

use axum::http::StatusCode;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::{IntoResponse, Response};
use coterie_common::base::log_event::escape_controls;

use crate::http::problem::Problem;

/// An error response.
#[derive(Clone, Debug)]
pub(super) struct ConsulError {
    pub(super) status: StatusCode,
    pub(super) detail: String,
    is_unsupported: bool,
}

/// The extension of a response to a request for a feature that Coterie lacks. It holds the explanation.
#[derive(Clone, Debug)]
pub(super) struct Unsupported(pub(super) String);

impl ConsulError {
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        ConsulError { status, detail: detail.into(), is_unsupported: false }
    }

    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(super) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    /// Returns the error for a route that only Consul has. Clients would take status 404 for an empty result.
    pub(super) fn unsupported(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, detail).logged()
    }

    pub(super) fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    /// Marks the request as one that Coterie does not support, so that the node logs its kind.
    pub(super) fn logged(self) -> Self {
        ConsulError { is_unsupported: true, ..self }
    }
}

impl From<Problem> for ConsulError {
    fn from(Problem(status, detail): Problem) -> Self {
        Self::new(status, detail)
    }
}

impl IntoResponse for ConsulError {
    fn into_response(self) -> Response {
        // The text may quote the request, and clients print it.
        let text = escape_controls(&self.detail).to_string();
        let mut response = (self.status, [(X_CONTENT_TYPE_OPTIONS, "nosniff")], text).into_response();
        if self.is_unsupported {
            response.extensions_mut().insert(Unsupported(self.detail));
        }
        response
    }
}
