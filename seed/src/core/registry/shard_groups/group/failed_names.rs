//! The names whose candidacies have recently failed in a group. The planner keeps the remainder away from them.
//!
//! It compares counts, because an outage of the seeds fails every candidacy once, and small groups must spread after
//! that.

use std::time::Duration;

use coterie_common::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::registry::record_store::EntryContext;
use crate::core::registry::replay::Rule;

/// How long a count outlasts its last failure. Kubernetes waits up to half of this between restarts.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// The number of names that a group remembers.
const NAMES_MAX: usize = 64;

/// The names in the order of their last failures. Between entries, it is empty below cluster version 7.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::core::registry) struct FailedNames {
    names: Vec<FailedName>,
    /// The hashes of the names that have failed in the current entry.
    #[serde(skip)]
    new: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct FailedName {
    hash: u64,
    count: u32,
    at: Timestamp,
}

impl FailedNames {
    pub(super) fn note(&mut self, hash: u64) {
        self.new.push(hash);
    }

    /// Forgets the old failures, and counts those of `entry`.
    pub(super) fn finish_entry(&mut self, entry: EntryContext<'_>) {
        self.names.retain(|it| entry.at.since(it.at) < REMEMBERED_FOR);
        for hash in std::mem::take(&mut self.new)
            .into_iter()
            .filter(|_| Rule::StablePlacement.applies_at(entry.version))
        {
            let count = self.count(hash).saturating_add(1);
            self.names.retain(|it| it.hash != hash);
            self.names.push(FailedName { hash, count, at: entry.at });
            self.names.drain(..self.names.len().saturating_sub(NAMES_MAX));
        }
    }

    pub(super) fn count(&self, hash: u64) -> u32 {
        self.names.iter().find(|it| it.hash == hash).map_or(0, |it| it.count)
    }
}
