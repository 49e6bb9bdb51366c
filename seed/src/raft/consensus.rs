//! What the shell sees of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::message::{LogPosition, SeedId};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, InitializeError, RaftError};
use openraft::raft::WriteResult;
use openraft::{ChangeMembers, Instant, RaftMetrics, ReadPolicy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::machine::{Machine, StateRequest};
use super::network::{Carrier, RaftNetwork, Server, ask_read_index};
use super::options::Options;
use super::runtime::scope;
use super::store::Store;
use super::{LogId, Raft, Types, pulse, ticks};
use crate::core::Entry;
use crate::core::directories::Acknowledged;

/// A leader takes no entries just after its election, nor while its heartbeats are answered late. Its own entries are
/// tried again after this time.
const NEW_LEADER_WAIT: Duration = Duration::from_millis(5);

/// How often, before the entry counts as failed.
const NEW_LEADER_TRIES: u32 = 60;

/// How long a linearizable read may take to find its index.
const READ_INDEX_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a new seed may take to catch up before it is given a vote.
const LEARN_TIME_MAX: Duration = Duration::from_secs(4);

/// How long the hand-over of leadership may take at an orderly stop: a failover takes half a second.
const HAND_OVER_TIME_MAX: Duration = Duration::from_millis(500);

/// Entries by which a seed may be behind and still be given a vote, or be handed the leadership: as many as it can take
/// in well within [`HAND_OVER_TIME_MAX`], for it stands for election only once it has them. A guess.
const LAG_MAX: u64 = 64;

/// What becomes of a batch of entries, one after the other.
type Written = Result<BoxStream<'static, Result<WriteResult<Types>, Fatal<Types>>>, Fatal<Types>>;

/// What the log tells the shell.
#[derive(Debug)]
pub enum Notice {
    /// The leader it knows of, and the term.
    Leader(Option<SeedId>, u64),
    /// This entry was not taken, and will not be in the log.
    Failed(Entry),
    /// This entry was not taken, or it was, and is the next leader's: it may be in the log.
    Lost(Entry),
    /// A question whether the core still takes notices. It leads.
    Pulse(oneshot::Sender<()>),
    /// The log has stopped for good: a disk, mostly.
    Fatal(String),
}

/// The running log.
#[derive(Clone)]
pub struct Consensus {
    me: SeedId,
    raft: Raft,
    server: Server,
    carrier: Arc<dyn Carrier>,
    proposals: mpsc::UnboundedSender<Vec<Entry>>,
    /// The last term in which this seed began to transfer its leadership, or 0.
    transferred_in: Arc<AtomicU64>,
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consensus").field("me", &self.me).finish_non_exhaustive()
    }
}

