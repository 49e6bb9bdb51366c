//! The in-process handle to a seed.

use std::collections::BTreeMap;

use coterie_common::message::{Answer, Candidate, SeedId};
use tokio::sync::{mpsc, oneshot};

use super::Arrival;
use crate::core::Registry;

/// A handle for controlling a seed that runs in this process.
#[derive(Clone, Debug)]
pub struct Handle {
    arrivals: mpsc::Sender<Arrival>,
}

impl Handle {
    pub(super) fn new(arrivals: mpsc::Sender<Arrival>) -> Self {
        Handle { arrivals }
    }

    /// Registers a candidate without a session. Returns `None` if the seed has stopped.
    pub async fn register(&self, candidate: Candidate) -> Option<Answer> {
        let (reply, answer) = oneshot::channel();
        self.arrivals.send(Arrival::Register(candidate, reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns a copy of the registry, the known leader and the counters, or `None` if the seed has stopped.
    pub async fn look(&self) -> Option<(Registry, Option<SeedId>, BTreeMap<&'static str, u64>)> {
        let (reply, answer) = oneshot::channel();
        self.arrivals.send(Arrival::Look(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Triggers a snapshot of the registry.
    pub async fn snapshot(&self) {
        let _ = self.arrivals.send(Arrival::TakeSnapshot).await;
    }

    /// Sets or clears the health warning about `subject`.
    pub async fn set_warning(&self, what: String, why: Option<String>) {
        let _ = self.arrivals.send(Arrival::Warning(what, why)).await;
    }

    /// Requests a graceful shutdown.
    pub async fn stop(&self) {
        let _ = self.arrivals.send(Arrival::Stop).await;
    }
}
