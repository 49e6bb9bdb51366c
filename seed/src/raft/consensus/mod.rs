//! The shell's interface to Raft: proposals, reads, voter changes and leadership transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::wire::message::SeedId;
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, repeat_with};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, ForwardToLeader, InitializeError, RaftError};
use openraft::raft::{WriteOption, WriteResult};
use openraft::{ChangeMembers, RaftMetrics};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::election::ElectionTimer;
use super::encoding::rpc::{Reply, Request};
use super::links::{self, Links, Transport};
use super::machine::{Machine, StateRequest};
use super::network::RaftNetwork;
use super::options::Options;
use super::runtime::scope;
use super::server::Server;
use super::store::{Store, position};
use super::transfer::{LAG_MAX, Leadership};
use super::{Notice, Raft, Types, compaction, leader_watchdog};
use crate::core::Entry;
use crate::core::directories::Acknowledged;

/// The pause before a proposal is retried. A leader rejects entries just after its election, and while its heartbeats
/// are answered late.
const PROPOSE_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The number of retries before a proposal counts as failed.
const PROPOSE_RETRIES_MAX: u32 = 60;

/// The timeout for obtaining the index of a linearizable read, in addition to three round trips.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a learner to catch up before it becomes a voter. The replication continues afterwards.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);

/// The results of a batch of proposals, in order.
type BatchResults = Result<BoxStream<'static, Result<WriteResult<Types>, Fatal<Types>>>, Fatal<Types>>;

/// The channels from Raft to the task that owns the core.
#[derive(Clone, Debug)]
pub struct Owner {
    /// Requests that concern the registry. Raft waits for each reply.
    pub requests: mpsc::Sender<StateRequest>,
    /// Notifications, such as a change of leader.
    pub notices: mpsc::Sender<Notice>,
}

/// A handle to this seed's running Raft instance.
#[derive(Clone)]
pub struct Consensus {
    me: SeedId,
    raft: Raft,
    server: Arc<Server>,
    links: Arc<Links>,
    proposals: mpsc::UnboundedSender<Vec<Entry>>,
    leadership: Leadership,
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consensus").field("me", &self.me).finish_non_exhaustive()
    }
}