impl Consensus {
    /// Starts the log of seed `me`. `form` begins a new cluster of these seeds; a log that has begun ignores it.
    pub async fn start(
        (me, options): (SeedId, &Options),
        store: Store,
        owner: mpsc::Sender<StateRequest>,
        carrier: Arc<dyn Carrier>,
        form: Option<Vec<SeedId>>,
        notices: mpsc::Sender<Notice>,
    ) -> io::Result<Self> {
        let machine = Machine::new(owner, store.clone())?;
        let network = RaftNetwork { me, carrier: Arc::clone(&carrier) };
        let raft = Raft::new(me.0, options.config()?, network, store.clone(), machine);
        let raft = scope(raft).await.map_err(io::Error::other)?;
        if let Some(seeds) = form {
            let seeds: BTreeMap<u64, ()> = seeds.into_iter().map(|seed| (seed.0, ())).collect();
            match raft.initialize(seeds).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        // Bounded by what the core has under way: its ballots.
        let (proposals, proposed) = mpsc::unbounded_channel();
        let server = Server::new(raft.clone());
        tokio::spawn(tell_of_leaders(me, raft.clone(), server.led_in(), notices.clone()));
        tokio::spawn(propose_loop(raft.clone(), proposed, notices.clone()));
        tokio::spawn(ticks::keep(raft.clone(), options.clone(), server.followed()));
        let consensus = Consensus { me, server, raft, carrier, proposals, transferred_in: Arc::default() };
        tokio::spawn(pulse::watch(consensus.clone(), store, options.heartbeat, notices));
        Ok(consensus)
    }

    /// Appends entries, in this order; but newer ones may overtake those that a leader does not take yet. Those that
    /// are not taken at all come back as notices; the others, as commits.
    pub fn propose(&self, entries: Vec<Entry>) {
        let _ = self.proposals.send(entries);
    }

    /// The leader of that term is gone: another may be elected at once.
    pub fn pass_over(&self, term: u64) {
        self.server.pass_over(term);
    }

    /// Stands for election now, if that term is still the latest: the leader of a newer one is not to be unseated.
    pub async fn stand(&self, term: u64) {
        if self.metrics().current_term == term {
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Answers what another seed's log asks.
    pub async fn answer(&self, request: Bytes) -> Bytes {
        self.server.answer(request).await
    }

    /// The index that a linearizable read must wait for, asked of `leader`.
    pub async fn read_index(&self, leader: Option<SeedId>) -> Option<u64> {
        match leader {
            Some(leader) if leader != self.me => {
                ask_read_index(self.carrier.as_ref(), leader, READ_INDEX_TIME_MAX).await
            }
            _ => {
                let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
                let linearizer = timeout(READ_INDEX_TIME_MAX, linearizer).await.ok()?.ok()?;
                Some(linearizer.read_log_id().index())
            }
        }
    }

    /// Changes the voters to these, by joint consensus: those that are new catch up first, without a vote. Asked again,
    /// it goes on from wherever the last attempt came to, a joint configuration included.
    pub async fn change_voters(&self, voters: BTreeSet<SeedId>) -> Result<(), String> {
        let text = |error: RaftError<Types, ClientWriteError<Types>>| error.to_string();
        let membership = self.metrics().membership_config.membership().clone();
        let voters: BTreeSet<u64> = voters.iter().map(|id| id.0).collect();
        let have_votes: BTreeSet<u64> = membership.voter_ids().collect();
        for new in voters.difference(&have_votes) {
            if membership.get_node(new).is_none() {
                self.raft.add_learner(*new, (), false).await.map_err(text)?;
            }
            self.catches_up(*new).await?;
        }
        self.raft.change_membership(voters, false).await.map(drop).map_err(text)
    }

    /// The learners that `is_seed` rejects, if this seed leads and no change of voters is in progress. A seed that was
    /// added and then removed before it got a vote stays behind as a learner.
    pub fn stale_learners(&self, is_seed: impl Fn(SeedId) -> bool) -> BTreeSet<SeedId> {
        if !self.leads() {
            return BTreeSet::new();
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        if membership.get_joint_config().len() > 1 {
            return BTreeSet::new();
        }
        membership.learner_ids().map(SeedId).filter(|learner| !is_seed(*learner)).collect()
    }

    /// Stops replicating to these learners.
    pub async fn remove_learners(&self, learners: BTreeSet<SeedId>) -> Result<(), String> {
        let change = ChangeMembers::RemoveNodes(learners.iter().map(|learner| learner.0).collect());
        self.raft.change_membership(change, false).await.map(drop).map_err(|error| error.to_string())
    }

    /// Waits until a new seed has about all of the log. While the log is short, openraft would give
    /// a vote to a seed that has nothing. If that seed then goes away, every change may need its vote.
    async fn catches_up(&self, seed: u64) -> Result<(), String> {
        let is_near = |metrics: &RaftMetrics<Types>| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&seed)?);
            matched.is_some_and(|id| id.index + LAG_MAX >= metrics.last_log_index.unwrap_or(0))
        };
        let caught_up = self.raft.wait(Some(LEARN_TIME_MAX)).metrics(is_near, "a new seed catches up").await;
        caught_up.map(drop).map_err(|_| format!("seed {seed} did not catch up"))
    }

    fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// For how long no majority has acknowledged that this seed leads. Nothing, if it does not, or has the only vote.
    pub fn unacknowledged_for(&self) -> Option<Duration> {
        if !self.leads() {
            return None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acknowledged = metrics.last_quorum_acked?;
        let mut voters = metrics.membership_config.membership().voter_ids();
        voters.any(|id| id != self.me.0).then(|| acknowledged.elapsed())
    }

    /// Whether this seed still leads in a term in which it began to transfer its leadership. openraft never cancels a
    /// transfer, so the seed accepts no entries until another seed is elected.
    pub fn is_transferring(&self) -> bool {
        self.leads()
            && self.transferred_in.load(Ordering::Relaxed)
                == self.raft.metrics().borrow_watched().current_term
    }

    /// What a follower has acknowledged, as far as this seed knows because it leads.
    pub fn acknowledged_by(&self, seed: SeedId) -> Option<Acknowledged> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = (*metrics.replication.as_ref()?.get(&seed.0)?)?;
        let committed = metrics.last_applied.map(|applied| applied.min(matched));
        let position = |id: LogId| LogPosition { term: id.leader_id.term, index: id.index };
        Some(Acknowledged {
            term: metrics.current_term,
            last: position(matched),
            committed: committed.map(position).unwrap_or_default(),
        })
    }

    /// Takes a snapshot now.
    pub async fn snapshot(&self) {
        let _ = self.raft.trigger().snapshot().await;
    }

    /// Whether this seed leads, and has heard of no later leader.
    pub(super) fn leads(&self) -> bool {
        let metrics = self.raft.metrics();
        let heard = *self.server.led_in().borrow();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.me.0) && heard.is_none_or(|(term, _)| term < metrics.current_term)
    }

