//! The in-process handle to a seed.

use std::collections::BTreeMap;

use coterie_common::access::denials::Denial;
use coterie_common::health::metric::Metrics;
use coterie_common::health::warnings::Warning;
use coterie_common::wire::message::{Answer, Joiner, ProblemList, SeedId};
use coterie_common::{EventLine, PublicKey, RejectReason, Rejection, Token};
use tokio::sync::{mpsc, oneshot};

use super::events::TaskEvent;
use crate::core::Registry;

/// A handle for controlling a seed that runs in this process.
#[derive(Clone, Debug)]
pub struct Handle {
    task_events: mpsc::Sender<TaskEvent>,
}

impl Handle {
    pub(super) fn new(task_events: mpsc::Sender<TaskEvent>) -> Self {
        Handle { task_events }
    }

    /// Registers a joiner without a session. Returns `None` if the seed has stopped.
    pub async fn register(&self, joiner: Joiner) -> Option<Answer> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::Register(joiner, reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns a copy of the registry, the known leader and the counters, or `None` if the seed has stopped.
    pub async fn inspect(&self) -> Option<(Registry, Option<SeedId>, BTreeMap<&'static str, u64>)> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::Inspect(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns the metrics that a seed without hooks serves at `/metrics`, or `None` if the seed has stopped.
    pub async fn metrics(&self) -> Option<Metrics> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::Metrics(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns the cluster's problems, or `None` if the seed has stopped.
    pub async fn problems(&self) -> Option<ProblemList> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::Problems(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns the number of members that hold leases, or `None` if the seed has stopped.
    pub async fn holders(&self) -> Option<usize> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::Holders(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Triggers a snapshot of the registry.
    pub async fn snapshot(&self) {
        let _ = self.task_events.send(TaskEvent::TakeSnapshot).await;
    }

    /// Sets or clears a health warning.
    pub async fn set_warning(&self, warning: impl Into<Warning>, detail: Option<String>) {
        let _ = self.task_events.send(TaskEvent::Warning(warning.into(), detail)).await;
    }

    /// Logs and counts a request that one of the seed's HTTP ports has refused.
    pub async fn record_denial(&self, denial: Denial) {
        let _ = self.task_events.send(TaskEvent::Denied(denial)).await;
    }

    /// Writes `line` to the event log.
    pub async fn log(&self, line: EventLine) {
        let _ = self.task_events.send(TaskEvent::Log(line)).await;
    }

    /// Checks that `token` allows reads over HTTP.
    pub async fn check_token(&self, token: Token) -> Result<(), Rejection> {
        let (reply, answer) = oneshot::channel();
        let _ = self.task_events.send(TaskEvent::CheckToken(Box::new(token), reply)).await;
        answer.await.unwrap_or_else(|_| Err(Rejection::new(RejectReason::Ended, "the seed is stopping")))
    }

    /// Returns the keys of the current seeds, or `None` if the seed has stopped.
    pub async fn seed_keys(&self) -> Option<Vec<PublicKey>> {
        let (reply, answer) = oneshot::channel();
        self.task_events.send(TaskEvent::SeedKeys(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Requests a graceful shutdown.
    pub async fn stop(&self) {
        let _ = self.task_events.send(TaskEvent::Stop).await;
    }
}
