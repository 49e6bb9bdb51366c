//! The elections whose last candidate has failed. Without this list, their outage would look like a planned end.

use std::collections::BTreeMap;

use coterie_common::Timestamp;
use coterie_common::base::limits::{EIGHTH_ELECTIONS_MAX, EMPTY_GROUP_KEPT_FOR};
use serde::{Deserialize, Serialize};

/// When each election stopped. The time is `None` only during the entry that stops it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoppedElections(BTreeMap<String, Option<Timestamp>>);

impl StoppedElections {
    /// The name of the snapshot's section.
    pub(super) const SECTION: &str = "stopped elections";

    pub(super) fn insert(&mut self, name: &str) {
        self.0.insert(name.to_owned(), None);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Dates the new elections, and forgets those that are too old or too many. The oldest go first.
    pub(super) fn finish_entry(&mut self, at: Timestamp) {
        self.0.retain(|_, since| at.since(*since.get_or_insert(at)) < EMPTY_GROUP_KEPT_FOR);
        while self.0.len() > EIGHTH_ELECTIONS_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, since)| **since).map(|(name, _)| name.clone())
        {
            self.0.remove(&oldest);
        }
    }

    /// Returns the elections that are not too old at `now`. An idle cluster has no entry that would forget the others.
    pub(super) fn names_at(&self, now: Timestamp) -> impl Iterator<Item = &String> {
        let recent =
            self.0.iter().filter(move |(_, since)| now.since(since.unwrap_or(now)) < EMPTY_GROUP_KEPT_FOR);
        recent.map(|(name, _)| name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}
