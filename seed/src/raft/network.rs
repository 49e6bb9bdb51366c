//! openraft's RPCs, encoded as bytes and sent between seeds through a `Transport`.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::codec::{from_bytes, to_bytes};
use coterie_common::limits::SNAPSHOT_CHUNK_BYTES;
use coterie_common::message::SeedId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, ReadPolicy};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::patient::VOTE_TIME_MAX;
use super::{Raft, Snapshot, SnapshotMeta, Types, Vote};

/// The timeout for appending entries. openraft's own timeout is one heartbeat interval, which is shorter than an fsync
/// on a busy disk. Heartbeats keep openraft's timeout.
const APPEND_TIME_MAX: Duration = Duration::from_secs(2);

/// The timeout for one snapshot fragment. For the last fragment it includes installing the snapshot.
const SNAPSHOT_PIECE_TIME_MAX: Duration = Duration::from_secs(30);

/// The pause before an unreachable seed is tried again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// A request-reply transport to the other seeds.
pub trait Carrier: Send + Sync + 'static {
    /// Sends a request and returns a receiver for the reply. The receiver fails if the seed is unreachable.
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes>;
}

/// A Raft request between seeds.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Transfer(TransferLeaderRequest<Types>),
    Snapshot { vote: Vote, meta: SnapshotMeta, offset: u64, piece: Bytes, last: bool },
    ReadIndex,
}

/// The reply to a `Request`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
enum Reply {
    Append(AppendEntriesResponse<Types>),
    Vote(VoteResponse<Types>),
    Transfer(TransferLeaderResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
    MoreOfSnapshot,
    ReadIndex(Option<u64>),
    Failed(String),
}

/// The handler for Raft requests from other seeds.
#[derive(Clone)]
pub(super) struct Server {
    raft: Raft,
    /// Partly received snapshots, keyed by the sender's encoded vote.
    arriving: Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>,
    /// The latest term and leader from which this process has received entries, a heartbeat or a snapshot.
    led_in: watch::Sender<Option<(u64, SeedId)>>,
    /// Signals each time Raft accepts an append or a heartbeat from a leader.
    followed: watch::Sender<()>,
    /// The term whose leader is known to have crashed, or 0.
    gone_in: Arc<AtomicU64>,
}

impl Server {
    pub(super) fn new(raft: Raft) -> Self {
        let led_in = watch::Sender::new(None);
        let followed = watch::Sender::new(());
        Server { raft, arriving: Arc::default(), led_in, followed, gone_in: Arc::default() }
    }

    /// Records that the leader of `term` has crashed, so that a candidate can get this seed's vote at once.
    pub(super) fn pass_over(&self, term: u64) {
        self.gone_in.store(term, Ordering::Relaxed);
    }

    /// Subscribes to the latest term and leader from which this process has received a message.
    pub(super) fn led_in(&self) -> watch::Receiver<Option<(u64, SeedId)>> {
        self.led_in.subscribe()
    }

    /// Subscribes to a signal that fires each time Raft accepts an append or a heartbeat.
    pub(super) fn followed(&self) -> watch::Receiver<()> {
        self.followed.subscribe()
    }

    /// Records a message from the leader that `vote` names.
    fn note_leader(&self, vote: &Vote) {
        let term = vote.leader_id.term;
        // A crashed leader's last messages may be read after the crash is known. Only a later leader clears the flag.
        if term > self.gone_in.load(Ordering::Relaxed) {
            self.gone_in.store(0, Ordering::Relaxed);
        }
        self.led_in.send_if_modified(|latest| {
            let newer = latest.is_none_or(|(latest, _)| term > latest);
            if newer {
                *latest = Some((term, SeedId(vote.leader_id.voted_for)));
            }
            newer
        });
    }

    pub(super) async fn answer(&self, request: Bytes) -> Bytes {
        let reply = match from_bytes::<Request>(&request) {
            Ok(request) => self.handle(request).await.unwrap_or_else(Reply::Failed),
            Err(error) => Reply::Failed(error.to_string()),
        };
        Bytes::from(to_bytes(&reply))
    }

    async fn handle(&self, request: Request) -> Result<Reply, String> {
        let raft = &self.raft;
        match request {
            Request::Append(request) => {
                self.note_leader(&request.vote);
                let response = raft.append_entries(request).await.map_err(text)?;
                if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    self.followed.send_replace(());
                }
                Ok(Reply::Append(response))
            }
            Request::Vote(mut request) => {
                // openraft rejects votes for one election timeout after a leader's message, except in a leadership
                // transfer. Skip that wait if the leader has crashed. This is safe because no read relies on a leader
                // lease.
                let term = raft.metrics().borrow_watched().current_term;
                request.leadership_transfer |= term != 0 && self.gone_in.load(Ordering::Relaxed) == term;
                raft.vote(request).await.map(Reply::Vote).map_err(text)
            }
            Request::PreVote(request) => raft.pre_vote(request).await.map(Reply::Vote).map_err(text),
            Request::Transfer(request) => {
                raft.handle_transfer_leader(request).await.map(Reply::Transfer).map_err(text)
            }
            Request::Snapshot { vote, meta, offset, piece, last } => {
                self.note_leader(&vote);
                let Some(snapshot) = self.assemble(&vote, offset, &piece, last)? else {
                    return Ok(Reply::MoreOfSnapshot);
                };
                let snapshot = Snapshot { meta, snapshot };
                raft.install_full_snapshot(vote, snapshot).await.map(Reply::Snapshot).map_err(text)
            }
            Request::ReadIndex => {
                let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
                Ok(Reply::ReadIndex(linearizer.ok().map(|l| l.read_log_id().index())))
            }
        }
    }