impl Consensus {
    /// Starts Raft on seed `me`. If `initial_voters` is set, bootstraps a cluster of those seeds. A log that is already
    /// initialised ignores it.
    pub async fn start(
        me: SeedId,
        options: &Options,
        store: Store,
        owner: Owner,
        transport: Arc<dyn Transport>,
        initial_voters: Option<Vec<SeedId>>,
    ) -> io::Result<Self> {
        let Owner { requests, notices } = owner;
        let machine = Machine::new(requests, store.clone())?;
        let links = Arc::new(Links::new(me, options.clone(), transport));
        let network = RaftNetwork(Arc::clone(&links));
        let raft = Raft::new(me.0, options.config()?, network, store.clone(), machine);
        let raft = scope(raft).await.map_err(io::Error::other)?;
        if let Some(seeds) = initial_voters {
            let seeds: BTreeMap<u64, ()> = seeds.into_iter().map(|seed| (seed.0, ())).collect();
            match raft.initialize(seeds).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        // The number of open ballots in the core bounds this queue.
        let (proposals, proposed) = mpsc::unbounded_channel();
        let server = Arc::new(Server::new(raft.clone(), Arc::clone(&links), store.clone(), notices.clone()));
        tokio::spawn(links::run(Arc::clone(&links), raft.clone()));
        tokio::spawn(
            ElectionTimer { raft: raft.clone(), links: Arc::clone(&links), server: Arc::clone(&server) }
                .run(),
        );
        tokio::spawn(Arc::clone(&server).compare_with_leaders());
        tokio::spawn(notify_leader_changes(me, raft.clone(), server.latest_leader(), notices.clone()));
        tokio::spawn(propose_loop(raft.clone(), Arc::clone(&links), proposed, notices.clone()));
        tokio::spawn(compaction::run(raft.clone(), store.clone()));
        let leadership = Leadership::new(raft.clone(), Arc::clone(&server), Arc::clone(&links));
        tokio::spawn(leader_watchdog::run(leadership.clone(), store, options.heartbeat, notices));
        Ok(Consensus { me, raft, server, links, proposals, leadership })
    }

    /// Proposes entries in order. Later entries may overtake those that are retried. An entry that fails comes back as
    /// a `Notice`; the others come back as commits.
    pub fn propose(&self, entries: Vec<Entry>) {
        let _ = self.proposals.send(entries);
    }

    /// Records that the leader of `term` has crashed, so that this seed may vote for another at once.
    pub fn ignore_leader(&self, term: u64) {
        self.server.ignore_leader(term);
    }

    /// Starts an election if `term` is still current. The check avoids deposing the leader of a newer term.
    ///
    /// Distant seeds leave it to the election timer. They would all campaign before any vote request arrived.
    pub async fn start_election(&self, term: u64) {
        let round_trip = self.links.quorum_round_trip(self.server.last_leader()).unwrap_or_default();
        if self.metrics().current_term == term && round_trip <= self.links.options.election.0 {
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Handles an encoded Raft request from another seed and returns the encoded reply.
    pub async fn handle_request(&self, request: Bytes) -> Bytes {
        self.server.handle_request(request).await
    }

    /// Records that a part of a long request from `seed` has arrived. A leader is not silent while that goes on.
    pub fn record_progress(&self, seed: SeedId) {
        self.server.record_progress(seed);
    }

    /// Returns the seeds whose round trip has lastingly exceeded the supported one, with that round trip.
    pub fn slow_links(&self) -> Vec<(SeedId, Duration)> {
        self.links.slow_links()
    }

    /// Obtains from `leader` the index that a linearizable read must wait for.
    pub async fn read_index(&self, leader: Option<SeedId>) -> Option<u64> {
        match leader {
            Some(leader) if leader != self.me => {
                let round_trip =
                    self.links.round_trip(leader).max(self.links.quorum_round_trip(None).unwrap_or_default());
                match self.links.call(leader, &Request::ReadIndex, READ_INDEX_TIMEOUT + 3 * round_trip).await
                {
                    Ok(Reply::ReadIndex(index)) => index,
                    Ok(_) | Err(_) => None,
                }
            }
            _ => {
                let round_trip = self.links.quorum_round_trip(None).unwrap_or_default();
                timeout(READ_INDEX_TIMEOUT + 3 * round_trip, self.server.read_index()).await.ok()?
            }
        }
    }

    /// Changes the voters by joint consensus. New seeds first catch up as learners. A repeated call resumes where the
    /// last attempt stopped, even in a joint configuration.
    pub async fn change_voters(&self, voters: BTreeSet<SeedId>) -> Result<(), String> {
        let membership = self.metrics().membership_config.membership().clone();
        let voters: BTreeSet<u64> = voters.iter().map(|id| id.0).collect();
        let current_voters: BTreeSet<u64> = membership.voter_ids().collect();
        for new in voters.difference(&current_voters) {
            if membership.get_node(new).is_none() {
                self.raft.add_learner(*new, (), false).await.map_err(describe_change_error)?;
            }
            self.wait_for_catch_up(*new).await?;
        }
        self.raft.change_membership(voters, false).await.map(drop).map_err(describe_change_error)
    }

    /// Returns the learners that `is_seed` rejects, if this seed leads and no change of voters is in progress. A seed
    /// that was added and then removed before it became a voter stays behind as a learner.
    pub fn stale_learners(&self, is_seed: impl Fn(SeedId) -> bool) -> BTreeSet<SeedId> {
        if !self.leadership.leads() {
            return BTreeSet::new();
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        if membership.get_joint_config().len() > 1 {
            return BTreeSet::new();
        }
        membership.non_write_voter_ids().map(SeedId).filter(|learner| !is_seed(*learner)).collect()
    }

    /// Removes `learners` from Raft's membership, which stops replication to them.
    pub async fn remove_learners(&self, learners: BTreeSet<SeedId>) -> Result<(), String> {
        let change = ChangeMembers::RemoveNodes(learners.iter().map(|learner| learner.0).collect());
        self.raft.change_membership(change, false).await.map(drop).map_err(describe_change_error)
    }

    /// Waits until a learner lags by at most `LAG_MAX` entries. While the log is short, openraft would promote a
    /// learner that has nothing. If that seed then failed, the cluster could lose its quorum.
    async fn wait_for_catch_up(&self, seed: u64) -> Result<(), String> {
        let is_near = |metrics: &RaftMetrics<Types>| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&seed)?);
            matched.is_some_and(|id| id.index + LAG_MAX >= metrics.last_log_index.unwrap_or(0))
        };
        let caught_up =
            self.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(is_near, "a new seed catches up").await;
        caught_up.map(drop).map_err(|_| format!("seed {seed} did not catch up"))
    }

    fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if this seed does not lead or is the
    /// only voter.
    pub fn unacknowledged_for(&self) -> Option<Duration> {
        self.leadership.unacknowledged_for()
    }

    /// Whether this seed still leads in a term in which it began to transfer its leadership. The seed accepts no
    /// more entries in that term. If the target does not take over within a lease, the seed campaigns again.
    pub fn is_transferring(&self) -> bool {
        self.leadership.is_transferring()
    }

    /// Returns the entries that a follower has acknowledged. Only a leader knows them.
    pub fn acknowledged_by(&self, seed: SeedId) -> Option<Acknowledged> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = (*metrics.replication.as_ref()?.get(&seed.0)?)?;
        let committed = metrics.last_applied.map(|applied| applied.min(matched));
        Some(Acknowledged {
            term: metrics.current_term,
            last: position(Some(matched)),
            committed: position(committed),
        })
    }

