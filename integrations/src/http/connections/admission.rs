//! Limits the requests in progress on one port, so that slow ones cannot occupy all its connections.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::http::problem::Problem;

/// How long the queue may make no progress before its requests fail. Each of them occupies a connection.
const STALL_MAX: Duration = Duration::from_secs(1);

/// The permits for the requests of one port.
pub(super) struct Admission {
    clock: Clock,
    limit: usize,
    permits: Arc<Semaphore>,
    /// When a request last got a permit.
    admitted_nanos: AtomicU64,
}

impl Admission {
    pub(super) fn new(clock: Clock, limit: usize) -> Self {
        Admission {
            clock,
            limit,
            permits: Arc::new(Semaphore::new(limit)),
            admitted_nanos: AtomicU64::new(0),
        }
    }

    /// Waits for a permit while the queue advances. If it has stalled, the call fails without waiting, so that the
    /// connections in the listen backlog get their turn.
    pub(super) async fn admit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let mut acquire = pin!(Arc::clone(&self.permits).acquire_owned());
        loop {
            if let Ok(Ok(permit)) = timeout(self.remaining_wait(), acquire.as_mut()).await {
                self.admitted_nanos.store(self.clock.now().as_nanos(), Ordering::Relaxed);
                return Ok(permit);
            }
            if self.remaining_wait().is_zero() && self.permits.available_permits() == 0 {
                let detail = format!("too many requests in progress (limit {}); retry later", self.limit);
                return Err(Problem(StatusCode::SERVICE_UNAVAILABLE, detail));
            }
        }
    }

    fn remaining_wait(&self) -> Duration {
        (Instant::from_nanos(self.admitted_nanos.load(Ordering::Relaxed)) + STALL_MAX).since(self.clock.now())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn request_beyond_the_limit_waits_for_a_permit() {
        let admission = Admission::new(Clock::start(), 1);
        let first = admission.admit().await.unwrap();
        let mut second = pin!(admission.admit());
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_ok());
    }
}
