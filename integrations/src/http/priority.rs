//! Moves the work of a request to the thread of low priority.
//!
//! A renewal can arrive on any connection to `--http`, so a thread of normal priority reads and writes them all. That
//! thread answers only the requests of candidates by itself.

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::unfold;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::http::problem::Problem;

/// Runs `handler` on `background`, which also produces a streamed body. Dropping the future cancels the handler.
pub(crate) async fn respond_on(
    background: &Handle,
    handler: impl Future<Output = Response> + Send + 'static,
) -> Response {
    let mut task = JoinSet::new();
    task.spawn_on(async { handler.await.map(produce_here) }, background);
    task.join_next().await.and_then(Result::ok).unwrap_or_else(|| {
        let detail = "the request failed; see this node's stderr for the cause";
        Problem(StatusCode::INTERNAL_SERVER_ERROR, detail.to_owned()).into_response()
    })
}

/// Returns a body that only copies what the current runtime produces from `body`.
fn produce_here(body: Body) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    let (sender, chunks) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut body = body.into_data_stream();
        let copy = async {
            while let Ok(slot) = sender.reserve().await
                && let Some(chunk) = body.next().await
            {
                slot.send(chunk);
            }
        };
        tokio::select! {
            () = sender.closed() => {}
            () = copy => {}
        }
    });
    Body::from_stream(unfold(chunks, |mut chunks| async move { Some((chunks.recv().await?, chunks)) }))
}