    /// Triggers a snapshot.
    pub async fn snapshot(&self) {
        let _ = self.raft.trigger().snapshot().await;
    }

    /// Transfers leadership and shuts Raft down.
    pub async fn stop(&self) {
        // If the transfer is slow, this seed must not compete with the target for votes.
        self.raft.runtime_config().elect(false);
        self.leadership.transfer(LAG_MAX).await;
        let _ = self.raft.shutdown().await;
    }
}

/// Notifies the shell of each change of leader, and when Raft stops.
///
/// Another seed counts as leader only after it has sent a message, because a leader read from disk may be stale. This
/// seed counts as leader only after it has applied an entry of its own term. Only then does its registry contain every
/// committed entry.
async fn notify_leader_changes(
    me: SeedId,
    raft: Raft,
    mut latest_leader: watch::Receiver<Option<(u64, SeedId)>>,
    notices: mpsc::Sender<Notice>,
) {
    let mut metrics = raft.metrics();
    let mut notified = None;
    loop {
        let (leader, term, fatal) = {
            let now = metrics.borrow_watched();
            let fatal = now.running_state.as_ref().err().map(ToString::to_string);
            let is_caught_up = now.last_applied.is_some_and(|id| id.leader_id.term == now.current_term);
            let leads = now.current_leader == Some(me.0) && is_caught_up;
            match *latest_leader.borrow_and_update() {
                // The metrics show a new term only after it is persisted. If the disk hangs, they still name this seed
                // as leader.
                Some((term, leader)) if term >= now.current_term => (Some(leader), term, fatal),
                Some(_) | None => (leads.then_some(me), now.current_term, fatal),
            }
        };
        if let Some(fatal) = fatal {
            let _ = notices.send(Notice::Fatal(fatal)).await;
            return;
        }
        if notified != Some((leader, term)) {
            notified = Some((leader, term));
            if notices.send(Notice::Leader(leader, term)).await.is_err() {
                return;
            }
        }
        let changed = tokio::select! {
            changed = metrics.changed() => changed.is_ok(),
            Ok(()) = latest_leader.changed() => true,
        };
        if !changed {
            // The shell ignores this notice during a graceful shutdown.
            let _ = notices.send(Notice::Fatal("the Raft task exited unexpectedly".to_owned())).await;
            return;
        }
    }
}

