//! Generates the changes that the simulated applications make to their services.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::fault::Fault;

/// The share of plans with services.
const HAS_SERVICES: f64 = 0.4;

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 9);
    if !rng.random_bool(HAS_SERVICES) {
        return Vec::new();
    }
    let until = plan.swarm.chaos.as_millis() as u64;
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(3..=24) {
        let peer = rng.random_range(0..plan.swarm.peers);
        let mut at = match plan.faults.get(rng.random_range(0..=2 * plan.faults.len())) {
            // A change just before another fault may be in flight during it.
            Some((at, _)) => at.saturating_sub(rng.random_range(0..50)),
            None => rng.random_range(0..until),
        };
        loop {
            // The time selects the registered instances, so that they take nothing from the RNG of pinned runs.
            let instances = ((at % 8) as u8) << 5;
            faults.push((at, Fault::Advertise(peer, rng.random_range(0..32) | instances)));
            if rng.random_bool(0.4) {
                break;
            }
            // A short pause races with the commit of the previous change.
            let pause_max = if rng.random_bool(0.5) { 20 } else { 4_000 };
            at += rng.random_range(0..pause_max);
        }
    }
    faults.retain(|(at, _)| *at < until);
    faults
}
