//! The voter sets, and the rule for a majority of them. The registry and the leader's ballots both count by it.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::majority;
use coterie_common::wire::message::{BallotId, SeedId, Subject, Vote};
use serde::{Deserialize, Serialize};

use crate::core::entry::Applied;

/// Returns whether the seeds that satisfy `is_included` are a majority of `set`.
pub(crate) fn has_majority(set: &BTreeSet<SeedId>, is_included: impl Fn(SeedId) -> bool) -> bool {
    missing_from(set, is_included) == 0
}

/// Returns whether the seeds that satisfy `is_included` are a majority of each of `sets`. False if there is no set.
pub(crate) fn has_majorities(sets: &[BTreeSet<SeedId>], is_included: impl Fn(SeedId) -> bool) -> bool {
    !sets.is_empty() && sets.iter().all(|set| has_majority(set, &is_included))
}

/// Returns whether one of `sets` has no majority without the seeds that satisfy `is_excluded`.
pub(crate) fn blocks_majority(sets: &[BTreeSet<SeedId>], is_excluded: impl Fn(SeedId) -> bool) -> bool {
    sets.iter().any(|set| !has_majority(set, |seed| !is_excluded(seed)))
}

/// Returns how many more seeds a majority of `set` needs, beside those that satisfy `is_included`.
fn missing_from(set: &BTreeSet<SeedId>, is_included: impl Fn(SeedId) -> bool) -> usize {
    majority(set.len()).saturating_sub(set.iter().filter(|seed| is_included(**seed)).count())
}

/// The voter sets, when they last changed, and the longest lease that the voters may have granted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Voters {
    /// Two sets during joint consensus, when a majority of each is needed. Empty before the first membership entry.
    sets: Vec<BTreeSet<SeedId>>,
    /// The index at which the voters or their keys last changed after bootstrap, or 0 if they never did.
    pub(super) changed_at: u64,
    /// The longest lease that any voter may have granted, or zero before the first grant.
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
        distinct && matches_ballot && only_voters && has_majorities(&self.sets, |seed| voters.contains(&seed))
    }

    /// Returns the minimum number of additional seeds that `seeds` needs for a majority of each set.
    pub(super) fn missing(&self, seeds: &BTreeSet<SeedId>) -> usize {
        self.sets.iter().map(|set| missing_from(set, |seed| seeds.contains(&seed))).max().unwrap_or_default()
    }
}
