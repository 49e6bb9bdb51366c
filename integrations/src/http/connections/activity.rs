//! Tracks whether a connection is idle, receives the head of a request, or serves a request.
//!
//! hyper exposes none of these states, and has one timeout for the first two. This module derives them from hyper's use
//! of the stream and of the response body.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use hyper::body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use crate::http::body::BodyWait;

/// The timeout for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout between requests. The client should close first, because it can lose a request that it sends while the
/// server closes. Go's client closes after 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The TLS handshake or the head of a request has been incomplete since this time.
    Receiving(Instant),
    /// This many responses are incomplete. At zero, the last one is still in a write buffer.
    Serving(usize),
    /// The last response was written at this time.
    Idle(Instant),
}

impl Stage {
    fn deadline(self) -> Instant {
        match self {
            Stage::Receiving(since) => since + HEAD_TIMEOUT,
            Stage::Serving(_) => Instant::NEVER,
            Stage::Idle(since) => since + IDLE_TIMEOUT,
        }
    }
}

/// The state of one connection, shared by its task and its listener.
pub(super) struct Activity {
    clock: Clock,
    state: Mutex<State>,
}

struct State {
    stage: Stage,
    /// The permit of the current request, if it needs one.
    permit: Option<OwnedSemaphorePermit>,
    /// The start of the current request and the state of its body, if it needs no permit.
    body: Option<(Instant, BodyWait)>,
}

impl Activity {
    pub(super) fn new(clock: Clock) -> Arc<Self> {
        let state = State { stage: Stage::Receiving(clock.now()), permit: None, body: None };
        Arc::new(Activity { clock, state: Mutex::new(state) })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn stage(&self) -> Stage {
        self.lock().stage
    }

    /// Wraps the decrypted stream, and starts the timeout for the first request.
    pub(super) fn track<S>(self: &Arc<Self>, stream: S) -> TrackedStream<S> {
        self.lock().stage = Stage::Receiving(self.clock.now());
        TrackedStream { stream, activity: Arc::clone(self) }
    }

    /// Records that the head of a request has arrived.
    pub(super) fn start_request(self: &Arc<Self>) -> RequestGuard {
        let mut state = self.lock();
        let earlier = if let Stage::Serving(count) = state.stage { count } else { 0 };
        *state = State { stage: Stage::Serving(earlier + 1), permit: None, body: None };
        RequestGuard(Arc::clone(self))
    }

    /// Keeps `permit` until the response is written or the connection closes.
    pub(super) fn hold(&self, permit: OwnedSemaphorePermit) {
        self.lock().permit = Some(permit);
    }

    /// Returns the extension through which the current request reports that its body is incomplete.
    pub(super) fn watch_body(&self) -> BodyWait {
        self.lock().body.insert((self.clock.now(), BodyWait::default())).1.clone()
    }

    /// Returns the start of the current request, if its watched body is incomplete.
    pub(super) fn awaits_body_since(&self) -> Option<Instant> {
        self.lock().body.as_ref().and_then(|(since, body)| body.is_waiting().then_some(*since))
    }

    /// Waits until the connection has exceeded the timeout of its stage.
    pub(super) async fn timed_out(&self) {
        loop {
            let remaining = self.stage().deadline().since(self.clock.now());
            if remaining.is_zero() {
                return;
            }
            // No stage that begins during this sleep can time out before its end.
            sleep(remaining.min(HEAD_TIMEOUT)).await;
        }
    }

    fn handle_read(&self, bytes: &[u8]) {
        let mut state = self.lock();
        // A head begins with the method. Other bytes are the rest of a body that its handler did not read.
        if matches!(state.stage, Stage::Idle(_)) && bytes.first().is_some_and(u8::is_ascii_uppercase) {
            state.stage = Stage::Receiving(self.clock.now());
        }
    }

    fn handle_flushed(&self) {
        let mut state = self.lock();
        if state.stage == Stage::Serving(0) {
            *state = State { stage: Stage::Idle(self.clock.now()), permit: None, body: None };
        }
    }
}

/// Counts a response as incomplete until it is dropped.
pub(super) struct RequestGuard(Arc<Activity>);

impl RequestGuard {
    /// Moves the guard into `body`, which hyper drops when it has buffered the last byte.
    pub(super) fn attach(self, body: Body) -> Body {
        Body::new(GuardedBody { body, _guard: self })
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        if let Stage::Serving(count) = &mut state.stage {
            *count -= 1;
        }
    }
}

struct GuardedBody {
    body: Body,
    _guard: RequestGuard,
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream that reports its reads and flushes. hyper flushes it only when its own buffer is empty.
pub(super) struct TrackedStream<S> {
    stream: S,
    activity: Arc<Activity>,
}

impl<S> Drop for TrackedStream<S> {
    fn drop(&mut self) {
        self.activity.lock().permit = None;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.activity.handle_read(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.activity.handle_flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, sink};
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn idle_connection_outlasts_the_pool_of_go() {
        let seconds = |stage: Stage| stage.deadline().since(Instant::START).as_secs();
        assert_eq!([Stage::Receiving(Instant::START), Stage::Idle(Instant::START)].map(seconds), [10, 120]);
    }

    #[tokio::test]
    async fn connection_is_idle_from_the_last_flush_to_the_next_head() {
        let activity = Activity::new(Clock::start());
        let mut stream = activity.track(sink());
        let body = activity.start_request().attach(Body::empty());
        stream.flush().await.unwrap();
        assert_eq!(activity.stage(), Stage::Serving(1));
        drop(body);
        assert_eq!(activity.stage(), Stage::Serving(0));
        stream.flush().await.unwrap();
        activity.handle_read(b"{}");
        std::assert_matches!(activity.stage(), Stage::Idle(_));
        activity.handle_read(b"GET");
        std::assert_matches!(activity.stage(), Stage::Receiving(_));
    }

    #[test]
    fn closed_connection_returns_its_permit() {
        let (activity, permits) = (Activity::new(Clock::start()), Arc::new(Semaphore::new(1)));
        let stream = activity.track(sink());
        activity.hold(Arc::clone(&permits).try_acquire_owned().unwrap());
        drop(stream);
        assert_eq!(permits.available_permits(), 1);
    }
}
