//! An extractor that reads a request body with a timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use bytes::Bytes;
use tokio::time::timeout;

use crate::http::problem::Problem;

/// The timeout for the body. A slow client occupies one of a limited number of connections.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// An extension of a request that shows whether its handler waits for the body.
#[derive(Clone, Default)]
pub(super) struct BodyWait(Arc<AtomicBool>);

impl BodyWait {
    pub(super) fn is_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The complete body of a request.
pub(crate) struct RequestBody(pub(crate) Bytes);

impl<S: Send + Sync> FromRequest<S> for RequestBody {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let late = |_| {
            let detail = format!("the request body did not arrive within {} s", BODY_TIMEOUT.as_secs());
            Problem(StatusCode::REQUEST_TIMEOUT, detail)
        };
        let BodyWait(is_waiting) = request.extensions().get().cloned().unwrap_or_default();
        is_waiting.store(true, Ordering::Relaxed);
        let body = timeout(BODY_TIMEOUT, Bytes::from_request(request, state)).await;
        is_waiting.store(false, Ordering::Relaxed);
        body.map_err(late)?.map(RequestBody).map_err(|error| Problem(error.status(), error.body_text()))
    }
}
