//! The bytes of the Raft messages that seeds exchange, as release ca2e877 sent them.
//!
//! openraft's types define these bytes, so an upgrade of openraft can change the wire format without any change here.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::codec::{from_bytes, to_bytes};
use coterie_common::log_event::hex;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Reply, Request};
use crate::core::Entry;
use crate::core::entry::Body;
use crate::raft::{LogEntry, LogId, SnapshotMeta, Vote};

const RELEASED: &str = include_str!("../../../../released/ca2e877/raft-messages.txt");

// Neighbouring fields have different values, so that swapping two fields changes the bytes.

fn log_id(index: u64) -> LogId {
    LogId::new_term_index(3, index)
}

fn leader() -> Vote {
    Vote::new_committed(4, 2)
}

fn requests() -> Vec<(&'static str, Request)> {
    let joint = || Membership::new_with_defaults(vec![BTreeSet::from([0, 1]), BTreeSet::from([1, 2])], [7]);
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Entry::new(Body::Lease(Duration::from_millis(500)))),
        EntryPayload::Membership(joint()),
    ];
    let entries = (11..).zip(payloads).map(|(index, payload)| LogEntry { log_id: log_id(index), payload });
    let append = |prev_log_id, entries, leader_commit| {
        Request::Append(AppendEntriesRequest { vote: leader(), prev_log_id, entries, leader_commit })
    };
    let vote = |leadership_transfer| VoteRequest {
        vote: Vote::new(5, 1),
        last_log_id: Some(log_id(13)),
        leadership_transfer,
    };
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(5_000)),
        last_membership: crate::raft::Membership::new(Some(log_id(13)), joint()),
    };
    let fragment = Bytes::from_static(b"piece");
    vec![
        ("request.heartbeat", append(None, Vec::new(), None)),
        ("request.append", append(Some(log_id(10)), entries.collect(), Some(log_id(9)))),
        ("request.vote", Request::Vote(vote(true))),
        ("request.pre_vote", Request::PreVote(vote(false))),
        ("request.transfer", Request::Transfer(TransferLeaderRequest::new(leader(), 1, Some(log_id(13))))),
        (
            "request.snapshot",
            Request::Snapshot { vote: leader(), meta, offset: 1 << 20, fragment, last: true },
        ),
        ("request.read_index", Request::ReadIndex),
    ]
}

fn replies() -> Vec<(&'static str, Reply)> {
    let vote_changed = TransferLeaderError::VoteChanged { expected: leader(), actual: Vote::new(5, 1) };
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: Some(log_id(13)), actual: None };
    vec![
        ("reply.append_success", Reply::Append(AppendEntriesResponse::Success)),
        ("reply.append_partial", Reply::Append(AppendEntriesResponse::PartialSuccess(Some(log_id(12))))),
        ("reply.append_conflict", Reply::Append(AppendEntriesResponse::Conflict)),
        ("reply.append_higher_vote", Reply::Append(AppendEntriesResponse::HigherVote(Vote::new(5, 1)))),
        ("reply.vote", Reply::Vote(VoteResponse::new(Vote::new(5, 1), Some(log_id(12)), true))),
        ("reply.transfer", Reply::Transfer(Ok(()))),
        ("reply.transfer_vote_changed", Reply::Transfer(Err(vote_changed))),
        ("reply.transfer_not_flushed", Reply::Transfer(Err(not_flushed))),
        ("reply.snapshot", Reply::Snapshot(SnapshotResponse::new(leader()))),
        ("reply.snapshot_continue", Reply::MoreOfSnapshot),
        ("reply.read_index", Reply::ReadIndex(Some(13))),
        ("reply.failed", Reply::Failed("stopped".to_owned())),
    ]
}

/// Encodes each message as a line of the released file, and checks that the bytes decode again.
fn lines<T: Serialize + DeserializeOwned>(messages: Vec<(&str, T)>) -> impl Iterator<Item = String> {
    messages.into_iter().map(|(name, message)| {
        let bytes = to_bytes(&message);
        let decoded: T = from_bytes(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(to_bytes(&decoded), bytes, "{name}");
        format!("{name} {}\n", hex(&bytes))
    })
}

#[test]
fn raft_messages_keep_their_released_bytes() {
    let encoded: String = lines(requests()).chain(lines(replies())).collect();
    assert!(encoded == RELEASED, "the Raft wire format has changed. It is now:\n{encoded}");
}
