//! The handler for Raft requests from other seeds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::SeedId;
use coterie_common::{Extensions, Instant};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use openraft::{ReadPolicy, ServerState};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::sleep;

use super::divergence::{Divergence, contradicts, entry_digest, has_other_entry};
use super::encoding::encode_row;
use super::encoding::rpc::{AppendReply, Reply, Request};
use super::links::Links;
use super::silence::{Contact, Silence};
use super::store::{Store, position};
use super::{LogId, Notice, Raft, Snapshot, SnapshotMeta, Types, Vote};

/// The error with which a diverged seed answers until it has stopped.
const DIVERGED: &str = "the seed's log has diverged";

/// The receiving side of Raft's RPCs.
pub(super) struct Server {
    raft: Raft,
    links: Arc<Links>,
    store: Store,
    notices: mpsc::Sender<Notice>,
    /// Partly received snapshots, keyed by the sender's encoded vote.
    partial_snapshots: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The latest term and leader from which this process has received entries, a heartbeat or a snapshot.
    latest_leader: watch::Sender<Option<(u64, SeedId)>>,
    silence: Mutex<Silence>,
    /// The term whose leader is known to have crashed, or 0.
    crashed_term: AtomicU64,
    outranked: Notify,
    /// The leader with which a committed entry has yet to be compared, and that entry.
    uncompared: watch::Sender<Option<(Vote, LogId)>>,
    has_diverged: AtomicBool,
}

/// This seed's state as a voter.
struct Voter {
    vote: Vote,
    last: Option<LogId>,
    /// Whether its leader is silent, or is this seed and has given way.
    lacks_leader: bool,
}

impl Server {
    pub(super) fn new(raft: Raft, links: Arc<Links>, store: Store, notices: mpsc::Sender<Notice>) -> Self {
        Server {
            raft,
            links,
            store,
            notices,
            partial_snapshots: Mutex::default(),
            latest_leader: watch::Sender::new(None),
            silence: Mutex::default(),
            crashed_term: AtomicU64::default(),
            outranked: Notify::new(),
            uncompared: watch::Sender::new(None),
            has_diverged: AtomicBool::default(),
        }
    }

    // ---- the leader ----

    fn silence(&self) -> MutexGuard<'_, Silence> {
        self.silence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the leader of `term` has crashed, so that a candidate can get this seed's vote at once.
    pub(super) fn ignore_leader(&self, term: u64) {
        self.crashed_term.store(term, Ordering::Relaxed);
    }

    /// Subscribes to the latest term and leader from which this process has received a message.
    pub(super) fn latest_leader(&self) -> watch::Receiver<Option<(u64, SeedId)>> {
        self.latest_leader.subscribe()
    }

    /// Returns the leader of the highest term that this process knows, which may be this seed.
    pub(super) fn last_leader(&self) -> Option<SeedId> {
        self.silence().latest.map(|contact| contact.leader)
    }

    /// Records that this seed has won `term`.
    pub(super) fn record_leader_is_me(&self, term: u64) {
        let contact = Contact { term, leader: self.links.me, at: self.links.clock.now() };
        self.silence().record(&self.links.options, contact);
    }

    /// Records that a part of a long request from `seed` has arrived.
    pub(super) fn record_progress(&self, seed: SeedId) {
        self.silence().record_progress(self.links.clock.now(), seed);
    }

    /// Returns the time from which the leader is silent, or `None` if no leader has followed this seed's `vote`.
    pub(super) fn leader_silent_at(&self, vote: &Vote) -> Option<Instant> {
        let silence = self.silence();
        let contact = silence.latest.filter(|contact| contact.term >= vote.leader_id.term);
        let leader = contact
            .map(|contact| contact.leader)
            .or(vote.committed.then_some(SeedId(vote.leader_id.voted_for)))?;
        Some(silence.begins_at(&self.links.options, self.links.round_trip(leader)))
    }

    /// Whether this seed, whose vote is `vote`, has no leader or a silent one.
    pub(super) fn is_leader_silent(&self, vote: &Vote) -> bool {
        self.leader_silent_at(vote).is_none_or(|at| at <= self.links.clock.now())
    }

