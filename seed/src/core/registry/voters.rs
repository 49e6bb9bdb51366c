//! The voter sets, and the quorum check for a ballot's votes.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::majority;
use coterie_common::wire::message::{BallotId, SeedId, Subject, Vote};
use serde::{Deserialize, Serialize};

use crate::core::entry::Applied;

/// The voter sets, when they last changed, and the longest lease that the voters may have granted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Voters {
    /// Two sets during joint consensus, when a majority of each is needed. Empty before the first membership entry.
    sets: Vec<BTreeSet<SeedId>>,
    /// The index at which the voters or their keys last changed after bootstrap, or 0 if they never did.
    pub(super) changed_at: u64,
    /// The longest lease that any voter may have granted, or zero if leases were never enabled.
    pub(super) lease: Duration,
}

impl Voters {
    /// Replaces the voter sets.
    pub(super) fn set(&mut self, sets: Vec<BTreeSet<SeedId>>) {
        assert!(!sets.is_empty() && sets.iter().all(|set| !set.is_empty()), "empty voter set: {sets:?}");
        self.sets = sets;
    }

    /// Raises the longest lease to `lease`. The value is capped, whatever the leader proposed.
    pub(super) fn record_lease(&mut self, lease: Duration) -> Applied {
        self.lease = self.lease.max(lease.min(*LEASE_RANGE.end()));
        Applied::LeaseRecorded
    }

    pub(super) fn sets(&self) -> &[BTreeSet<SeedId>] {
        &self.sets
    }

    pub(super) fn contains(&self, seed: SeedId) -> bool {
        self.sets.iter().any(|set| set.contains(&seed))
    }

    /// Returns whether `votes` come from distinct voters, form a majority of each set, and all name this ballot and
    /// subject.
    pub(super) fn is_quorum(&self, ballot: BallotId, subject: &Subject, votes: &[Vote]) -> bool {
        let voters: BTreeSet<SeedId> = votes.iter().map(|v| v.seed).collect();
        let distinct = voters.len() == votes.len();
        let matches_ballot = votes.iter().all(|v| v.ballot == ballot && v.subject == *subject);
        let only_voters = voters.iter().all(|voter| self.contains(*voter));
        distinct && matches_ballot && only_voters && !self.sets.is_empty() && self.missing(&voters) == 0
    }

    /// Returns the minimum number of additional seeds that `seeds` needs for a majority of each set.
    pub(super) fn missing(&self, seeds: &BTreeSet<SeedId>) -> usize {
        let of_set =
            |set: &BTreeSet<SeedId>| majority(set.len()).saturating_sub(seeds.intersection(set).count());
        self.sets.iter().map(of_set).max().unwrap_or_default()
    }
}