/// Submits batches in arrival order, without waiting for the previous batch to commit. Entries that [`track_batch`]
/// retries may therefore follow newer ones.
async fn propose_loop(
    raft: Raft,
    links: Arc<Links>,
    mut proposed: mpsc::UnboundedReceiver<Vec<Entry>>,
    notices: mpsc::Sender<Notice>,
) {
    while let Some(mut entries) = proposed.recv().await {
        while let Ok(more) = proposed.try_recv() {
            entries.extend(more);
        }
        let written = write_batch(&raft, &links, &entries).await;
        tokio::spawn(track_batch(raft.clone(), Arc::clone(&links), entries, written, notices.clone()));
    }
}

/// Submits a batch, unless the quorum has fallen silent. openraft's lease is longer, and an entry in the log of a leader
/// without a quorum can take effect long after its request has failed.
async fn write_batch(raft: &Raft, links: &Links, entries: &[Entry]) -> BatchResults {
    let leads = raft.server_metrics().borrow_watched().current_leader == Some(links.me.0);
    if leads && !links.has_quorum(links.options.election.1) {
        let rejection = || ForwardToLeader::empty().with_reason(ForwardReason::LeaseExpired).into();
        return Ok(repeat_with(move || Ok(Err(rejection()))).boxed());
    }
    raft.client_write_many(entries.to_vec(), WriteOption::default()).await
}

/// Waits for the results of a batch. Retries together the entries that were rejected only because the leader lacks a
/// recent quorum acknowledgement. Notifies the shell of all other failures.
async fn track_batch(
    raft: Raft,
    links: Arc<Links>,
    mut entries: Vec<Entry>,
    mut written: BatchResults,
    notices: mpsc::Sender<Notice>,
) {
    let mut tries = 0;
    while let Ok(results) = written {
        // The stream ends after the first entry that gets no result, even if more entries follow.
        let mut results = results.fuse();
        let mut rejected = Vec::new();
        let mut lost = Vec::new();
        for entry in entries {
            match results.next().await {
                Some(Ok(Ok(_))) => {}
                Some(Ok(Err(error))) if is_retryable(&error) => rejected.push(entry),
                Some(_) | None => lost.push(entry),
            }
        }
        notify_failed(Notice::Lost, lost, &notices).await;
        entries = rejected;
        if entries.is_empty() || tries == PROPOSE_RETRIES_MAX {
            break;
        }
        tries += 1;
        sleep(PROPOSE_RETRY_DELAY).await;
        written = write_batch(&raft, &links, &entries).await;
    }
    notify_failed(Notice::Failed, entries, &notices).await;
}

/// Sends a notice for each entry after a short pause. The core proposes the entries again at once, so without the pause
/// it would spin before it could learn of the new leader.
async fn notify_failed(to_notice: fn(Entry) -> Notice, entries: Vec<Entry>, notices: &mpsc::Sender<Notice>) {
    if !entries.is_empty() {
        sleep(PROPOSE_RETRY_DELAY).await;
    }
    for entry in entries {
        let _ = notices.send(to_notice(entry)).await;
    }
}

fn is_retryable(error: &ClientWriteError<Types>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(to) if to.reason == ForwardReason::LeaseExpired)
}

/// Describes why Raft rejected a change of its membership.
fn describe_change_error(error: RaftError<Types, ClientWriteError<Types>>) -> String {
    match error {
        RaftError::APIError(error) if is_retryable(&error) => {
            "a majority of the voters has not answered the latest heartbeats in time".to_owned()
        }
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => "the leader is changing".to_owned(),
        RaftError::APIError(error) => error.to_string(),
        RaftError::Fatal(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests;
