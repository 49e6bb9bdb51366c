//! Recovery of a cluster that has permanently lost a majority of its seeds. An operator continues it under a new ID,
//! from a surviving seed or from a backup.
//!
//! Both ways follow two rules:
//!
//! - The log continues at [`successor_index`], so that no epoch, incarnation or fencing token is reused.
//! - No member leads before [`Registry::longest_lease`] has passed, because a former leader may hold a lease from the
//!   lost seeds. A recovery waits before it starts. A restored seed waits before it admits a member.

use std::collections::BTreeSet;

use coterie_common::base::limits::{FIRST_EPOCH_MAX, PREDECESSORS_KEPT, SUCCESSOR_INDEX_GAP};
use coterie_common::history::ClusterEvent;
use coterie_common::wire::message::{ClusterId, SeedRecord};
use coterie_common::{Ending, Epoch, Timestamp, Version};

use super::Registry;
use super::seed_set::added_seed;
use super::tombstones::Tombstones;

impl Registry {
    /// Returns whether the recorded epochs begin with a restore.
    ///
    /// The stored formats have no mark for it. A restore is the only event that both adds a seed and records an epoch at
    /// one index.
    pub fn is_restored(&self) -> bool {
        let seed = self.epoch_times.front().map(|(epoch, _)| added_seed(epoch.0));
        seed.is_some_and(|id| self.seeds.contains_key(&id) || self.removed_seeds.contains_key(&id))
    }

    /// Returns when the first member joined after the restore, on the leader's clock.
    pub fn first_rejoin_at(&self) -> Option<Timestamp> {
        self.epoch_times.get(1).filter(|_| self.is_restored()).map(|(_, at)| *at)
    }
}

/// Returns the first index of a successor that starts at `now`, if the former cluster is known to have reached `known`.
///
/// The gap covers the entries that only the lost seeds had. The clock, in microseconds, grows far faster than any log.
/// It therefore covers an earlier successor of the same cluster, of which this seed knows nothing. A clock beyond
/// `FIRST_EPOCH_MAX` counts as that limit.
pub fn successor_index(known: u64, now: Timestamp) -> u64 {
    known.saturating_add(SUCCESSOR_INDEX_GAP).max(now.as_micros().min(FIRST_EPOCH_MAX))
}

/// Returns the registry of the successor cluster, which has the same members and `seed` as its only seed.
///
/// The successor starts at `index`, which comes from [`successor_index`]. Its cluster ID derives from the previous ID and
/// the seed's new directory ID.
///
/// # Panics
/// If the cluster has not bootstrapped, `seed` has no directory ID, or `index` is not above the applied index.
#[must_use]
pub fn successor_of(registry: Registry, seed: SeedRecord, index: u64, now: Timestamp) -> Registry {
    let mut registry = continue_under_new_id(registry, seed, index);
    registry.record_succession(index, now, ClusterEvent::Recovered);
    registry.verify();
    registry
}

fn continue_under_new_id(mut registry: Registry, seed: SeedRecord, index: u64) -> Registry {
    let applied = registry.applied;
    assert!(index > applied, "successor index {index} is not above the applied index {applied}");
    let Some(former) = registry.cluster else { panic!("no cluster to recover") };
    let Some(directory_id) = seed.directory_id else { panic!("{} has no directory ID", seed.address) };
    // A successor has one writer, so it needs no entries for these.
    registry.version = registry.version.max(Version::OLDEST);
    registry.has_large_views = true;
    for id in registry.seeds.keys().copied().collect::<Vec<_>>() {
        registry.seed_set().retire(id);
    }
    registry.predecessors.push(former);
    if registry.predecessors.len() > PREDECESSORS_KEPT {
        registry.predecessors.remove(0);
    }
    registry.cluster = Some(ClusterId::successor(former, directory_id));
    let id = added_seed(index);
    registry.seeds.insert(id, seed);
    registry.voters.set(vec![BTreeSet::from([id])]);
    registry.elections.clear(index);
    registry.programs.end_all_work();
    registry.services.continue_at(index);
    let members: Vec<_> = registry.members.keys().copied().collect();
    registry.charging(members, |registry| registry.records.continue_at(index));
    registry.applied = index;
    registry.voters.changed_at = index;
    registry.epoch = Epoch(index);
    registry
}

/// Returns the registry of a cluster that is restored from `backup` at time `now`. It is a successor without members.
///
/// The members of the backup leave at `index`. Otherwise the seeds would find some of them dead, and `--on-death` would
/// fence the processes that now use their addresses. Earlier departures are dropped, because the hook would repeat them
/// under the new cluster ID.
///
/// # Panics
/// As [`successor_of`].
#[must_use]
pub fn restored_from(backup: Registry, seed: SeedRecord, index: u64, now: Timestamp) -> Registry {
    let mut registry = continue_under_new_id(backup, seed, index);
    registry.ended = Tombstones::default();
    registry.deaths.clear();
    registry.epoch_times = [(Epoch(index), now)].into();
    for address in registry.members.keys().copied().collect::<Vec<_>>() {
        registry.remove_member(address, Epoch(index), Ending::Left);
    }
    registry.record_succession(index, now, ClusterEvent::Restored);
    registry.verify();
    registry
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000_000;

    fn index(known: u64, now: u64) -> u64 {
        successor_index(known, Timestamp::from_micros(now))
    }

    /// The second survivor knows nothing of the first recovery, and may have the shorter log.
    #[test]
    fn second_recovery_starts_above_the_first() {
        let used_by_first = index(25, NOW) + 100_000;
        assert!(index(17, NOW + 6_000_000) > used_by_first);
    }

    #[test]
    fn wrong_clock_keeps_the_gap_and_the_limit() {
        assert_eq!(index(NOW, 0), NOW + SUCCESSOR_INDEX_GAP);
        assert_eq!(index(NOW, NOW + 1), NOW + SUCCESSOR_INDEX_GAP);
        assert_eq!(index(17, u64::MAX), FIRST_EPOCH_MAX);
        assert_eq!(index(FIRST_EPOCH_MAX, NOW), FIRST_EPOCH_MAX + SUCCESSOR_INDEX_GAP);
    }
}