    /// Appends a snapshot fragment. Returns the whole snapshot after the last one.
    fn assemble(
        &self,
        vote: &Vote,
        offset: u64,
        piece: &[u8],
        last: bool,
    ) -> Result<Option<Vec<u8>>, String> {
        let mut arriving = self.arriving.lock().unwrap_or_else(PoisonError::into_inner);
        let key = to_bytes(vote);
        if offset == 0 {
            // A new transfer has begun, so no earlier one will complete.
            arriving.clear();
        }
        let so_far = arriving.entry(key.clone()).or_default();
        if so_far.len() as u64 != offset {
            return Err(format!(
                "snapshot fragment starts at offset {offset}, but {} bytes have been received",
                so_far.len()
            ));
        }
        so_far.extend_from_slice(piece);
        Ok(if last { arriving.remove(&key) } else { None })
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// openraft's factory for a `Client` per seed.
pub(super) struct RaftNetwork {
    pub(super) me: SeedId,
    pub(super) carrier: Arc<dyn Carrier>,
}

/// An RPC client for one other seed.
pub struct Client {
    me: SeedId,
    to: SeedId,
    /// The minimum timeout for an append. openraft's own timeout applies if it is longer.
    append_time: Duration,
    carrier: Arc<dyn Carrier>,
}

impl RaftNetworkFactory<Types> for RaftNetwork {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &()) -> Client {
        let to = SeedId(target);
        let carrier = Arc::clone(&self.carrier);
        Client { me: self.me, to, append_time: APPEND_TIME_MAX, carrier }
    }

    /// A heartbeat times out when the next one is due. A follower that is busy writing answers late, and must keep
    /// receiving heartbeats meanwhile.
    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Client {
        Client { append_time: Duration::ZERO, ..self.new_client(target, node).await }
    }
}

/// Requests from the leader the index that a linearizable read must wait for.
pub(super) async fn ask_read_index(carrier: &dyn Carrier, leader: SeedId, patience: Duration) -> Option<u64> {
    let reply = carrier.call(leader, Bytes::from(to_bytes(&Request::ReadIndex)));
    match from_bytes(&timeout(patience, reply).await.ok()?.ok()?) {
        Ok(Reply::ReadIndex(index)) => index,
        Ok(_) | Err(_) => None,
    }
}

impl Client {
    async fn ask(
        &self,
        kind: RPCTypes,
        request: &Request,
        patience: Duration,
    ) -> Result<Reply, RPCError<Types>> {
        let reply = self.carrier.call(self.to, Bytes::from(to_bytes(request)));
        let reply = timeout(patience, reply).await.map_err(|_| {
            RPCError::Timeout(Timeout { action: kind, id: self.me.0, target: self.to.0, timeout: patience })
        })?;
        let reply = reply.map_err(|_| unreachable(format!("seed {} is not connected", self.to)))?;
        match from_bytes(&reply) {
            Ok(Reply::Failed(reason)) => Err(unreachable(reason)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(unreachable(error.to_string())),
        }
    }
}

fn unreachable(reason: String) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn unexpected() -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string("the reply does not match the request"))
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let patience = option.hard_ttl().max(self.append_time);
        match self.ask(RPCTypes::AppendEntries, &Request::Append(request), patience).await? {
            Reply::Append(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(RPCTypes::Vote, &Request::Vote(request), VOTE_TIME_MAX).await? {
            Reply::Vote(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(RPCTypes::Vote, &Request::PreVote(request), option.hard_ttl()).await? {
            Reply::Vote(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let meta = snapshot.meta;
        let data = Bytes::from(snapshot.snapshot);
        let mut cancel = std::pin::pin!(cancel);
        let mut offset = 0;
        loop {
            let end = (offset + SNAPSHOT_CHUNK_BYTES).min(data.len());
            let last = end == data.len();
            let piece = data.slice(offset..end);
            let request = Request::Snapshot { vote, meta: meta.clone(), offset: offset as u64, piece, last };
            let reply = tokio::select! {
                closed = &mut cancel => return Err(StreamingError::Closed(closed)),
                reply = self.ask(RPCTypes::InstallSnapshot, &request, SNAPSHOT_PIECE_TIME_MAX) => reply?,
            };
            match reply {
                Reply::Snapshot(reply) => return Ok(reply),
                Reply::MoreOfSnapshot if !last => offset = end,
                _ => return Err(unexpected().into()),
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.ask(RPCTypes::TransferLeader, &Request::Transfer(request), option.hard_ttl() * 2).await? {
            Reply::Transfer(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

#[cfg(test)]
mod tests;
