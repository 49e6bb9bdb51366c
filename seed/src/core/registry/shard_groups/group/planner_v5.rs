//! The planner of cluster version 5. Released seeds apply the same log, so it must not change.

use std::cmp::Reverse;

use coterie_common::Timestamp;
use coterie_common::state::rendezvous::ShardHash;

use super::{Candidate, Group};

/// Grants the free shards and requests releases. Returns whether it changed a shard.
pub(super) fn plan(group: &mut Group, index: u64, at: Timestamp) -> bool {
    let mut active: Vec<_> = group.candidates.values_mut().filter(|it| !it.is_withdrawing).collect();
    if active.is_empty() {
        return false;
    }
    let has_granted = !group.unowned.is_empty();
    grant(&mut active, std::mem::take(&mut group.unowned).into_keys(), index);
    request_releases(&mut active, &group.previous_owners, index, at) || has_granted
}

/// Grants each of `shards` to a candidate that keeps the fewest. `candidates` must not be empty.
fn grant(candidates: &mut [&mut Candidate], shards: impl Iterator<Item = u32>, index: u64) {
    // The positions of the candidates that keep the fewest shards. Each gets one before any gets a second.
    let mut least_loaded: Vec<usize> = Vec::new();
    for shard in shards {
        if least_loaded.is_empty() {
            let least = candidates.iter().map(|candidate| candidate.kept.len()).min();
            least_loaded.extend((0..candidates.len()).filter(|it| Some(candidates[*it].kept.len()) == least));
        }
        let hash = ShardHash::of(shard);
        let best = (0..least_loaded.len()).max_by_key(|it| hash.score(candidates[least_loaded[*it]].hash));
        if let Some(best) = best {
            candidates[least_loaded.swap_remove(best)].kept.insert(shard, index);
        }
    }
}

/// Requests the fewest releases after which the counts can differ by at most one. Returns whether it requested any.
///
/// Each candidate may keep an equal share, and the most loaded ones share the remainder.
fn request_releases(
    candidates: &mut [&mut Candidate],
    previous_owners: &[u64],
    index: u64,
    at: Timestamp,
) -> bool {
    let shards = previous_owners.len();
    let (share, remainder) = (shards / candidates.len(), shards % candidates.len());
    let neediest = candidates.iter().min_by_key(|candidate| candidate.kept.len());
    let receiver = neediest.map_or(0, |candidate| candidate.hash);
    let suits_receiver =
        |shard: u32| (previous_owners[shard as usize] == receiver, ShardHash::of(shard).score(receiver));
    let mut loaded: Vec<_> = candidates.iter_mut().filter(|candidate| candidate.kept.len() > share).collect();
    loaded.sort_by_key(|candidate| Reverse(candidate.kept.len()));
    let mut has_requested = false;
    for (rank, candidate) in loaded.into_iter().enumerate() {
        let keep = share + usize::from(rank < remainder);
        if candidate.kept.len() > keep {
            candidate.shed(keep, suits_receiver, index, at);
            has_requested = true;
        }
    }
    has_requested
}
