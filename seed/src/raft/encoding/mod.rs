//! The binary form of Raft's data, between seeds and on disk.
//!
//! openraft's types are never serialized, so a new release of openraft cannot change these bytes. Each type here
//! converts from and to its counterpart. This file has the values that the store holds, and [`rpc`] has the messages.
//!
//! The types have the bytes of ca2e877. The encoding is positional, so never change their fields or variants.

pub(super) mod rpc;

use std::collections::BTreeSet;
use std::io;

use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use openraft::EntryPayload;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::Entry;
use crate::raft;

/// A type of openraft that the store holds in a row.
pub(super) trait Row: Clone {
    /// The type that defines the row's bytes.
    type Encoded: Serialize + DeserializeOwned + From<Self> + Into<Self>;
}

impl Row for raft::Vote {
    type Encoded = Vote;
}

impl Row for raft::LogId {
    type Encoded = LogId;
}

impl Row for raft::LogEntry {
    type Encoded = LogEntry;
}

impl Row for raft::SnapshotMeta {
    type Encoded = SnapshotMeta;
}

/// Returns the bytes that the store holds for `value`.
pub(super) fn encode_row<T: Row>(value: &T) -> Vec<u8> {
    to_bytes(&T::Encoded::from(value.clone()))
}

/// Decodes a value that this seed stored.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    from_trusted_bytes(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

/// Decodes a row that this seed stored.
pub(super) fn decode_row<T: Row>(bytes: &[u8]) -> io::Result<T> {
    read::<T::Encoded>(bytes).map(Into::into)
}

/// A seed's vote in a term.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Vote {
    term: u64,
    #[serde(serialize_with = "serialize_some", deserialize_with = "deserialize_some")]
    voted_for: u64,
    /// Whether a quorum has granted the vote, which makes `voted_for` the leader.
    committed: bool,
}

/// Writes the seed of a vote as an option that is always present.
fn serialize_some<S: Serializer>(seed: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_some(seed)
}

fn deserialize_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Option::deserialize(deserializer)?.ok_or_else(|| D::Error::custom("the vote names no seed"))
}

impl From<raft::Vote> for Vote {
    fn from(raft::Vote { leader_id, committed }: raft::Vote) -> Self {
        Vote { term: leader_id.term, voted_for: leader_id.voted_for, committed }
    }
}

impl From<Vote> for raft::Vote {
    fn from(Vote { term, voted_for, committed }: Vote) -> Self {
        Self { committed, ..Self::new(term, voted_for) }
    }
}

/// The position of an entry in the log.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LogId {
    term: u64,
    index: u64,
}

impl From<raft::LogId> for LogId {
    fn from(id: raft::LogId) -> Self {
        LogId { term: id.leader_id.term, index: id.index }
    }
}

impl From<LogId> for raft::LogId {
    fn from(LogId { term, index }: LogId) -> Self {
        Self::new_term_index(term, index)
    }
}

/// The seeds that are members of the Raft group.
#[derive(Serialize, Deserialize)]
struct Membership {
    /// One set of voters, or two in a joint configuration.
    voter_sets: Vec<BTreeSet<u64>>,
    /// All voters and learners.
    seeds: BTreeSet<u64>,
}

impl From<&openraft::Membership<u64, ()>> for Membership {
    fn from(membership: &openraft::Membership<u64, ()>) -> Self {
        Membership {
            voter_sets: membership.get_joint_config().clone(),
            seeds: membership.nodes().map(|(id, ())| *id).collect(),
        }
    }
}

impl From<Membership> for openraft::Membership<u64, ()> {
    fn from(Membership { voter_sets, seeds }: Membership) -> Self {
        Self::new_with_defaults(voter_sets, seeds)
    }
}

/// An entry of the log.
#[derive(Serialize, Deserialize)]
pub(super) struct LogEntry {
    id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly every payload is a normal entry")]
enum Payload {
    Blank,
    Normal(Entry),
    Membership(Membership),
}

impl From<raft::LogEntry> for LogEntry {
    fn from(raft::LogEntry { log_id, payload }: raft::LogEntry) -> Self {
        let payload = match payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(entry) => Payload::Normal(entry),
            EntryPayload::Membership(membership) => Payload::Membership((&membership).into()),
        };
        LogEntry { id: log_id.into(), payload }
    }
}

impl From<LogEntry> for raft::LogEntry {
    fn from(LogEntry { id, payload }: LogEntry) -> Self {
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(entry) => EntryPayload::Normal(entry),
            Payload::Membership(membership) => EntryPayload::Membership(membership.into()),
        };
        Self { log_id: id.into(), payload }
    }
}

/// The part of the log that a snapshot replaces.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotMeta {
    /// The last entry that the snapshot covers.
    last: Option<LogId>,
    /// The entry that set `membership`.
    membership_at: Option<LogId>,
    membership: Membership,
    /// Always empty, and ignored when read.
    reserved: String,
}

impl From<raft::SnapshotMeta> for SnapshotMeta {
    fn from(raft::SnapshotMeta { last_log_id, last_membership }: raft::SnapshotMeta) -> Self {
        SnapshotMeta {
            last: last_log_id.map(Into::into),
            membership_at: last_membership.log_id().map(Into::into),
            membership: last_membership.membership().into(),
            reserved: String::new(),
        }
    }
}

impl From<SnapshotMeta> for raft::SnapshotMeta {
    fn from(meta: SnapshotMeta) -> Self {
        Self {
            last_log_id: meta.last.map(Into::into),
            last_membership: raft::Membership::new(
                meta.membership_at.map(Into::into),
                meta.membership.into(),
            ),
        }
    }
}

#[cfg(test)]
mod tests;
