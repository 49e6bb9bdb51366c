//! Runs campaigns and candidacies for the clients of the HTTP API.
//!
//! Each candidate is one task on the peer's own runtime (`task`). It holds the same handles as a Rust application
//! (`source`), and keeps them for as long as its client may act (`renewals`). This module finds the task of a request.

mod renewals;
mod source;
mod task;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coterie_common::base::clock::entropy;
use coterie_common::base::limits::{CAMPAIGNS_PER_MEMBER_MAX, CANDIDACIES_PER_MEMBER_MAX};
use coterie_common::base::log_event::hex;
use coterie_common::net::platform::Process;
use coterie_integrations::{
    CandidateApi, CandidateError, CandidateEvent, CandidateTarget, CandidateTimes, Metric, NodeFuture,
    StoppedWork,
};
use tokio::sync::{mpsc, oneshot};

use super::metrics::http_candidate_metrics;
use super::node::Handle;
use super::state_dir::StateDir;
use task::{Reply, Request};

/// The length of a candidate's ID. The ID authorizes a release for the client, so it must not be guessable.
const ID_BYTES: usize = 16;

/// The candidates of one peer.
#[derive(Debug)]
pub(super) struct HttpCandidates {
    peer: Handle,
    runtime: tokio::runtime::Handle,
    table: Arc<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// Records for this peer's successor how long a client may still work.
    state_dir: Option<StateDir>,
    entries: Mutex<BTreeMap<String, Entry>>,
    /// The number of entries. The thread of low priority reads it, and must not hold the lock that renewals need.
    count: AtomicUsize,
    started: AtomicU64,
    renewals: AtomicU64,
    expired: AtomicU64,
}

#[derive(Debug)]
struct Entry {
    is_election: bool,
    requests: mpsc::Sender<Request>,
}

impl Table {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A candidate's place in the table. Dropping it removes the entry.
#[derive(Debug)]
struct Slot {
    id: String,
    /// Identifies the candidate in the event log, which must not show the ID.
    number: u64,
    requests: mpsc::Receiver<Request>,
    table: Arc<Table>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.table.lock().remove(&self.id);
        self.table.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HttpCandidates {
    /// Creates an empty table. The candidates will run on the current runtime.
    pub(super) fn new(peer: Handle, state_dir: Option<StateDir>) -> Self {
        let table = Arc::new(Table { state_dir, ..Table::default() });
        HttpCandidates { peer, runtime: tokio::runtime::Handle::current(), table }
    }

    pub(super) fn metrics(&self) -> [Metric; 3] {
        let Table { renewals, expired, .. } = &*self.table;
        let (renewals, expired) = (renewals.load(Ordering::Relaxed), expired.load(Ordering::Relaxed));
        http_candidate_metrics(self.count() as u64, renewals, expired)
    }

    /// Adds an entry, unless the candidates of that kind would exceed the limit of one member.
    fn reserve(&self, target: &CandidateTarget) -> Result<Slot, CandidateError> {
        let (is_election, limit, kind) = match target {
            CandidateTarget::Election(_) => (true, CAMPAIGNS_PER_MEMBER_MAX, "elections"),
            CandidateTarget::ShardGroup { .. } => (false, CANDIDACIES_PER_MEMBER_MAX, "shard groups"),
        };
        let mut entries = self.table.lock();
        if entries.values().filter(|entry| entry.is_election == is_election).count() >= limit {
            return Err(CandidateError::Unavailable(format!(
                "this peer already has the maximum of {limit} candidates in {kind}; retry later, or use another peer"
            )));
        }
        let id = hex(&entropy()[..ID_BYTES]);
        let (sender, requests) = mpsc::channel(1);
        entries.insert(id.clone(), Entry { is_election, requests: sender });
        self.table.count.fetch_add(1, Ordering::Relaxed);
        let number = self.table.started.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(Slot { id, number, requests, table: Arc::clone(&self.table) })
    }

    /// Passes a request to the task of the candidate `id`, and waits for its answer.
    fn ask<T: Send + 'static>(
        &self,
        id: &str,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> NodeFuture<Result<T, CandidateError>> {
        let task = self.table.lock().get(id).map(|entry| entry.requests.clone());
        let (reply, answer) = oneshot::channel();
        let request = request(reply);
        Box::pin(async move {
            let task = task.ok_or(CandidateError::Unknown)?;
            task.send(request).await.map_err(|_| CandidateError::Unknown)?;
            answer.await.map_err(|_| CandidateError::Unknown)?
        })
    }
}

impl CandidateApi for HttpCandidates {
    fn start(
        &self,
        target: CandidateTarget,
        times: CandidateTimes,
        process: Option<Arc<Process>>,
    ) -> NodeFuture<Result<mpsc::Receiver<CandidateEvent>, CandidateError>> {
        let (reply, answer) = oneshot::channel();
        let started = self.peer.delay_leave().ok_or_else(stopping).and_then(|delay| {
            let slot = self.reserve(&target)?;
            self.runtime.spawn(task::run(self.peer.clone(), slot, delay, target, times, process, reply));
            Ok(())
        });
        Box::pin(async move {
            started?;
            answer.await.map_err(|_| stopping())?
        })
    }

    fn renew(&self, id: &str, sender: Option<Arc<Process>>) -> NodeFuture<Result<Duration, CandidateError>> {
        self.ask(id, |reply| Request::Renew(sender, reply))
    }

    fn release(&self, id: &str, stopped: Vec<StoppedWork>) -> NodeFuture<Result<(), CandidateError>> {
        self.ask(id, |reply| Request::Release(stopped, reply))
    }

    fn stop(&self, id: &str) -> NodeFuture<Result<(), CandidateError>> {
        self.ask(id, Request::Stop)
    }

    fn withdraw(&self, id: &str) -> NodeFuture<Result<(), CandidateError>> {
        self.ask(id, Request::Withdraw)
    }

    fn contains(&self, id: &str) -> bool {
        self.table.lock().contains_key(id)
    }

    fn count(&self) -> usize {
        self.table.count.load(Ordering::Relaxed)
    }
}

fn stopping() -> CandidateError {
    CandidateError::Unavailable("this peer is stopping; retry when it has restarted".to_owned())
}
