//! The binary form of Raft's requests and replies.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::{LogEntry, LogId, SnapshotMeta, Vote};
use crate::raft::Types;

/// A Raft request between seeds.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) enum Request {
    Append(Append),
    Vote(Candidacy),
    PreVote(Candidacy),
    Transfer(Transfer),
    Snapshot { vote: Vote, meta: SnapshotMeta, offset: u64, fragment: Bytes, last: bool },
    ReadIndex,
}

/// The reply to a `Request`.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) enum Reply {
    Append(AppendReply),
    Vote(VoteReply),
    Transfer(Result<(), TransferError>),
    /// The receiver's vote, after the last fragment of a snapshot.
    Snapshot(Vote),
    MoreOfSnapshot,
    ReadIndex(Option<u64>),
    Failed(String),
}

/// A leader's request to append entries. A heartbeat has no entries.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) struct Append {
    vote: Vote,
    /// The entry that precedes `entries`.
    previous: Option<LogId>,
    entries: Vec<LogEntry>,
    /// The last entry that the leader knows to be committed.
    committed: Option<LogId>,
}

impl From<AppendEntriesRequest<Types>> for Append {
    fn from(request: AppendEntriesRequest<Types>) -> Self {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Append {
            vote: vote.into(),
            previous: prev_log_id.map(Into::into),
            entries: entries.into_iter().map(Into::into).collect(),
            committed: leader_commit.map(Into::into),
        }
    }
}

impl From<Append> for AppendEntriesRequest<Types> {
    fn from(Append { vote, previous, entries, committed }: Append) -> Self {
        Self {
            vote: vote.into(),
            prev_log_id: previous.map(Into::into),
            entries: entries.into_iter().map(Into::into).collect(),
            leader_commit: committed.map(Into::into),
        }
    }
}

/// A follower's reply to an `Append`.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) enum AppendReply {
    Success,
    /// The follower accepted the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower's log does not contain the previous entry.
    Conflict,
    /// The follower has a later vote than the sender.
    HigherVote(Vote),
}

impl From<AppendEntriesResponse<Types>> for AppendReply {
    fn from(response: AppendEntriesResponse<Types>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::Success,
            AppendEntriesResponse::PartialSuccess(last) => Self::PartialSuccess(last.map(Into::into)),
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendReply> for AppendEntriesResponse<Types> {
    fn from(reply: AppendReply) -> Self {
        match reply {
            AppendReply::Success => Self::Success,
            AppendReply::PartialSuccess(last) => Self::PartialSuccess(last.map(Into::into)),
            AppendReply::Conflict => Self::Conflict,
            AppendReply::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) struct Candidacy {
    vote: Vote,
    /// The candidate's last entry.
    last: Option<LogId>,
    /// Whether the leader asked the candidate to take over. A voter then does not wait for the leader's silence.
    is_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer }: VoteRequest<Types>) -> Self {
        Candidacy { vote: vote.into(), last: last_log_id.map(Into::into), is_transfer: leadership_transfer }
    }
}

impl From<Candidacy> for VoteRequest<Types> {
    fn from(Candidacy { vote, last, is_transfer }: Candidacy) -> Self {
        Self { vote: vote.into(), last_log_id: last.map(Into::into), leadership_transfer: is_transfer }
    }
}

/// A voter's reply to a `Candidacy`.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) struct VoteReply {
    /// The voter's vote after it has handled the request.
    vote: Vote,
    granted: bool,
    /// The voter's last entry.
    last: Option<LogId>,
}

impl From<VoteResponse<Types>> for VoteReply {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse<Types>) -> Self {
        VoteReply { vote: vote.into(), granted: vote_granted, last: last_log_id.map(Into::into) }
    }
}

impl From<VoteReply> for VoteResponse<Types> {
    fn from(VoteReply { vote, granted, last }: VoteReply) -> Self {
        Self { vote: vote.into(), vote_granted: granted, last_log_id: last.map(Into::into) }
    }
}

/// A leader's announcement that the seed `target` is to take over.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) struct Transfer {
    leader: Vote,
    target: u64,
    /// The entry that the target must have on disk before it starts its election.
    last: Option<LogId>,
}

impl From<TransferLeaderRequest<Types>> for Transfer {
    fn from(request: TransferLeaderRequest<Types>) -> Self {
        Transfer {
            leader: (*request.from_leader()).into(),
            target: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        }
    }
}

impl From<Transfer> for TransferLeaderRequest<Types> {
    fn from(Transfer { leader, target, last }: Transfer) -> Self {
        Self::new(leader.into(), target, last.map(Into::into))
    }
}

/// The reason why a seed rejected a `Transfer`.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) enum TransferError {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<TransferLeaderError<Types>> for TransferError {
    fn from(error: TransferLeaderError<Types>) -> Self {
        match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }
    }
}

impl From<TransferError> for TransferLeaderError<Types> {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }
    }
}