    /// Records a message from the leader that `vote` names, whose log has the entries `ids`. Fails if one of them
    /// contradicts this seed's committed log.
    async fn accept_leader(&self, vote: Vote, mut ids: impl Iterator<Item = LogId>) -> Result<(), String> {
        let (term, leader) = (vote.leader_id.term, SeedId(vote.leader_id.voted_for));
        let committed = self.store.required_of_leader(term);
        if let Some(committed) = committed.filter(|committed| ids.any(|id| contradicts(*committed, id))) {
            self.report_divergence(vote, committed).await;
            return Err(DIVERGED.to_owned());
        }
        let is_new_contact =
            self.silence().record(&self.links.options, Contact { term, leader, at: self.links.clock.now() });
        if let Some(committed) = committed.filter(|_| is_new_contact) {
            // Keep an older entry, because the later ones may come from this leader.
            self.uncompared.send_modify(|it| *it = Some((vote, it.map_or(committed, |(_, older)| older))));
        }
        // A crashed leader's last messages may be read after the crash is known. Only a later leader clears the flag.
        if term > self.crashed_term.load(Ordering::Relaxed) {
            self.crashed_term.store(0, Ordering::Relaxed);
        }
        self.latest_leader.send_if_modified(|latest| {
            let newer = latest.is_none_or(|(latest, _)| term > latest);
            if newer {
                *latest = Some((term, leader));
            }
            newer
        });
        Ok(())
    }

    /// Compares a committed entry with each new leader, and with a leader that was silent. Runs until Raft stops.
    pub(super) async fn compare_with_leaders(self: Arc<Self>) {
        let mut uncompared = self.uncompared.subscribe();
        let mut metrics = self.raft.server_metrics();
        loop {
            let next = *uncompared.borrow_and_update();
            let compared = async {
                let (leader, committed) = next?;
                if has_other_entry(&self.links, &self.store, leader, committed).await? {
                    self.report_divergence(leader, committed).await;
                }
                Some(())
            };
            tokio::select! {
                biased;
                () = async { drop(uncompared.wait_for(|now| *now != next).await) } => {}
                Some(()) = compared => { self.uncompared.send_replace(None); }
                () = async { while metrics.changed().await.is_ok() {} } => return,
            }
        }
    }

    async fn report_divergence(&self, leader: Vote, committed: LogId) {
        self.has_diverged.store(true, Ordering::Relaxed);
        let (term, leader) = (leader.leader_id.term, SeedId(leader.leader_id.voted_for));
        let divergence = Divergence { leader, term, committed: position(Some(committed)) };
        let _ = self.notices.send(Notice::Diverged(divergence)).await;
    }

    // ---- requests ----

    pub(super) async fn handle_request(&self, request: Bytes) -> Bytes {
        let reply = match from_bytes::<Request>(&request) {
            Ok(_) if self.has_diverged.load(Ordering::Relaxed) => Reply::Failed(DIVERGED.to_owned()),
            Ok(request) => self.dispatch(request).await.unwrap_or_else(Reply::Failed),
            Err(error) => Reply::Failed(error.to_string()),
        };
        Bytes::from(to_bytes(&reply))
    }

    /// Handles a request. Appends and fragments must keep their order, so nothing may wait before they are passed on.
    async fn dispatch(&self, request: Request) -> Result<Reply, String> {
        let raft = &self.raft;
        match request {
            Request::Append(request) => {
                let request = AppendEntriesRequest::from(request);
                let entries: Vec<LogId> = request.entries.iter().map(|entry| entry.log_id).collect();
                let ids = entries.into_iter().chain(request.prev_log_id).chain(request.leader_commit);
                self.accept_leader(request.vote, ids).await?;
                let last = request.last_log_id();
                let result = raft.append_entries(request).await.map_err(text)?;
                Ok(Reply::Append(AppendReply::new(&result, last)))
            }
            Request::Vote(candidacy) => {
                let replaced = self.replaceable_leader(candidacy.is_transfer).await?;
                Ok(Reply::Vote(raft.vote(candidacy.into_request(replaced)).await.map_err(text)?.into()))
            }
            Request::PreVote(candidacy) => {
                Ok(Reply::Vote(self.pre_vote(&candidacy.into_request(None)).await?.into()))
            }
            Request::Transfer(request) => {
                let response = raft.handle_transfer_leader(request.into()).await.map_err(text)?;
                Ok(Reply::Transfer(response.map_err(Into::into)))
            }
            Request::Snapshot { vote, meta, offset, fragment, last } => {
                let (vote, meta) = (Vote::from(vote), SnapshotMeta::from(meta));
                self.accept_leader(vote, meta.last_log_id.into_iter()).await?;
                let Some(snapshot) = self.assemble(&vote, offset, &fragment, last)? else {
                    return Ok(Reply::MoreOfSnapshot);
                };
                let response =
                    raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await.map_err(text)?;
                Ok(Reply::Snapshot(response.vote.into()))
            }
            Request::ReadIndex => Ok(Reply::ReadIndex(self.read_index().await)),
            Request::Ping(_) => Ok(self.links.pong()),
            Request::EntryDigest { term, index, .. } => {
                // Only a leader has every committed entry. After a restart, it may lack those that it had not written.
                let own = Vote::new_committed(term, self.links.me.0);
                let leads =
                    raft.with_raft_state(move |state| *state.vote_ref() == own).await.map_err(text)?;
                if !leads {
                    return Err(format!("the seed does not lead in term {term}"));
                }
                let digest = entry_digest(&self.store, index);
                Ok(Reply::EntryDigest { digest, extensions: Extensions::default() })
            }
        }
    }

