//! Recovery of a cluster that has permanently lost a majority of its seeds. An operator continues it under a new ID,
//! from a surviving seed or from a backup.

use std::collections::BTreeSet;

use coterie_common::limits::PREDECESSORS_KEPT;
use coterie_common::message::{ClusterId, SeedRecord};
use coterie_common::{Ending, Epoch, Timestamp};

use super::Registry;
use super::seed_set::added_seed;
use super::tombstones::Tombstones;

/// Returns the registry of the successor cluster, which has the same members and `seed` as its only seed.
///
/// The successor starts at `index`. That must be far above anything that the lost seeds may have committed, so that no
/// epoch or incarnation is reused. Its cluster ID derives from the previous ID and the seed's new directory ID.
///
/// # Panics
/// If the cluster has not bootstrapped, `seed` has no directory ID, or `index` is not above the applied index.
#[must_use]
pub fn successor_of(mut registry: Registry, seed: SeedRecord, index: u64) -> Registry {
    let applied = registry.applied;
    assert!(index > applied, "successor index {index} is not above the applied index {applied}");
    let Some(former) = registry.header.cluster else { panic!("no cluster to recover") };
    let Some(directory_id) = seed.directory_id else { panic!("{} has no directory ID", seed.address) };
    for id in registry.seeds.keys().copied().collect::<Vec<_>>() {
        registry.seed_set().retire(id);
    }
    registry.predecessors.push(former);
    if registry.predecessors.len() > PREDECESSORS_KEPT {
        registry.predecessors.remove(0);
    }
    registry.header.cluster = Some(ClusterId::successor(former, directory_id));
    let id = added_seed(index);
    registry.seeds.insert(id, seed);
    registry.voters.set(vec![BTreeSet::from([id])]);
    registry.header.elections.clear(index);
    registry.header.fourth.services.continue_at(index);
    registry.applied = index;
    registry.voters.changed_at = index;
    registry.epoch = Epoch(index);
    registry.verify();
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
    let mut registry = successor_of(backup, seed, index);
    registry.ended = Tombstones::default();
    registry.deaths.clear();
    registry.epoch_times = [(Epoch(index), now)].into();
    for address in registry.members.keys().copied().collect::<Vec<_>>() {
        registry.remove_member(address, Epoch(index), Ending::Left);
    }
    registry.verify();
    registry
}
