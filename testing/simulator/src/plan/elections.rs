//! Generates the campaigns and resignations of the simulated applications, and faults that hit the candidates.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::additions::firewall;
use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans with elections, among those with leases and among the others.
const HAS_ELECTIONS: (f64, f64) = (0.7, 0.35);

/// The share of plans with `--force-new-cluster`, among those with elections and without a restore of all seeds.
const HAS_RECOVERY: f64 = 0.15;

/// The maximum number of peers that campaign. With few candidates, a fault often hits a leader.
const CANDIDATES_MAX: usize = 5;

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let swarm = &plan.swarm;
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 7);
    if !rng.random_bool(if swarm.lease.is_zero() { HAS_ELECTIONS.1 } else { HAS_ELECTIONS.0 }) {
        return Vec::new();
    }
    let until = swarm.chaos.as_millis() as u64;
    let candidates = rng.random_range(2..=CANDIDATES_MAX).min(swarm.peers);
    let elections = rng.random_range(1..=3);
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(3..=14) {
        let (peer, election) = (rng.random_range(0..candidates), rng.random_range(0..elections));
        let mut at = if rng.random_bool(0.4) { 0 } else { rng.random_range(0..until) };
        faults.push((at, Fault::Campaign(peer, election)));
        while rng.random_bool(0.6) {
            at += pause(rng);
            faults.push((at, Fault::Resign(peer, election)));
            if rng.random_bool(0.3) {
                break;
            }
            at += pause(rng);
            faults.push((at, Fault::Campaign(peer, election)));
        }
    }
    for _ in 0..rng.random_range(0..6) {
        let (at, peer) = (rng.random_range(1_000..until), rng.random_range(0..candidates));
        faults.extend(failure(rng, swarm, at, peer));
    }
    let has_restore = plan.faults.iter().any(|(_, fault)| *fault == Fault::BackUpSeeds);
    if !has_restore && rng.random_bool(HAS_RECOVERY) {
        faults.push((rng.random_range(until / 2..until), Fault::ForceNewCluster));
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Samples the milliseconds between two actions of an application. A short pause races with the commit of the first.
fn pause(rng: &mut ChaCha8Rng) -> u64 {
    let most = if rng.random_bool(0.4) { 20 } else { 8_000 };
    rng.random_range(0..most)
}

/// Generates a failure of `peer` at `at`, and its end.
fn failure(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64, peer: usize) -> Vec<(u64, Fault)> {
    let host = Host::Peer(peer);
    let time = rng.random_range(20..swarm.lease.as_millis() as u64 + 6_000);
    let seeds = (0..swarm.seeds + SPARE_SEEDS).map(Host::Seed);
    let (begin, end) = match rng.random_range(0..6) {
        0 => (Fault::Kill(host), Fault::Start(host)),
        1 => (Fault::Leave(peer), Fault::Start(host)),
        2 => (firewall(rng, swarm, peer), Fault::Heal),
        3 => (Fault::Partition(seeds.collect(), vec![host]), Fault::Heal),
        _ => return vec![(at, Fault::Pause(host, Duration::from_millis(time)))],
    };
    vec![(at, begin), (at + time, end)]
}
