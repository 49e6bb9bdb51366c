//! Gives peers a pause tolerance. It has its own RNG, so that it does not change the faults of a plan.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;

/// The share of plans with tolerances, and the share of their peers that have one.
const HAS_TOLERANCE: (f64, f64) = (0.3, 0.8);

/// Returns the tolerances by peer.
pub(super) fn generate(plan: &Plan) -> BTreeMap<usize, Duration> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 87);
    let peers = if rng.random_bool(HAS_TOLERANCE.0) { plan.swarm.peers } else { 0 };
    let sample = |peer| {
        rng.random_bool(HAS_TOLERANCE.1).then(|| (peer, Duration::from_millis(rng.random_range(200..8_000))))
    };
    (0..peers).filter_map(sample).collect()
}
