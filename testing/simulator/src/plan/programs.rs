//! Lets programs do the work of some peers, and generates quick restarts of those peers.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::exits::{WitnessKind, crashes};
use super::fault::{Fault, SPARE_SEEDS};
use crate::model::host::Host;

/// The share of plans with programs among those with work, and the share of their working peers that have them.
const HAS_PROGRAMS: (f64, f64) = (0.5, 0.8);

/// The programs of one peer. They do all its work, and outlive its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Programs {
    /// The longest renewal.
    pub renewal: Duration,
    /// What they do when their peer has restarted.
    pub reaction: Reaction,
    /// The lease that a restarted peer wants, if it differs from that of the first one.
    pub later_lease: Option<Duration>,
}

/// What a program does when its peer has restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reaction {
    /// It reclaims all its work.
    Reclaims,
    /// It has stopped half of its work meanwhile, and reclaims the rest.
    ReclaimsHalf,
    /// It works until its renewal ends and never returns. A new program competes in its place.
    StaysAway,
}

/// Sets the programs of `plan`, and returns the additional faults, unsorted.
pub(super) fn generate(plan: &mut Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 127);
    if !rng.random_bool(HAS_PROGRAMS.0) {
        return Vec::new();
    }
    for peer in 0..plan.swarm.peers {
        let is_work = |(_, fault): &(u64, Fault)| matches!(fault, Fault::Campaign(of, _) | Fault::JoinGroup(of, _) if *of == peer);
        if plan.faults.iter().any(is_work) && rng.random_bool(HAS_PROGRAMS.1) {
            let reactions =
                [Reaction::Reclaims, Reaction::Reclaims, Reaction::ReclaimsHalf, Reaction::StaysAway];
            let programs = Programs {
                renewal: Duration::from_millis(rng.random_range(200..4_500)),
                reaction: reactions[rng.random_range(0..reactions.len())],
                later_lease: rng.random_bool(0.3).then_some(Duration::from_millis(500)),
            };
            plan.swarm.programs.insert(peer, programs);
            // Such a peer's successor presents the bequest with its registration.
            plan.swarm.witnesses.retain(|of, witness| *of != peer || witness.kind != WitnessKind::Successor);
        }
    }
    let peers: Vec<usize> = plan.swarm.programs.keys().copied().collect();
    let mut faults = crashes(rng, plan, &peers);
    let starts: Vec<(u64, Fault)> =
        faults.iter().filter(|(_, it)| matches!(it, Fault::Start(_))).cloned().collect();
    // The heir then fails while the renewals of its predecessor last.
    if let Some((at, Fault::Start(heir @ Host::Peer(peer)))) = starts.choose(rng).cloned() {
        let at = at + rng.random_range(1..500);
        let seeds = (0..plan.swarm.seeds + SPARE_SEEDS).map(Host::Seed).collect();
        match rng.random_range(0..5) {
            0 => faults.extend([
                (at, Fault::Partition(seeds, vec![heir])),
                (at + rng.random_range(500..6_000), Fault::Heal),
            ]),
            1 => faults.push((at, Fault::Pause(heir, Duration::from_millis(rng.random_range(100..6_000))))),
            2 => faults
                .extend([(at, Fault::Leave(peer)), (at + rng.random_range(1..6_000), Fault::Start(heir))]),
            _ => {}
        }
    }
    faults.retain(|(at, _)| u128::from(*at) < plan.swarm.chaos.as_millis());
    faults
}
