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
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, ReadPolicy};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::encoding::encode_row;
use super::encoding::rpc::{AppendReply, Candidacy, Reply, Request};
use super::{Raft, Snapshot, Types, Vote};

/// The timeout for appending entries. openraft's own timeout is one heartbeat interval, which is shorter than an fsync
/// on a busy disk. Heartbeats keep openraft's timeout.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a vote request. A voter persists its vote before it answers, which on a slow disk takes longer than
/// the election timeout that openraft suggests. Waiting blocks nothing: any seed may start another election meanwhile.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for one snapshot fragment. For the last fragment it includes installing the snapshot.
const SNAPSHOT_FRAGMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before an unreachable seed is tried again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// A request-reply transport to the other seeds.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns a receiver for the reply. The receiver fails if the seed is unreachable.
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes>;
}

/// The handler for Raft requests from other seeds.
#[derive(Clone)]
pub(super) struct Server {
    raft: Raft,
    /// Partly received snapshots, keyed by the sender's encoded vote.
    partial_snapshots: Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>,
    /// The latest term and leader from which this process has received entries, a heartbeat or a snapshot.
    latest_leader: watch::Sender<Option<(u64, SeedId)>>,
    /// The term whose leader is known to have crashed, or 0.
    crashed_term: Arc<AtomicU64>,
}

impl Server {
    pub(super) fn new(raft: Raft) -> Self {
        Server {
            raft,
            partial_snapshots: Arc::default(),
            latest_leader: watch::Sender::new(None),
            crashed_term: Arc::default(),
        }
    }

    /// Records that the leader of `term` has crashed, so that a candidate can get this seed's vote at once.
    pub(super) fn ignore_leader(&self, term: u64) {
        self.crashed_term.store(term, Ordering::Relaxed);
    }

    /// Subscribes to the latest term and leader from which this process has received a message.
    pub(super) fn latest_leader(&self) -> watch::Receiver<Option<(u64, SeedId)>> {
        self.latest_leader.subscribe()
    }

    /// Records a message from the leader that `vote` names.
    fn record_leader(&self, vote: &Vote) {
        let term = vote.leader_id.term;
        // A crashed leader's last messages may be read after the crash is known. Only a later leader clears the flag.
        if term > self.crashed_term.load(Ordering::Relaxed) {
            self.crashed_term.store(0, Ordering::Relaxed);
        }
        self.latest_leader.send_if_modified(|latest| {
            let newer = latest.is_none_or(|(latest, _)| term > latest);
            if newer {
                *latest = Some((term, SeedId(vote.leader_id.voted_for)));
            }
            newer
        });
    }

    pub(super) async fn handle_request(&self, request: Bytes) -> Bytes {
        let reply = match from_bytes::<Request>(&request) {
            Ok(request) => self.dispatch(request).await.unwrap_or_else(Reply::Failed),
            Err(error) => Reply::Failed(error.to_string()),
        };
        Bytes::from(to_bytes(&reply))
    }

    async fn dispatch(&self, request: Request) -> Result<Reply, String> {
        let raft = &self.raft;
        match request {
            Request::Append(request) => {
                let request = AppendEntriesRequest::from(request);
                self.record_leader(&request.vote);
                let last = request.last_log_id();
                let result = raft.append_entries(request).await.map_err(text)?;
                Ok(Reply::Append(AppendReply::new(&result, last)))
            }
            Request::Vote(candidacy) => {
                let replaced = self.replaceable_leader(&candidacy).await?;
                Ok(Reply::Vote(raft.vote(candidacy.into_request(replaced)).await.map_err(text)?.into()))
            }
            Request::PreVote(candidacy) => {
                Ok(Reply::Vote(raft.pre_vote(candidacy.into_request(None)).await.map_err(text)?.into()))
            }
            Request::Transfer(request) => {
                let response = raft.handle_transfer_leader(request.into()).await.map_err(text)?;
                Ok(Reply::Transfer(response.map_err(Into::into)))
            }
            Request::Snapshot { vote, meta, offset, fragment, last } => {
                let vote = Vote::from(vote);
                self.record_leader(&vote);
                let Some(snapshot) = self.assemble(&vote, offset, &fragment, last)? else {
                    return Ok(Reply::MoreOfSnapshot);
                };
                let snapshot = Snapshot { meta: meta.into(), snapshot };
                let response = raft.install_full_snapshot(vote, snapshot).await.map_err(text)?;
                Ok(Reply::Snapshot(response.vote.into()))
            }
            Request::ReadIndex => {
                let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
                Ok(Reply::ReadIndex(linearizer.ok().map(|l| l.read_log_id().index())))
            }
        }
    }

