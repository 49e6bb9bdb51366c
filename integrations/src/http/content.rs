//! The body of a request.

use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use bytes::Bytes;
use tokio::time::timeout;

use crate::http::problem::Problem;

/// How long it may take to arrive: meanwhile it holds one of few connections.
const CONTENT_TIME_MAX: Duration = Duration::from_secs(10);

/// The whole body.
pub(crate) struct Content(pub(crate) Bytes);

impl<S: Send + Sync> FromRequest<S> for Content {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let late = |_| {
            let detail = format!("the request body did not arrive within {} s", CONTENT_TIME_MAX.as_secs());
            Problem(StatusCode::REQUEST_TIMEOUT, detail)
        };
        let body = timeout(CONTENT_TIME_MAX, Bytes::from_request(request, state)).await.map_err(late)?;
        body.map(Content).map_err(|error| Problem(error.status(), error.body_text()))
    }
}
