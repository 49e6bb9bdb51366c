//! The bytes of Raft's messages and rows, as release ca2e877 wrote them.
//!
//! Each sample starts as a value of openraft, so the tests cover the conversions too.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::log_event::hex;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::SeedId;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rpc::{AppendReply, Candidacy, EntryDigest, Reply, Request};
use super::{Row, decode_row, encode_row};
use crate::core::Entry;
use crate::core::entry::Body;
use crate::raft::{LogEntry, LogId, SnapshotMeta, Types, Vote};

const RELEASED: &str = include_str!("../../../../testing/released/ca2e877/raft-messages.txt");
const STORED: &str = include_str!("../../../tests/stored/raft.txt");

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
        EntryPayload::Normal(Entry {
            version: coterie_common::Version(1),
            ..Entry::new(Body::Lease(Duration::from_millis(500)))
        }),
        EntryPayload::Membership(joint()),
    ];
    let entries = (11..).zip(payloads).map(|(index, payload)| LogEntry { log_id: log_id(index), payload });
    let append = |prev_log_id, entries, leader_commit| {
        Request::Append(AppendEntriesRequest { vote: leader(), prev_log_id, entries, leader_commit }.into())
    };
    let vote = |is_transfer: bool| VoteRequest {
        vote: Vote::new(5, 1),
        last_log_id: Some(log_id(13)),
        leadership_transfer_from: is_transfer.then(leader),
    };
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(5_000)),
        last_membership: crate::raft::Membership::new(Some(log_id(13)), joint()),
    };
    let fragment = Bytes::from_static(b"piece");
    vec![
        ("request.heartbeat", append(None, Vec::new(), None)),
        ("request.append", append(Some(log_id(10)), entries.collect(), Some(log_id(9)))),
        ("request.vote", Request::Vote(vote(true).into())),
        ("request.pre_vote", Request::PreVote(vote(false).into())),
        (
            "request.transfer",
            Request::Transfer(TransferLeaderRequest::new(leader(), 1, Some(log_id(13))).into()),
        ),
        (
            "request.snapshot",
            Request::Snapshot {
                vote: leader().into(),
                meta: meta.into(),
                offset: 1 << 20,
                fragment,
                last: true,
            },
        ),
        ("request.read_index", Request::ReadIndex),
    ]
}

/// Returns the last entry of the request that the sample replies answer.
fn last_sent() -> Option<LogId> {
    Some(LogId::new_term_index(301, 1 << 41))
}

fn append_reply(result: &AppendResult<Types>) -> Reply {
    Reply::Append(AppendReply::new(result, last_sent()))
}

fn conflict(hint: Option<ConflictHint<Types>>) -> AppendResult<Types> {
    Err(AppendError::Conflict { log_id: log_id(10), hint })
}

fn replies() -> Vec<(&'static str, Reply)> {
    let vote_changed = TransferLeaderError::VoteChanged { expected: leader(), actual: Vote::new(5, 1) };
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: Some(log_id(13)), actual: None };
    vec![
        ("reply.append_success", append_reply(&Ok(last_sent()))),
        ("reply.append_partial", append_reply(&Ok(Some(log_id(12))))),
        ("reply.append_conflict", append_reply(&conflict(None))),
        ("reply.append_higher_vote", append_reply(&Err(AppendError::HigherVote(Vote::new(5, 1))))),
        ("reply.vote", Reply::Vote(VoteResponse::new(Vote::new(5, 1), Some(log_id(12)), true).into())),
        ("reply.transfer", Reply::Transfer(Ok(()))),
        ("reply.transfer_vote_changed", Reply::Transfer(Err(vote_changed.into()))),
        ("reply.transfer_not_flushed", Reply::Transfer(Err(not_flushed.into()))),
        ("reply.snapshot", Reply::Snapshot(leader().into())),
        ("reply.snapshot_continue", Reply::MoreOfSnapshot),
        ("reply.read_index", Reply::ReadIndex(Some(13))),
        ("reply.failed", Reply::Failed("stopped".to_owned())),
    ]
}

/// Returns a joint membership with a learner. Its IDs need integers of every width.
fn wide_membership() -> Membership<u64, ()> {
    let voters = vec![BTreeSet::from([0, 251, 1 << 16]), BTreeSet::from([251, 1 << 32])];
    Membership::new_with_defaults(voters, [1_007, u64::MAX])
}

fn wide_log_id() -> LogId {
    LogId::new_term_index(300, 1 << 40)
}

fn wide_vote() -> Vote {
    Vote::new_committed(70_000, 1_012)
}

fn wide_meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(wide_log_id()),
        last_membership: crate::raft::Membership::new(Some(log_id(13)), wide_membership()),
    }
}

fn wide_entries() -> [LogEntry; 3] {
    let normal = EntryPayload::Normal(Entry {
        version: coterie_common::Version(1),
        ..Entry::new(Body::SeedRemove(SeedId(1_012)))
    });
    [EntryPayload::Blank, normal, EntryPayload::Membership(wide_membership())]
        .map(|payload| LogEntry { log_id: wide_log_id(), payload })
}