    /// Returns the vote of this seed's leader if `candidacy` may replace that leader at once.
    ///
    /// openraft rejects votes for one election timeout after a leader's message, unless the request names that leader.
    /// This seed skips the wait in a transfer and after the leader's crash, which is safe because no read relies on a
    /// leader lease. A delayed transfer cannot depose a later leader, because its term is not above that leader's.
    async fn replaceable_leader(&self, candidacy: &Candidacy) -> Result<Option<Vote>, String> {
        // The metrics show a vote only after it is persisted.
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(text)?;
        let term = vote.leader_id.term;
        let has_crashed = term != 0 && self.crashed_term.load(Ordering::Relaxed) == term;
        Ok((candidacy.is_transfer || has_crashed).then_some(vote))
    }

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

/// openraft's factory for a `Client` per seed.
pub(super) struct RaftNetwork {
    pub(super) me: SeedId,
    pub(super) transport: Arc<dyn Transport>,
}

/// An RPC client for one other seed. openraft waits for every RPC to end, so each has a timeout here.
pub struct Client {
    me: SeedId,
    to: SeedId,
    /// The minimum timeout for an append. openraft's own timeout applies if it is longer.
    append_timeout: Duration,
    transport: Arc<dyn Transport>,
}

impl RaftNetworkFactory<Types> for RaftNetwork {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &()) -> Client {
        let to = SeedId(target);
        let transport = Arc::clone(&self.transport);
        Client { me: self.me, to, append_timeout: APPEND_TIMEOUT, transport }
    }

    /// Creates a client whose heartbeats time out when the next one is due. A follower that is busy writing answers
    /// late, and must keep receiving heartbeats meanwhile.
    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Client {
        Client { append_timeout: Duration::ZERO, ..self.new_client(target, node).await }
    }
}

/// Requests from the leader the index that a linearizable read must wait for.
pub(super) async fn request_read_index(
    transport: &dyn Transport,
    leader: SeedId,
    time_limit: Duration,
) -> Option<u64> {
    let reply = transport.call(leader, Bytes::from(to_bytes(&Request::ReadIndex)));
    match from_bytes(&timeout(time_limit, reply).await.ok()?.ok()?) {
        Ok(Reply::ReadIndex(index)) => index,
        Ok(_) | Err(_) => None,
    }
}

impl Client {
    async fn send_request(
        &self,
        kind: RPCTypes,
        request: &Request,
        time_limit: Duration,
    ) -> Result<Reply, RPCError<Types>> {
        let reply = self.transport.call(self.to, Bytes::from(to_bytes(request)));
        let reply = timeout(time_limit, reply).await.map_err(|_| {
            RPCError::Timeout(Timeout { action: kind, id: self.me.0, target: self.to.0, timeout: time_limit })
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
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let time_limit = option.hard_ttl().max(self.append_timeout);
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        match self.send_request(RPCTypes::AppendEntries, &Request::Append(request.into()), time_limit).await?
        {
            Reply::Append(reply) => reply.into_result(previous, last).ok_or_else(unexpected),
            _ => Err(unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.send_request(RPCTypes::Vote, &Request::Vote(request.into()), VOTE_TIMEOUT).await? {
            Reply::Vote(reply) => Ok(reply.into()),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self
            .send_request(RPCTypes::PreVote, &Request::PreVote(request.into()), option.hard_ttl())
            .await?
        {
            Reply::Vote(reply) => Ok(reply.into()),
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
            let fragment = data.slice(offset..end);
            let request = Request::Snapshot {
                vote: vote.into(),
                meta: meta.clone().into(),
                offset: offset as u64,
                fragment,
                last,
            };
            let reply = tokio::select! {
                closed = &mut cancel => return Err(StreamingError::Closed(closed)),
                reply = self.send_request(RPCTypes::InstallSnapshot, &request, SNAPSHOT_FRAGMENT_TIMEOUT) => reply?,
            };
            match reply {
                Reply::Snapshot(vote) => return Ok(SnapshotResponse::new(vote.into())),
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
        match self
            .send_request(RPCTypes::TransferLeader, &Request::Transfer(request.into()), option.hard_ttl() * 2)
            .await?
        {
            Reply::Transfer(reply) => Ok(reply.map_err(Into::into)),
            _ => Err(unexpected()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}
