//! Generates recoveries with `--force-new-cluster`, and the faults that make their survivor lag.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::elections::CANDIDATES_MAX;
use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans with a recovery, among those with elections and among the others. A plan with a restore of all
/// seeds has none.
const HAS_RECOVERY: (f64, f64) = (0.3, 0.08);

/// The share of first recoveries that a second one follows, if the time of the faults allows that.
const HAS_SECOND: f64 = 0.7;

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let swarm = &plan.swarm;
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 11);
    let has = |is_wanted: fn(&Fault) -> bool| plan.faults.iter().any(|(_, fault)| is_wanted(fault));
    let share =
        if has(|fault| matches!(fault, Fault::Campaign(..))) { HAS_RECOVERY.0 } else { HAS_RECOVERY.1 };
    if has(|fault| *fault == Fault::BackUpSeeds) || !rng.random_bool(share) {
        return Vec::new();
    }
    let until = swarm.chaos.as_millis() as u64;
    let at = rng.random_range(until / 3..until);
    let survivor = rng.random_range(0..swarm.seeds);
    let mut faults = Vec::new();
    if rng.random_bool(0.3) {
        faults.push((at, Fault::ForceNewCluster));
    } else {
        faults.extend(lag(rng, swarm, at, survivor));
        faults.push((at, Fault::RecoverFrom(survivor)));
    }
    faults.extend(cut_off_candidate(rng, swarm, at));
    if rng.random_bool(HAS_SECOND) {
        let earliest = at + swarm.lease.as_millis() as u64 + 2_000;
        let at = (earliest + rng.random_range(0..8_000)).min(until - 1).max(earliest);
        let second = if rng.random_bool(0.4) { survivor } else { rng.random_range(0..swarm.seeds) };
        faults.push((at, Fault::RecoverFrom(second)));
        faults.extend(cut_off_candidate(rng, swarm, at));
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Generates faults that make `survivor` miss entries before the recovery at `until`, sometimes of a longer lease.
fn lag(rng: &mut ChaCha8Rng, swarm: &Swarm, until: u64, survivor: usize) -> Vec<(u64, Fault)> {
    let at = until - rng.random_range(1..(until - 1_000).min(8_000));
    let host = Host::Seed(survivor);
    let others: Vec<Host> = (0..swarm.seeds + SPARE_SEEDS).map(Host::Seed).filter(|it| *it != host).collect();
    let mut faults = Vec::new();
    if rng.random_bool(0.3) {
        faults
            .push((at, Fault::SetLease(swarm.lease + Duration::from_millis(rng.random_range(200..12_000)))));
        faults
            .extend(others.iter().flat_map(|seed| [(at, Fault::Kill(*seed)), (at + 1, Fault::Start(*seed))]));
    }
    // A leader that is cut off may keep entries that are never committed.
    faults.push((
        at,
        if rng.random_bool(0.5) { Fault::Kill(host) } else { Fault::Partition(vec![host], others) },
    ));
    for _ in 0..rng.random_range(0..4) {
        let peer = rng.random_range(0..swarm.peers);
        let at = rng.random_range(at..until);
        faults.push((
            at,
            if rng.random_bool(0.5) { Fault::Kill(Host::Peer(peer)) } else { Fault::SetTags(peer) },
        ));
        faults.push((at + rng.random_range(1..2_000), Fault::Start(Host::Peer(peer))));
    }
    faults
}

/// Sometimes cuts a candidate off at `at`, so that only the end of its lease stops it.
fn cut_off_candidate(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64) -> Option<(u64, Fault)> {
    let seeds = (0..swarm.seeds).map(Host::Seed).collect();
    let peer = Host::Peer(rng.random_range(0..CANDIDATES_MAX.min(swarm.peers)));
    rng.random_bool(0.5).then(|| (at, Fault::Partition(seeds, vec![peer])))
}
