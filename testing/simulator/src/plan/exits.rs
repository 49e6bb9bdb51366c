//! Gives peers a witness, and generates crashes of those peers.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans with witnesses among those with `--lease`, and the share of their peers that have one.
const HAS_WITNESS: (f64, f64) = (0.7, 0.7);

/// The process that reports a peer's exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WitnessKind {
    /// The peer with this index. A report is lost if that peer does not run.
    Peer(usize),
    /// Each later process at the peer's address, until the host loses power.
    Successor,
    /// A client that opens one session to each seed.
    Supervisor {
        /// The seeds that never get the report.
        misses: BTreeSet<usize>,
    },
}

/// The witness of one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessPlan {
    /// The process that reports.
    pub kind: WitnessKind,
    /// The delay of each report after the exit, or after the start of a successor.
    pub delays: Vec<Duration>,
}

/// Sets the witnesses of `plan`, and returns the additional faults, unsorted.
pub(super) fn generate(plan: &mut Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 112);
    if !plan.has_leases() || !rng.random_bool(HAS_WITNESS.0) {
        return Vec::new();
    }
    for peer in 0..plan.swarm.peers {
        if rng.random_bool(HAS_WITNESS.1) {
            let witness = witness(rng, &plan.swarm, peer);
            plan.swarm.witnesses.insert(peer, witness);
        }
    }
    crashes(rng, plan, &Vec::from_iter(plan.swarm.witnesses.keys().copied()))
}

fn witness(rng: &mut ChaCha8Rng, swarm: &Swarm, peer: usize) -> WitnessPlan {
    let kind = match rng.random_range(0..3) {
        0 => WitnessKind::Peer((peer + rng.random_range(1..swarm.peers)) % swarm.peers),
        1 => WitnessKind::Successor,
        _ => {
            let share = if rng.random_bool(0.5) { 0.0 } else { 0.6 };
            let misses = (0..swarm.seeds + SPARE_SEEDS).filter(|_| rng.random_bool(share)).collect();
            WitnessKind::Supervisor { misses }
        }
    };
    let reports = if rng.random_bool(0.6) { 1 } else { rng.random_range(2..=4) };
    let delay = |_| match rng.random_range(0..4) {
        0 | 1 => Duration::ZERO,
        2 => Duration::from_micros(rng.random_range(0..200_000)),
        _ => Duration::from_millis(rng.random_range(200..20_000)),
    };
    WitnessPlan { kind, delays: (0..reports).map(delay).collect() }
}

/// Generates crashes and crash loops of some `peers`. Most are close to a fault that changes the seeds.
pub(super) fn crashes(rng: &mut ChaCha8Rng, plan: &Plan, peers: &[usize]) -> Vec<(u64, Fault)> {
    let until = plan.swarm.chaos.as_millis() as u64;
    let changes: Vec<u64> =
        plan.faults.iter().filter(|(_, it)| changes_seeds(it)).map(|(at, _)| *at).collect();
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(1..=4) {
        let Some(host) = peers.choose(rng).copied().map(Host::Peer) else { break };
        let mut at = match changes.choose(rng) {
            Some(change) if rng.random_bool(0.7) => {
                let within = if rng.random_bool(0.5) { 20 } else { 1_000 };
                (change + rng.random_range(0..2 * within)).saturating_sub(within)
            }
            _ => rng.random_range(1_000..until),
        };
        for _ in 0..if rng.random_bool(0.8) { 1 } else { 3 } {
            let downtime_max = if rng.random_bool(0.5) { 20 } else { 3_000 };
            let started = at + rng.random_range(1..downtime_max);
            faults.extend([(at, Fault::Kill(host)), (started, Fault::Start(host))]);
            at = started + rng.random_range(1..1_500);
        }
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

fn changes_seeds(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill(Host::Seed(_))
            | Fault::Start(Host::Seed(_))
            | Fault::Install(Host::Seed(_), _)
            | Fault::KillAllSeeds
            | Fault::DeposeLeader
            | Fault::AddSeed(_)
            | Fault::RemoveSeed(_)
            | Fault::ReplaceSeed(_)
            | Fault::Upgrade(..)
            | Fault::RestoreSeeds(_)
            | Fault::ForceNewCluster
            | Fault::RecoverFrom(_)
    )
}
