//! Generates what the simulated applications do in shard groups, and faults that hit the owners.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::elections::{CANDIDATES_MAX, failure, outgoing_cut, pause};
use super::fault::{DRAINING, Fault, Worker};

/// The share of plans with shard groups, among those with `--lease`, a recovery or a restore, and among the others.
const HAS_GROUPS: (f64, f64) = (0.6, 0.3);

/// The numbers of shards. The first ones leave candidates without a shard.
const SHARD_COUNTS: [u32; 6] = [1, 2, 5, 7, 12, 32];

/// The share of workers that expect another number of shards than the others.
const DISAGREES: f64 = 0.05;

/// The share of workers whose releases hang.
const HANGS: f64 = 0.12;

/// The share of plans with shard groups in which work fails.
const HAS_FAILING_WORK: f64 = 0.4;

/// Returns the additional faults of `plan`, unsorted.
pub(super) fn generate(plan: &Plan) -> Vec<(u64, Fault)> {
    let swarm = &plan.swarm;
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 12);
    let changes_history = |(_, fault): &(u64, Fault)| {
        matches!(fault, Fault::RestoreSeeds(_) | Fault::ForceNewCluster | Fault::RecoverFrom(_))
    };
    let is_favoured = plan.has_leases() || plan.faults.iter().any(changes_history);
    if !plan.grants_leases() || !rng.random_bool(if is_favoured { HAS_GROUPS.0 } else { HAS_GROUPS.1 }) {
        return Vec::new();
    }
    let until = swarm.chaos.as_millis() as u64;
    let candidates = rng.random_range(2..=CANDIDATES_MAX).min(swarm.peers);
    let groups = rng.random_range(1..=2);
    let counts: Vec<u32> = SHARD_COUNTS.sample(rng, groups).copied().collect();
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(2..=10) {
        let (peer, group) = (rng.random_range(0..candidates), rng.random_range(0..groups));
        let at = if rng.random_bool(0.5) { 0 } else { time(rng, plan) };
        faults.extend(work(rng, at, peer, group, counts[group]));
    }
    for _ in 0..rng.random_range(0..=10) {
        let (at, peer) = (time(rng, plan), rng.random_range(0..candidates));
        match rng.random_range(0..8) {
            0 | 1 => faults.push((at, Fault::DropShard(peer))),
            2 => faults.push((at, Fault::RepeatReleases(peer))),
            3 => faults.push((at, Fault::ExpireShardLease(peer))),
            4 => faults.extend([
                (at, Fault::Advertise(peer, DRAINING)),
                (at + pause(rng), Fault::Advertise(peer, 0)),
            ]),
            _ => faults.extend(failure(rng, swarm, at.max(1_000), peer)),
        }
    }
    if rng.random_bool(0.3) {
        let peer = rng.random_range(0..candidates);
        faults.extend(outgoing_cut(rng, swarm, peer));
    }
    for _ in 0..rng.random_range(0..=4) {
        let (peer, group) = (rng.random_range(0..swarm.peers), rng.random_range(0..groups));
        let mut at = if rng.random_bool(0.5) { 0 } else { time(rng, plan) };
        faults.push((at, Fault::WatchGroup(peer, group)));
        while rng.random_bool(0.4) {
            at += pause(rng);
            faults.push((at, Fault::UnwatchGroup(peer, group)));
            at += pause(rng);
            faults.push((at, Fault::WatchGroup(peer, group)));
        }
    }
    if rng.random_bool(HAS_FAILING_WORK) {
        // Either all work of some peers fails, or some shards fail on them.
        let mask = if rng.random_bool(0.5) { u32::MAX } else { rng.random() };
        let at = time(rng, plan);
        for peer in 0..rng.random_range(1..=candidates) {
            faults
                .push((at, Fault::FailWork(peer, mask, Duration::from_millis(rng.random_range(200..8_000)))));
        }
    }
    if rng.random_bool(HAS_FAILING_WORK / 2.0) {
        let at = time(rng, plan);
        for peer in 0..rng.random_range(1..=candidates) {
            faults.push((at, Fault::FailWorkers(peer, Duration::from_millis(rng.random_range(200..1_500)))));
        }
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Samples the time of an action. Half of them closely precede another fault, so that a move is under way during it.
fn time(rng: &mut ChaCha8Rng, plan: &Plan) -> u64 {
    match plan.faults.get(rng.random_range(0..=2 * plan.faults.len())) {
        Some((at, _)) => at.saturating_sub(rng.random_range(0..50)),
        None => rng.random_range(0..plan.swarm.chaos.as_millis() as u64),
    }
}

/// Generates a worker that starts at `at`, and may withdraw and join again several times.
fn work(rng: &mut ChaCha8Rng, mut at: u64, peer: usize, group: usize, shards: u32) -> Vec<(u64, Fault)> {
    let delay_max = if rng.random_bool(0.5) { 10 } else { 3_000 };
    let worker = Worker {
        group,
        shards: shards + u32::from(rng.random_bool(DISAGREES)),
        release_delay: Duration::from_millis(rng.random_range(0..delay_max)),
        hangs: rng.random_bool(HANGS),
    };
    let mut faults = vec![(at, Fault::JoinGroup(peer, worker))];
    while rng.random_bool(0.45) {
        at += pause(rng);
        faults.push((at, Fault::WithdrawFromGroup(peer, group)));
        if rng.random_bool(0.3) {
            break;
        }
        at += pause(rng);
        faults.push((at, Fault::JoinGroup(peer, worker)));
    }
    faults
}
