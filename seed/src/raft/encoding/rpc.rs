//! The binary form of Raft's requests and replies.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::Extensions;
use coterie_common::wire::codec::encoded_size;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::{LogEntry, LogId, SnapshotMeta, Vote};
use crate::raft::{self, Types};

/// A Raft request between seeds.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) enum Request {
    Append(Append),
    Vote(Candidacy),
    PreVote(Candidacy),
    Transfer(Transfer),
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        offset: u64,
        fragment: Bytes,
        last: bool,
    },
    ReadIndex,

    // ---- version 7 ----
    /// Measures the round trip.
    Ping(Extensions),
    /// Asks the leader of `term` for the digest of its entry at `index`.
    EntryDigest {
        term: u64,
        index: u64,
        extensions: Extensions,
    },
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

    // ---- version 7 ----
    /// The time in which the sender's nearest quorum answers it.
    Pong {
        quorum_round_trip: Duration,
        extensions: Extensions,
    },
    EntryDigest {
        digest: EntryDigest,
        extensions: Extensions,
    },
}

/// What a seed's log has at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) enum EntryDigest {
    /// The SHA-256 hash of the entry's row.
    Hash([u8; 32]),
    /// The log ends before the index.
    Missing,
    /// The entry is purged.
    Unknown,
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

impl Append {
    /// Returns the entry before this request, and the last entry with it.
    pub(in crate::raft) fn bounds(&self) -> (Option<raft::LogId>, Option<raft::LogId>) {
        let last = self.entries.last().map(|entry| entry.id).or(self.previous);
        (self.previous.map(Into::into), last.map(Into::into))
    }

    pub(in crate::raft) fn bytes(&self) -> usize {
        encoded_size(self)
    }

    /// Returns the same leader's request to append nothing after `previous`.
    pub(in crate::raft) fn empty_after(&self, previous: Option<raft::LogId>) -> Self {
        Append { previous: previous.map(Into::into), entries: Vec::new(), ..*self }
    }

    /// Splits the request into consecutive ones, each with one entry or at most `bytes_max` of entries.
    pub(in crate::raft) fn split(mut self, bytes_max: usize) -> VecDeque<Self> {
        let mut pieces = VecDeque::new();
        let mut bytes = 0;
        for entry in std::mem::take(&mut self.entries) {
            let size = encoded_size(&entry);
            if bytes > 0 && bytes + size > bytes_max {
                let next = self.empty_after(self.bounds().1);
                pieces.push_back(std::mem::replace(&mut self, next));
                bytes = 0;
            }
            bytes += size;
            self.entries.push(entry);
        }
        pieces.push_back(self);
        pieces
    }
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

impl AppendReply {
    /// Encodes the result of a request that ends at the entry `last`.
    ///
    /// The reply has no room for openraft's hint about a conflict. The leader finds the common entry by binary search.
    pub(in crate::raft) fn new(result: &AppendResult<Types>, last: Option<raft::LogId>) -> Self {
        match *result {
            Ok(accepted) if accepted == last => Self::Success,
            Ok(accepted) => Self::PartialSuccess(accepted.map(Into::into)),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }

    /// Decodes the reply to a request with the entries after `previous`, up to `last`. Returns `None` if the reply is
    /// impossible for that request.
    pub(in crate::raft) fn into_result(
        self,
        previous: Option<raft::LogId>,
        last: Option<raft::LogId>,
    ) -> Option<AppendResult<Types>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(accepted) => {
                let accepted = accepted.map(Into::into);
                (previous..=last).contains(&accepted).then_some(Ok(accepted))
            }
            Self::Conflict => previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote.into()))),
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
    pub(in crate::raft) is_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest<Types>) -> Self {
        Candidacy {
            vote: vote.into(),
            last: last_log_id.map(Into::into),
            is_transfer: leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// Converts to openraft's request, which overrides the lease of the leader `replaced`. The message does not name
    /// that leader, so the voter supplies it.
    pub(in crate::raft) fn into_request(self, replaced: Option<raft::Vote>) -> VoteRequest<Types> {
        VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last.map(Into::into),
            leadership_transfer_from: replaced,
        }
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
