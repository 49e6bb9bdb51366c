//! Ends a long poll or an event stream when its token is no longer valid.

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use futures_util::StreamExt;
use tokio::sync::watch;

use crate::http::problem::Problem;

/// Awaits `response`, unless `ended` completes first. An event stream also ends when `ended` completes.
pub(super) async fn serve_until(
    ended: impl Future<Output = Problem> + Send + 'static,
    response: impl Future<Output = Response>,
) -> Result<Response, Problem> {
    let mut ended = Box::pin(ended);
    let response = tokio::select! {
        problem = &mut ended => return Err(problem),
        response = response => response,
    };
    if response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream") {
        return Ok(response.map(|body| Body::from_stream(body.into_data_stream().take_until(ended))));
    }
    Ok(response)
}

/// Completes when none of the token `files` has the client's secret, which `admits` looks for in a file's content.
pub(super) async fn secret_removed(
    mut files: Vec<watch::Receiver<String>>,
    admits: impl Fn(&str) -> bool,
) -> Problem {
    while let Some(index) = files.iter().position(|file| admits(&file.borrow())) {
        if files[index].wait_for(|secrets| !admits(secrets)).await.is_err() {
            // The node no longer reads this file, so the secret stays valid.
            std::future::pending::<()>().await;
        }
    }
    Problem(StatusCode::FORBIDDEN, "the token was removed from the node's file; send the new one".to_owned())
}
