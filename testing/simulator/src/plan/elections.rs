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

/// The share of plans with elections, among those with `--lease` and among the others.
const HAS_ELECTIONS: (f64, f64) = (0.7, 0.35);

/// The share of plans in which a candidate's outgoing connections are cut, among those with elections.
const HAS_OUTGOING_CUT: f64 = 0.5;

/// The maximum number of peers that campaign. With few candidates, a fault often hits a leader.
pub(super) const CANDIDATES_MAX: usize = 5;

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let swarm = &plan.swarm;
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 7);
    if !plan.grants_leases()
        || !rng.random_bool(if plan.has_leases() { HAS_ELECTIONS.0 } else { HAS_ELECTIONS.1 })
    {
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
    if rng.random_bool(HAS_OUTGOING_CUT) {
        for _ in 0..rng.random_range(1..=3) {
            let peer = rng.random_range(0..candidates);
            faults.extend(outgoing_cut(rng, swarm, peer));
        }
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Samples the milliseconds between two actions of an application. A short pause races with the commit of the first.
pub(super) fn pause(rng: &mut ChaCha8Rng) -> u64 {
    let most = if rng.random_bool(0.4) { 20 } else { 8_000 };
    rng.random_range(0..most)
}

/// Generates a failure of `peer` at `at`, and its end.
pub(super) fn failure(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64, peer: usize) -> Vec<(u64, Fault)> {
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

/// Generates a cut of the outgoing connections of `peer`: to all hosts, to the seeds, or to some of them. Half of the
/// cuts end at about the time at which the seeds end the peer's campaigns. The others last until the next `Heal`.
pub(super) fn outgoing_cut(rng: &mut ChaCha8Rng, swarm: &Swarm, peer: usize) -> Vec<(u64, Fault)> {
    let seeds = (0..swarm.seeds + SPARE_SEEDS).map(Host::Seed);
    let targets = match rng.random_range(0..3) {
        0 => seeds.chain((0..swarm.peers).map(Host::Peer)).collect(),
        1 => seeds.collect(),
        _ => seeds.filter(|_| rng.random_bool(0.6)).collect(),
    };
    let at = rng.random_range(1_000..swarm.chaos.as_millis() as u64);
    let mut faults = vec![(at, Fault::CutOutgoing(peer, targets))];
    if rng.random_bool(0.5) {
        let lease = swarm.lease.as_millis() as u64;
        faults.push((at + lease * 3 / 4 + rng.random_range(0..lease + 1_000), Fault::Heal));
    }
    faults
}