    /// Waits until this seed leads, or leads no more; false, if the log has ended.
    pub(super) async fn until(&self, leads: bool) -> bool {
        let mut metrics = self.raft.server_metrics();
        while (metrics.borrow_watched().current_leader == Some(self.me.0)) != leads {
            if metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    /// Hands leadership to the voter that has the most of the log, if this seed leads. Returns when another does, or
    /// when that takes too long.
    pub(super) async fn hand_over(&self, lag_max: u64) {
        let Some(transfer_target) = self.transfer_target(lag_max) else { return };
        self.transferred_in.store(self.metrics().current_term, Ordering::Relaxed);
        let moved = async {
            let _ = self.raft.trigger().transfer_leader(transfer_target).await;
            self.until(false).await
        };
        let _ = timeout(HAND_OVER_TIME_MAX, moved).await;
    }

    /// Hands leadership over, and stops the log.
    pub async fn stop(&self) {
        self.hand_over(LAG_MAX).await;
        let _ = self.raft.shutdown().await;
    }

    /// The voter that has the most of the log, which is mostly one that is alive: handing over to a dead one would
    /// leave the cluster without a leader for longer than a plain failover. A learner cannot be elected, and a seed that
    /// is losing its vote would have to step down again.
    fn transfer_target(&self, lag_max: u64) -> Option<u64> {
        if !self.leads() {
            return None;
        }
        let metrics = self.metrics();
        let replication = metrics.replication?;
        let voters = metrics.membership_config.membership().get_joint_config().last()?;
        let others = replication.into_iter().filter(|(id, _)| *id != self.me.0 && voters.contains(id));
        let (transfer_target, matched) = others.max_by_key(|(_, matched)| matched.map(|id| id.index))?;
        let lag = metrics.last_log_index.unwrap_or(0).saturating_sub(matched.map_or(0, |id| id.index));
        (lag <= lag_max).then_some(transfer_target)
    }
}

/// Tells of leaders, and of the end. A leader that this seed knows from its disk alone is none: it counts once it has
/// spoken. This seed itself counts once it has applied an entry of its own term: by then its registry is as new as
/// everything that was ever committed, and what it is asked can be judged by it.
async fn tell_of_leaders(
    me: SeedId,
    raft: Raft,
    mut led_in: watch::Receiver<Option<(u64, SeedId)>>,
    notices: mpsc::Sender<Notice>,
) {
    let mut metrics = raft.metrics();
    let mut told = None;
    loop {
        let (leader, term, fatal) = {
            let now = metrics.borrow_watched();
            let fatal = now.running_state.as_ref().err().map(ToString::to_string);
            let is_caught_up = now.last_applied.is_some_and(|id| id.leader_id.term == now.current_term);
            let leads = now.current_leader == Some(me.0) && is_caught_up;
            match *led_in.borrow_and_update() {
                // The metrics tell of a term when it is written down. Where the disk hangs they stay at "I lead".
                Some((term, leader)) if term >= now.current_term => (Some(leader), term, fatal),
                Some(_) | None => (leads.then_some(me), now.current_term, fatal),
            }
        };
        if let Some(fatal) = fatal {
            let _ = notices.send(Notice::Fatal(fatal)).await;
            return;
        }
        if told != Some((leader, term)) {
            told = Some((leader, term));
            if notices.send(Notice::Leader(leader, term)).await.is_err() {
                return;
            }
        }
        let changed = tokio::select! {
            changed = metrics.changed() => changed.is_ok(),
            Ok(()) = led_in.changed() => true,
        };
        if !changed {
            // In an orderly stop nobody minds.
            let _ = notices.send(Notice::Fatal("the Raft task exited unexpectedly".to_owned())).await;
            return;
        }
    }
}

/// Appends what comes, in the order in which it comes, without waiting for one batch to be committed before the
/// next is appended. So what [`follow`] has to write again may come after newer entries.
async fn propose_loop(
    raft: Raft,
    mut proposed: mpsc::UnboundedReceiver<Vec<Entry>>,
    notices: mpsc::Sender<Notice>,
) {
    while let Some(mut entries) = proposed.recv().await {
        while let Ok(more) = proposed.try_recv() {
            entries.extend(more);
        }
        let written = raft.client_write_many(entries.clone()).await;
        tokio::spawn(follow(raft.clone(), entries, written, notices.clone()));
    }
}

/// Waits for what becomes of a batch. What is refused only because the leader is new is written again, all of it
/// together; whoever proposed the others is told that they failed.
async fn follow(raft: Raft, mut entries: Vec<Entry>, mut written: Written, notices: mpsc::Sender<Notice>) {
    let mut tries = 0;
    while let Ok(results) = written {
        // They end after the first entry that gets no answer, however many follow.
        let mut results = results.fuse();
        let mut refused = Vec::new();
        let mut lost = Vec::new();
        for entry in entries {
            match results.next().await {
                Some(Ok(Ok(_))) => {}
                Some(Ok(Err(error))) if is_too_new(&error) => refused.push(entry),
                Some(_) | None => lost.push(entry),
            }
        }
        tell(Notice::Lost, lost, &notices).await;
        entries = refused;
        if entries.is_empty() || tries == NEW_LEADER_TRIES {
            break;
        }
        tries += 1;
        sleep(NEW_LEADER_WAIT).await;
        written = raft.client_write_many(entries.clone()).await;
    }
    tell(Notice::Failed, entries, &notices).await;
}

/// Not at once: who hears it proposes again, and would hear it again before anything else can happen, such as that it
/// hears who leads.
async fn tell(how: fn(Entry) -> Notice, entries: Vec<Entry>, notices: &mpsc::Sender<Notice>) {
    if !entries.is_empty() {
        sleep(NEW_LEADER_WAIT).await;
    }
    for entry in entries {
        let _ = notices.send(how(entry)).await;
    }
}

fn is_too_new(error: &ClientWriteError<Types>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(to) if to.reason == ForwardReason::LeaseExpired)
}

#[cfg(test)]
mod tests;