/// Returns the requests with the values that `requests` lacks: absent options, other flags and large integers.
fn other_requests() -> Vec<(&'static str, Request)> {
    let append = |prev_log_id, entries, leader_commit| {
        Request::Append(
            AppendEntriesRequest { vote: wide_vote(), prev_log_id, entries, leader_commit }.into(),
        )
    };
    let vote = |last_log_id, is_transfer: bool| {
        VoteRequest {
            vote: Vote::new(70_000, 0),
            last_log_id,
            leadership_transfer_from: is_transfer.then(leader),
        }
        .into()
    };
    let transfer = |last| Request::Transfer(TransferLeaderRequest::new(wide_vote(), 1_007, last).into());
    let snapshot = |meta: SnapshotMeta, offset, fragment, last| Request::Snapshot {
        vote: wide_vote().into(),
        meta: meta.into(),
        offset,
        fragment: Bytes::from_static(fragment),
        last,
    };
    vec![
        ("request.heartbeat", append(Some(wide_log_id()), Vec::new(), Some(log_id(9)))),
        ("request.append_first", append(None, wide_entries().into(), Some(log_id(0)))),
        ("request.append_uncommitted", append(Some(log_id(0)), wide_entries().into(), None)),
        ("request.vote", Request::Vote(vote(Some(wide_log_id()), false))),
        ("request.vote_empty_log", Request::Vote(vote(None, true))),
        ("request.pre_vote", Request::PreVote(vote(Some(wide_log_id()), true))),
        ("request.pre_vote_empty_log", Request::PreVote(vote(None, false))),
        ("request.transfer", transfer(Some(wide_log_id()))),
        ("request.transfer_empty_log", transfer(None)),
        ("request.snapshot_first_chunk", snapshot(wide_meta(), 0, b"first", false)),
        ("request.snapshot_middle_chunk", snapshot(wide_meta(), 5, &[0xff; 251], false)),
        ("request.snapshot_last_chunk", snapshot(wide_meta(), 256, b"last", true)),
        ("request.snapshot_empty", snapshot(SnapshotMeta::default(), 0, b"", true)),
        ("request.read_index", Request::ReadIndex),
    ]
}

/// Returns the replies with the values that `replies` lacks.
fn other_replies() -> Vec<(&'static str, Reply)> {
    let vote = |last, granted| Reply::Vote(VoteResponse::new(wide_vote(), last, granted).into());
    let refused = |error: TransferLeaderError<Types>| Reply::Transfer(Err(error.into()));
    let not_flushed = |expected, actual| refused(TransferLeaderError::LogNotFlushed { expected, actual });
    let vote_changed = TransferLeaderError::VoteChanged { expected: Vote::new(5, 1), actual: wide_vote() };
    vec![
        ("reply.append_success", append_reply(&Ok(last_sent()))),
        ("reply.append_partial", append_reply(&Ok(Some(wide_log_id())))),
        ("reply.append_partial_nothing", append_reply(&Ok(None))),
        ("reply.append_conflict", append_reply(&conflict(Some(ConflictHint::new(vec![log_id(7)]))))),
        ("reply.append_higher_vote", append_reply(&Err(AppendError::HigherVote(wide_vote())))),
        ("reply.vote_refused", vote(Some(wide_log_id()), false)),
        ("reply.vote_granted_empty_log", vote(None, true)),
        ("reply.transfer", Reply::Transfer(Ok(()))),
        ("reply.transfer_vote_changed", refused(vote_changed)),
        ("reply.transfer_not_flushed", not_flushed(Some(wide_log_id()), Some(log_id(12)))),
        ("reply.transfer_not_flushed_empty_log", not_flushed(None, Some(log_id(12)))),
        ("reply.snapshot", Reply::Snapshot(Vote::new(70_000, 0).into())),
        ("reply.snapshot_continue", Reply::MoreOfSnapshot),
        ("reply.read_index", Reply::ReadIndex(Some(1 << 40))),
        ("reply.read_index_not_leader", Reply::ReadIndex(None)),
        ("reply.failed", Reply::Failed("raft stopped".to_owned())),
    ]
}

fn rows() -> Vec<String> {
    let [blank, normal, membership] = wide_entries();
    vec![
        row("row.vote", &Vote::new(5, 0)),
        row("row.vote_committed", &wide_vote()),
        row("row.log_id", &wide_log_id()),
        row("row.entry_blank", &blank),
        row("row.entry_normal", &normal),
        row("row.entry_membership", &membership),
        row("row.snapshot_meta", &wide_meta()),
        row("row.snapshot_meta_empty", &SnapshotMeta::default()),
    ]
}

/// Encodes a row as a line of a golden file, and checks that the bytes decode to the same value.
fn row<T: Row + PartialEq + Debug>(name: &str, value: &T) -> String {
    let bytes = encode_row(value);
    assert_eq!(&decode_row::<T>(&bytes).unwrap(), value, "{name}");
    format!("{name} {}\n", hex(&bytes))
}