    /// Returns the index that a linearizable read must wait for, if this seed leads and a quorum confirms that.
    pub(super) async fn read_index(&self) -> Option<u64> {
        let silence = self.links.options.election.1;
        // openraft would wait for its whole lease.
        let lost_quorum = async {
            sleep(silence).await;
            while self.links.has_quorum(silence) {
                sleep(self.links.options.heartbeat).await;
            }
        };
        tokio::select! {
            biased;
            read = self.raft.get_read_linearizer(ReadPolicy::ReadIndex) => Some(read.ok()?.read_log_id().index()),
            () = lost_quorum => None,
        }
    }

    // ---- votes ----

    async fn voter(&self) -> Result<Voter, String> {
        // The metrics show a vote only after it is persisted.
        let state =
            self.raft.with_raft_state(|it| (*it.vote_ref(), it.log_ids.last().copied(), it.server_state));
        let (vote, last, role) = state.await.map_err(text)?;
        let lacks_leader = if role == ServerState::Leader {
            self.links.has_ended(vote.leader_id.term) || !self.links.has_quorum(self.links.options.lease())
        } else {
            self.is_leader_silent(&vote)
        };
        Ok(Voter { vote, last, lacks_leader })
    }

    /// Answers whether this seed would grant the vote. openraft's own answer would wait for the end of its lease.
    async fn pre_vote(&self, request: &VoteRequest<Types>) -> Result<VoteResponse<Types>, String> {
        let Voter { vote, last, lacks_leader } = self.voter().await?;
        // A leader that campaigns has given up its term.
        let is_own_leader = request.vote.leader_id.voted_for == vote.leader_id.voted_for;
        let is_granted =
            (lacks_leader || is_own_leader) && request.last_log_id >= last && request.vote >= vote;
        let rank = (request.last_log_id, Reverse(request.vote.leader_id.voted_for));
        if is_granted && rank > (last, Reverse(self.links.me.0)) {
            self.outranked.notify_waiters();
        }
        Ok(VoteResponse::new(vote, last, is_granted))
    }

    /// Waits until this seed grants a pre-vote to a candidate with a longer log, or else a lower ID. Between distant
    /// seeds, random timeouts alone would split most votes.
    pub(super) async fn outranked(&self) {
        self.outranked.notified().await;
    }

    /// Returns the vote of this seed's leader if a candidate may replace that leader at once.
    ///
    /// openraft rejects votes for one lease after a leader's message, unless the request names that leader. This seed
    /// skips the wait in a transfer, and after the leader's crash or silence. That is safe because no read relies on the
    /// lease. A delayed transfer cannot depose a later leader, because its term is not above that leader's.
    async fn replaceable_leader(&self, is_transfer: bool) -> Result<Option<Vote>, String> {
        let Voter { vote, lacks_leader, .. } = self.voter().await?;
        let term = vote.leader_id.term;
        let has_crashed = term != 0 && self.crashed_term.load(Ordering::Relaxed) == term;
        Ok((is_transfer || has_crashed || lacks_leader).then_some(vote))
    }

    // ---- snapshots ----

    /// Appends a snapshot fragment. Returns the whole snapshot after the last one.
    fn assemble(
        &self,
        vote: &Vote,
        offset: u64,
        fragment: &[u8],
        last: bool,
    ) -> Result<Option<Vec<u8>>, String> {
        let mut partial_snapshots = self.partial_snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        let key = encode_row(vote);
        if offset == 0 {
            // A new transfer has begun, so no earlier one will complete.
            partial_snapshots.clear();
        }
        let received = partial_snapshots.entry(key.clone()).or_default();
        if received.len() as u64 != offset {
            return Err(format!(
                "snapshot fragment starts at offset {offset}, but {} bytes have been received",
                received.len()
            ));
        }
        received.extend_from_slice(fragment);
        Ok(if last { partial_snapshots.remove(&key) } else { None })
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
