//! An extractor that reads a request body at a minimum rate.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use bytes::Bytes;
use coterie_common::wire::transfer::{Lag, PROGRESS_INTERVAL};
use futures_util::TryStreamExt;
use tokio::time::timeout;

use crate::http::problem::Problem;

/// How far a body may fall behind the minimum rate at first. A slow client occupies one of a limited number of connections.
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
        let late = || {
            let detail = format!(
                "the request body did not arrive within {} s, or was slower than 1 KiB/s",
                BODY_TIMEOUT.as_secs()
            );
            Problem(StatusCode::REQUEST_TIMEOUT, detail)
        };
        let BodyWait(is_waiting) = request.extensions().get().cloned().unwrap_or_default();
        is_waiting.store(true, Ordering::Relaxed);
        let body = read(request, state).await;
        is_waiting.store(false, Ordering::Relaxed);
        body.ok_or_else(late)?.map(RequestBody).map_err(|error| Problem(error.status(), error.body_text()))
    }
}

/// Reads the body. Returns `None` if it arrives too slowly.
async fn read<S: Send + Sync>(request: Request, state: &S) -> Option<Result<Bytes, BytesRejection>> {
    let received = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&received);
    let count = move |chunk: &Bytes| _ = counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
    let request = request.map(|body| Body::from_stream(body.into_data_stream().inspect_ok(count)));
    let mut body = pin!(Bytes::from_request(request, state));
    let mut lag = Lag::new(BODY_TIMEOUT);
    loop {
        match timeout(PROGRESS_INTERVAL, &mut body).await {
            Ok(body) => return Some(body),
            Err(_) if lag.record_interval(received.swap(0, Ordering::Relaxed)) => {}
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn body_may_take_a_minute_at_the_minimum_rate() {
        for (bytes_per_second, expected) in [(1 << 10, Some(60 << 10)), (100, None)] {
            let chunks = stream::iter(0..60).then(move |_| async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok::<_, std::io::Error>(vec![0_u8; bytes_per_second])
            });
            let body = read(Request::new(Body::from_stream(chunks)), &()).await;
            assert_eq!(body.map(|body| body.unwrap().len()), expected);
        }
    }
}
