//! The count of the seeds' votes in any kind of ballot.
//!
//! A tally has no lifetime and knows no subject. Its ballot decides which votes count, and for how long.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::wire::message::SeedId;

use super::registry::{blocks_majority, has_majorities};

/// The votes of one ballot. `Yes` is the evidence that goes into the log entry, and `No` is the reason of a no vote.
#[derive(Clone, Debug)]
pub(crate) struct VoteTally<Yes, No = ()> {
    pub(crate) yes: BTreeMap<SeedId, Yes>,
    pub(crate) no: BTreeMap<SeedId, No>,
}

impl<Yes, No> Default for VoteTally<Yes, No> {
    fn default() -> Self {
        VoteTally { yes: BTreeMap::new(), no: BTreeMap::new() }
    }
}

impl<Yes, No> VoteTally<Yes, No> {
    /// Returns whether a majority of each of the voter `sets` has voted yes.
    pub(crate) fn has_passed(&self, sets: &[BTreeSet<SeedId>]) -> bool {
        has_majorities(sets, |seed| self.yes.contains_key(&seed))
    }

    /// Returns whether the no votes leave one of the voter `sets` without a majority.
    pub(crate) fn has_failed(&self, sets: &[BTreeSet<SeedId>]) -> bool {
        blocks_majority(sets, |seed| self.no.contains_key(&seed))
    }

    /// Returns the voters in `sets` that have not voted yes, in ascending order.
    pub(crate) fn lacks_yes_from(&self, sets: &[BTreeSet<SeedId>]) -> BTreeSet<SeedId> {
        sets.iter().flatten().copied().filter(|seed| !self.yes.contains_key(seed)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(yes: &[u64], no: &[u64]) -> VoteTally<()> {
        let votes = |seeds: &[u64]| seeds.iter().map(|seed| (SeedId(*seed), ())).collect();
        VoteTally { yes: votes(yes), no: votes(no) }
    }

    fn joint() -> [BTreeSet<SeedId>; 2] {
        [[0, 1, 2], [2, 3, 4]].map(|set| set.map(SeedId).into())
    }

    #[test]
    fn passing_needs_a_majority_of_each_set() {
        assert!(tally(&[1, 2, 3], &[0, 4]).has_passed(&joint()));
        assert!(!tally(&[0, 1, 2], &[]).has_passed(&joint()));
        assert!(!tally(&[0, 1, 3, 9], &[]).has_passed(&joint()), "seed 9 is no voter");
        assert!(!tally(&[0], &[]).has_passed(&[]));
    }

    #[test]
    fn one_set_without_a_possible_majority_fails_the_ballot() {
        assert!(tally(&[0, 1, 2], &[3, 4]).has_failed(&joint()));
        assert!(!tally(&[], &[0, 4, 9]).has_failed(&joint()));
        assert!(tally(&[], &[0]).has_failed(&[[0, 1].map(SeedId).into()]), "half of an even set is enough");
    }

    #[test]
    fn seed_that_voted_no_is_still_missing() {
        assert_eq!(tally(&[0, 3], &[1]).lacks_yes_from(&joint()), [1, 2, 4].map(SeedId).into());
    }
}
