//! Generates changes of `--lease`, with the restarts that apply them.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::fault::Fault;
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans in which the lease changes, among those that start with `--lease` and among the others.
const HAS_CHANGES: (f64, f64) = (0.35, 0.08);

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let swarm = &plan.swarm;
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 10);
    if !rng.random_bool(if swarm.lease.is_zero() { HAS_CHANGES.1 } else { HAS_CHANGES.0 }) {
        return Vec::new();
    }
    let until = swarm.chaos.as_millis() as u64;
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(1..=3) {
        let mut at = rng.random_range(1_000..until);
        let lease = if rng.random_bool(0.3) && !swarm.may_be_at_old_version() {
            0
        } else {
            rng.random_range(200..12_000)
        };
        let mut seeds: Vec<usize> = (0..swarm.seeds).collect();
        seeds.shuffle(rng);
        // One seed misses the change.
        if rng.random_bool(0.4)
            && let Some(absent) = seeds.pop().map(Host::Seed)
        {
            faults.extend([
                (at, Fault::Kill(absent)),
                (at + rng.random_range(1_000..15_000), Fault::Start(absent)),
            ]);
        }
        faults.push((at, Fault::SetLease(Duration::from_millis(lease))));
        let pause_max = if rng.random_bool(0.4) { 10 } else { 2_000 };
        for seed in seeds {
            at += rng.random_range(0..pause_max);
            faults.extend(restart(rng, swarm, at, seed));
        }
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Generates a restart of `seed`. Sometimes it comes back cut off from the other seeds and gets a revocation, while it
/// does not know the leases of its earlier run yet.
fn restart(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64, seed: usize) -> Vec<(u64, Fault)> {
    let host = Host::Seed(seed);
    let started = at + rng.random_range(1..500);
    let mut faults = vec![(at, Fault::Kill(host)), (started, Fault::Start(host))];
    if swarm.is_secure && rng.random_bool(0.3) {
        let others = (0..swarm.seeds).filter(|other| *other != seed).map(Host::Seed).collect();
        faults.extend([
            (at, Fault::Partition(vec![host], others)),
            (at, Fault::Revoke(rng.random_range(0..swarm.peers))),
            (started + rng.random_range(100..2_000), Fault::Heal),
        ]);
    }
    faults
}
