//! Puts hosts behind slow and jittery links. It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::fault::Fault;
use crate::model::host::Host;
use crate::model::site::Uplink;

/// The share of plans with sites.
const HAS_SITES: f64 = 0.25;

/// The longest supported round trip, in milliseconds. The links of a plan share it, because a path can cross all of them.
const ROUND_TRIP_MAX: u64 = 400;

/// Returns the sites, and the broken connections that make the seeds probe their peers with the shortest timeouts.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 88);
    let count = if rng.random_bool(HAS_SITES) { rng.random_range(1..=2) } else { 0 };
    let end = plan.swarm.chaos.as_millis() as u64;
    let mut faults = Vec::new();
    for _ in 0..count {
        let hosts = hosts(rng, plan);
        let since = if rng.random_bool(0.4) { 0 } else { rng.random_range(0..end) };
        faults.push((since, Fault::Site(hosts, uplink(rng, ROUND_TRIP_MAX / count))));
        for _ in 0..rng.random_range(0..=4) {
            let peer = Host::Peer(rng.random_range(0..plan.swarm.peers));
            faults.push((rng.random_range(since..end), Fault::ResetConnections(peer)));
        }
    }
    faults
}

/// Returns some peers, one seed, or both.
fn hosts(rng: &mut ChaCha8Rng, plan: &Plan) -> Vec<Host> {
    let seed = Host::Seed(rng.random_range(0..plan.swarm.seeds));
    let peers = (0..rng.random_range(1..=plan.swarm.peers)).map(Host::Peer);
    match rng.random_range(0..4) {
        0 => vec![seed],
        1 => peers.chain([seed]).collect(),
        _ => peers.collect(),
    }
}

/// Returns a link whose round trip is at most `most` milliseconds. Jitter is up to half of it.
fn uplink(rng: &mut ChaCha8Rng, most: u64) -> Uplink {
    let longest = rng.random_range(20..=most);
    let jitter = if rng.random_bool(0.7) { rng.random_range(1..=longest / 2) } else { 0 };
    let (round_trip, jitter) = (Duration::from_millis(longest - jitter), Duration::from_millis(jitter));
    Uplink { round_trip, jitter, bits_per_second: None }
}