/// Converts `value` to openraft's type `T` and back.
fn via<T: From<E> + Into<E>, E>(value: E) -> E {
    T::from(value).into()
}

fn candidacy_via_openraft(candidacy: Candidacy) -> Candidacy {
    let replaced = candidacy.is_transfer.then(leader);
    candidacy.into_request(replaced).into()
}

fn request_via_openraft(request: Request) -> Request {
    match request {
        Request::Append(append) => Request::Append(via::<AppendEntriesRequest<Types>, _>(append)),
        Request::Vote(candidacy) => Request::Vote(candidacy_via_openraft(candidacy)),
        Request::PreVote(candidacy) => Request::PreVote(candidacy_via_openraft(candidacy)),
        Request::Transfer(transfer) => Request::Transfer(via::<TransferLeaderRequest<Types>, _>(transfer)),
        Request::Snapshot { vote, meta, offset, fragment, last } => {
            let (vote, meta) = (via::<Vote, _>(vote), via::<SnapshotMeta, _>(meta));
            Request::Snapshot { vote, meta, offset, fragment, last }
        }
        Request::ReadIndex | Request::Ping(_) | Request::EntryDigest { .. } => request,
    }
}

fn reply_via_openraft(reply: Reply) -> Reply {
    match reply {
        Reply::Append(reply) => {
            let previous = matches!(reply, AppendReply::Conflict).then(|| log_id(10));
            append_reply(&reply.into_result(previous, last_sent()).unwrap())
        }
        Reply::Vote(reply) => Reply::Vote(via::<VoteResponse<Types>, _>(reply)),
        Reply::Transfer(result) => Reply::Transfer(result.map_err(via::<TransferLeaderError<Types>, _>)),
        Reply::Snapshot(vote) => Reply::Snapshot(via::<Vote, _>(vote)),
        Reply::MoreOfSnapshot
        | Reply::ReadIndex(_)
        | Reply::Failed(_)
        | Reply::Pong { .. }
        | Reply::EntryDigest { .. } => reply,
    }
}

/// Encodes each message as a line of a golden file. Checks that decoding and `via_openraft` lose nothing.
fn lines<T: Serialize + DeserializeOwned>(messages: Vec<(&str, T)>, via_openraft: fn(T) -> T) -> String {
    let line = |(name, message)| {
        let bytes = to_bytes(&message);
        let decoded: T = from_bytes(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(to_bytes(&via_openraft(decoded)), bytes, "{name}");
        format!("{name} {}\n", hex(&bytes))
    };
    messages.into_iter().map(line).collect()
}

#[test]
fn raft_messages_keep_their_released_bytes() {
    let encoded = lines(requests(), request_via_openraft) + &lines(replies(), reply_via_openraft);
    assert!(encoded == RELEASED, "the Raft wire format has changed. It is now:\n{encoded}");
}

#[test]
fn raft_rows_and_edge_cases_keep_their_released_bytes() {
    let messages =
        lines(other_requests(), request_via_openraft) + &lines(other_replies(), reply_via_openraft);
    let encoded = messages + &rows().concat();
    assert!(encoded == STORED, "the encoding of Raft's data has changed. It is now:\n{encoded}");
}

#[test]
fn messages_of_version_7_keep_their_bytes() {
    let none = coterie_common::Extensions::default;
    assert_eq!(to_bytes(&Request::Ping(none())), [6, 0]);
    assert_eq!(to_bytes(&Request::EntryDigest { term: 2, index: 3, extensions: none() }), [7, 2, 3, 0]);
    let quorum_round_trip = Duration::new(1, 2);
    assert_eq!(to_bytes(&Reply::Pong { quorum_round_trip, extensions: none() }), [7, 1, 2, 0]);
    let reply = |digest| to_bytes(&Reply::EntryDigest { digest, extensions: none() });
    assert_eq!(reply(EntryDigest::Hash([9; 32])), [&[8, 0][..], &[9; 32], &[0]].concat());
    assert_eq!([reply(EntryDigest::Missing), reply(EntryDigest::Unknown)], [[8, 1, 0], [8, 2, 0]]);
}

#[test]
fn vote_without_a_seed_is_an_error() {
    let error = decode_row::<Vote>(&[5, 0, 1]).unwrap_err().to_string();
    assert!(error.contains("the vote names no seed"), "{error}");
}

#[test]
fn append_reply_takes_positions_from_its_request() {
    let decode = |reply: AppendReply| reply.into_result(Some(log_id(10)), Some(log_id(13)));
    assert_eq!(decode(AppendReply::Success), Some(Ok(Some(log_id(13)))));
    assert_eq!(decode(AppendReply::Conflict), Some(conflict(None)));
}

#[test]
fn impossible_append_reply_is_rejected() {
    assert_eq!(AppendReply::Conflict.into_result(None, Some(log_id(13))), None);
    for outside in [9, 14] {
        let reply = AppendReply::PartialSuccess(Some(log_id(outside).into()));
        assert_eq!(reply.into_result(Some(log_id(10)), Some(log_id(13))), None);
    }
}
