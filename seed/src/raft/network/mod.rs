//! openraft's RPCs, encoded as bytes and sent to other seeds through a `Transport`.

mod appends;
mod pipeline;

use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::Extensions;
use coterie_common::base::limits::SNAPSHOT_CHUNK_BYTES;
use coterie_common::wire::message::SeedId;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::encoding::rpc::{Reply, Request};
pub use super::links::Transport;
use super::links::{Links, NoReply};
use super::{LogId, Snapshot, Types, Vote};
use appends::Appends;
pub use pipeline::PIPELINE_CALLS_MAX;
use pipeline::{PIECE_BYTES, Pipeline};

/// The timeout for a vote request. A voter persists its vote before it answers, which on a slow disk takes longer than
/// an election timeout. Waiting blocks nothing: any seed may start another election meanwhile.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that a seed has for one snapshot fragment. For the last fragment it includes installing the snapshot.
const SNAPSHOT_FRAGMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before an unreachable seed is tried again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// openraft's factory for a `Client` per seed.
pub(super) struct RaftNetwork(pub(super) Arc<Links>);

/// An RPC client for one other seed. openraft waits for every RPC to end, so each has a timeout here.
pub struct Client {
    to: SeedId,
    links: Arc<Links>,
    sends_heartbeats: bool,
}

impl RaftNetworkFactory<Types> for RaftNetwork {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &()) -> Client {
        Client { to: SeedId(target), links: Arc::clone(&self.0), sends_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Client {
        Client { sends_heartbeats: true, ..self.new_client(target, node).await }
    }
}

impl Client {
    fn successful(&self, reply: Result<Reply, NoReply>) -> Result<Reply, RPCError<Types>> {
        match reply {
            Ok(Reply::Failed(reason)) => Err(unreachable(reason)),
            Ok(reply) => Ok(reply),
            Err(NoReply::TimedOut) => Err(unreachable(format!("seed {} did not answer in time", self.to))),
            Err(NoReply::Disconnected) => Err(unreachable(format!("seed {} is not connected", self.to))),
        }
    }

    /// Decodes the reply to an append of the entries after `previous`, up to `last`.
    fn append_result(
        &self,
        reply: Result<Reply, NoReply>,
        (previous, last): (Option<LogId>, Option<LogId>),
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        match self.successful(reply)? {
            Reply::Append(reply) => reply.into_result(previous, last).ok_or_else(unexpected),
            _ => Err(unexpected()),
        }
    }

    async fn request_vote(&self, request: &Request) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.successful(self.links.call(self.to, request, VOTE_TIMEOUT).await)? {
            Reply::Vote(reply) => Ok(reply.into()),
            _ => Err(unexpected()),
        }
    }

    /// Fails if no quorum has answered for a whole lease. The leader then sends only pings, so that the followers that
    /// it still reaches can elect another seed. It continues in its term if a quorum answers first.
    fn check_quorum(&self) -> Result<(), RPCError<Types>> {
        let has_quorum = self.links.has_quorum(self.links.options.lease());
        if has_quorum { Ok(()) } else { Err(unreachable("no quorum answers this leader".to_owned())) }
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

    /// Sends a heartbeat. openraft sends the next one only after the answer, so this repeats it in each interval until
    /// then. A distant or busy follower thus receives heartbeats as often as a near one.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let links = &self.links;
        if self.check_quorum().is_err() {
            let _ = links.call(self.to, &Request::Ping(Extensions::default()), links.options.heartbeat).await;
            self.check_quorum()?;
        }
        let (term, bounds) = (request.vote.leader_id.term, (request.prev_log_id, request.last_log_id()));
        let request = Request::Append(request.into());
        let expires_at = links.clock.now() + links.options.lease();
        let mut call = links.send(self.to, &request);
        loop {
            match links.reply(&mut call, links.clock.now() + links.options.heartbeat).await {
                Err(NoReply::TimedOut) if links.clock.now() < expires_at && !links.has_ended(term) => {
                    self.check_quorum()?;
                    links.send(self.to, &request);
                }
                reply => return self.append_result(reply, bounds),
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let outcomes = unfold(Appends::new(self, input), |mut appends| async move {
            Some((appends.next_outcome().await?, appends))
        });
        Box::pin(ready(self.check_quorum().map(|()| outcomes.boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(&Request::Vote(request.into())).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(&Request::PreVote(request.into())).await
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
        let mut offsets = (0..data.len().max(1)).step_by(PIECE_BYTES);
        let mut pipeline =
            Pipeline::new(&self.links, self.to, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_FRAGMENT_TIMEOUT);
        loop {
            while pipeline.has_capacity()
                && let Some(offset) = offsets.next()
            {
                let end = (offset + PIECE_BYTES).min(data.len());
                let request = Request::Snapshot {
                    vote: vote.into(),
                    meta: meta.clone().into(),
                    offset: offset as u64,
                    fragment: data.slice(offset..end),
                    last: end == data.len(),
                };
                pipeline.send(&request, ());
            }
            let (reply, ()) = tokio::select! {
                closed = &mut cancel => return Err(StreamingError::Closed(closed)),
                reply = pipeline.next_reply() => reply.ok_or_else(unexpected)?,
            };
            match self.successful(reply)? {
                Reply::Snapshot(vote) => return Ok(SnapshotResponse::new(vote.into())),
                Reply::MoreOfSnapshot => self.links.count_piece(),
                _ => return Err(unexpected().into()),
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self
            .successful(self.links.call(self.to, &Request::Transfer(request.into()), VOTE_TIMEOUT).await)?
        {
            Reply::Transfer(reply) => Ok(reply.map_err(Into::into)),
            _ => Err(unexpected()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}
