//! The conversion of log entries, for the state machine and for a store that applies its own log.

use std::collections::BTreeSet;

use coterie_common::wire::message::SeedId;
use openraft::EntryPayload;

use super::LogEntry;
use crate::core::{Commit, Payload};

/// Converts an openraft entry to the core's `Commit`.
pub(super) fn commit(entry: LogEntry) -> Commit {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(entry) => Payload::Entry(entry),
        EntryPayload::Membership(membership) => {
            let set = |ids: &BTreeSet<u64>| ids.iter().copied().map(SeedId).collect();
            Payload::Seeds(membership.get_joint_config().iter().map(set).collect())
        }
    };
    Commit::appended_in(entry.log_id.leader_id.term, entry.log_id.index, payload)
}
