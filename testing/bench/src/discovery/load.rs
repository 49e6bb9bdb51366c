//! Sends requests at a steady rate through tower's balancer, and records what happens to each backend.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use coterie::LocalMember;
use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use tokio::time::{MissedTickBehavior, interval};
use tower::Service;
use tower::balance::p2c::Balance;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};

use super::SERVICE;
use crate::backend;

/// The time between two requests. It is the resolution of tokio's timers.
pub(super) const REQUEST_INTERVAL: Duration = Duration::from_millis(1);

/// What the load has seen of one backend.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    /// The process ID in the latest answer.
    pub(super) process: Option<i32>,
    /// When the balancer dropped the backend. It cannot choose it afterwards.
    pub(super) dropped: Option<Timestamp>,
    pub(super) failures: u64,
}

/// The observations of a running load, by the backend's port.
#[derive(Clone, Debug, Default)]
pub(super) struct Load(Arc<Mutex<BTreeMap<u16, Seen>>>);

impl Load {
    /// Starts the load on the current runtime. It runs until that shuts down.
    pub(super) fn start(member: &LocalMember) -> Result<Self, Failure> {
        let load = Load::default();
        let shared = load.clone();
        let endpoint = move |it: coterie::Endpoint| Endpoint {
            address: SocketAddr::new(it.member.address.ip(), it.instance.port),
            load: shared.clone(),
        };
        let discover = member.discover_endpoints(SERVICE, endpoint)?;
        let mut balancer =
            Balance::new(PendingRequestsDiscover::new(discover, CompleteOnResponse::default()));
        let mut ticks = interval(REQUEST_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The balancer is polled between requests too, so the time of a removal does not depend on the rate.
        tokio::spawn(poll_fn(move |cx| {
            while matches!(balancer.poll_ready(cx), Poll::Ready(Ok(()))) && ticks.poll_tick(cx).is_ready() {
                tokio::spawn(balancer.call(()));
            }
            Poll::<()>::Pending
        }));
        Ok(load)
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, BTreeMap<u16, Seen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, address: SocketAddr, change: impl FnOnce(&mut Seen)) {
        change(self.seen().entry(address.port()).or_default());
    }
}

/// The balancer's client of one backend.
struct Endpoint {
    address: SocketAddr,
    load: Load,
}

impl Service<()> for Endpoint {
    type Response = ();
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (): ()) -> Self::Future {
        let (address, load) = (self.address, self.load.clone());
        Box::pin(async move {
            let answer = backend::request(address).await;
            load.record(address, |seen| match answer {
                Ok(process) => seen.process = Some(process),
                Err(_) => seen.failures += 1,
            });
            answer.map(drop)
        })
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.load.record(self.address, |seen| seen.dropped = Some(wall()));
    }
}
