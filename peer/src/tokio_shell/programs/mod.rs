//! The programs that campaign and own shards through this peer's HTTP API.
//!
//! Each candidate is one task on the peer's own runtime (`task`). It holds the same handles as a Rust application
//! (`source`), and keeps them for as long as its client may act (`renewals`). This module names and admits the program of a
//! new candidate (`allowance`, `refusals`), and finds the task of a request.

mod allowance;
mod refusals;
mod renewals;
mod source;
mod task;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coterie_common::base::clock::entropy;
use coterie_common::base::limits::{
    CAMPAIGNS_PER_MEMBER_MAX, CANDIDACIES_PER_MEMBER_MAX, CANDIDATES_PER_PROGRAM_MAX,
};
use coterie_common::base::log_event::{hex, unhex};
use coterie_common::net::platform::Process;
use coterie_integrations::{
    CandidateApi, CandidateError, CandidateEvent, CandidateRequest, CandidateTarget, Metric, NodeFuture,
    StoppedWork,
};
use tokio::sync::{mpsc, oneshot};

use super::metrics::http_candidate_metrics;
use super::node::Handle;
use allowance::Account;
use refusals::Refusals;
use task::{Reply, Request};

/// The length of a candidate's ID. The ID authorizes a release and a resumption for the client, so it must not be guessable.
const ID_BYTES: usize = 16;

/// The candidates of one peer.
#[derive(Clone, Debug)]
pub(super) struct Programs {
    peer: Handle,
    runtime: tokio::runtime::Handle,
    table: Arc<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// Whether this peer exits for a restart. Its clients then resume at its successor, so they have lost nothing.
    is_restarting: AtomicBool,
    refusals: Refusals,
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
    account: Account,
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

impl Programs {
    /// Creates an empty table. The candidates will run on the current runtime.
    pub(super) fn new(peer: Handle) -> Self {
        Programs { peer, runtime: tokio::runtime::Handle::current(), table: Arc::default() }
    }

    /// Makes the peer exit with the work of its programs, if it has candidates and a successor can inherit them. Returns
    /// whether it does. `has_proof` is whether that successor would find this peer's bequest.
    pub(super) async fn exit_for_restart(&self, has_proof: bool) -> bool {
        if self.count() == 0 {
            return false;
        }
        if !has_proof || !self.peer.can_bequeath().await {
            let needed = if has_proof {
                "cluster version 9"
            } else {
                "a writable state directory on a local file system"
            };
            tracing::warn!("this restart moves the work of the programs, because keeping it needs {needed}");
            return false;
        }
        self.table.is_restarting.store(true, Ordering::Relaxed);
        self.peer.exit_for_restart().await;
        true
    }

    pub(super) fn metrics(&self) -> [Metric; 3] {
        let Table { renewals, expired, .. } = &*self.table;
        let (renewals, expired) = (renewals.load(Ordering::Relaxed), expired.load(Ordering::Relaxed));
        http_candidate_metrics(self.count() as u64, renewals, expired)
    }

    /// Adds an entry, unless the candidates of that kind would exceed the limit of the program or of one member.
    fn reserve(&self, request: &CandidateRequest, account: Account) -> Result<Slot, CandidateError> {
        let (is_election, limit, kind) = match request.target {
            CandidateTarget::Election(_) => (true, CAMPAIGNS_PER_MEMBER_MAX, "elections"),
            CandidateTarget::ShardGroup { .. } => (false, CANDIDACIES_PER_MEMBER_MAX, "shard groups"),
        };
        let id = request.former_id.clone().unwrap_or_else(|| hex(&entropy()[..ID_BYTES]));
        if unhex(&id).is_none_or(|bytes| bytes.len() != ID_BYTES) {
            return Err(CandidateError::Invalid(
                "invalid `resume`; send the ID in the first line of the stream".to_owned(),
            ));
        }
        let mut entries = self.table.lock();
        // This peer has started that candidate, and the end of its stream has ended it.
        if entries.contains_key(&id) {
            return Err(CandidateError::Unknown);
        }
        let of_kind = || entries.values().filter(|entry| entry.is_election == is_election);
        let reached =
            if of_kind().filter(|entry| entry.account == account).count() >= CANDIDATES_PER_PROGRAM_MAX {
                Some(("program", CANDIDATES_PER_PROGRAM_MAX))
            } else {
                (of_kind().count() >= limit).then_some(("peer", limit))
            };
        if let Some((holder, limit)) = reached {
            let cause = format!("this {holder} already has the maximum of {limit} candidates in {kind}");
            self.runtime.spawn(self.table.refusals.clone().warn(
                self.peer.clone(),
                request.target.clone(),
                cause.clone(),
            ));
            return Err(CandidateError::Unavailable(format!("{cause}; retry later, or use another peer")));
        }
        let (sender, requests) = mpsc::channel(1);
        entries.insert(id.clone(), Entry { is_election, account, requests: sender });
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

impl CandidateApi for Programs {
    fn start(
        &self,
        request: CandidateRequest,
    ) -> NodeFuture<Result<mpsc::Receiver<CandidateEvent>, CandidateError>> {
        let (reply, answer) = oneshot::channel();
        let delay = self.peer.delay_leave().filter(|_| !self.table.is_restarting.load(Ordering::Relaxed));
        let started = delay.ok_or_else(stopping).and_then(|delay| {
            let (program, account) = allowance::identify(&request, self.peer.member_address().socket())?;
            let slot = self.reserve(&request, account)?;
            self.runtime.spawn(task::run(self.peer.clone(), slot, delay, request, program, reply));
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
