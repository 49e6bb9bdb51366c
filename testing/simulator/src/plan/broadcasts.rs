//! Generates bursts of broadcasts around the other faults, in a cluster whose caches are too small to repair them all.
//!
//! It has its own RNG, so that it does not change the other plans.

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fault::Fault;
use super::swarm::Swarm;

/// The share of plans with bursts.
const HAS_BURSTS: f64 = 0.3;

/// Sometimes adds bursts to `faults`.
pub(super) fn add(rng_seed: u64, swarm: &mut Swarm, faults: &mut Vec<(u64, Fault)>) {
    let rng = &mut ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 32);
    swarm.has_heavy_gossip = rng.random_bool(HAS_BURSTS);
    if !swarm.has_heavy_gossip {
        return;
    }
    let times: Vec<u64> = faults.sample(rng, 8).map(|(at, _)| *at).collect();
    for at in times {
        let (start, peer) =
            (at.saturating_sub(5) + rng.random_range(0..50), rng.random_range(0..swarm.peers));
        let burst =
            (start..start + rng.random_range(1..20)).filter(|at| *at < swarm.chaos.as_millis() as u64);
        faults.extend(burst.map(|at| (at, Fault::Broadcast(peer))));
    }
    faults.sort_by_key(|(at, _)| *at);
}
