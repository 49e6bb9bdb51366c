//! Mixes plain members with holders of different leases, and generates races with a member's first grant.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::Plan;
use super::fault::Fault;
use crate::model::host::Host;

/// The share of plans in which the peers differ in their leases.
const IS_MIXED: f64 = 0.7;

/// The share of plans whose seeds keep their default pause tolerance.
const IS_TOLERANT: f64 = 0.3;

/// The share of a plan's faults of the seeds that race with a first grant.
const HAS_RACE: f64 = 0.5;

/// Chooses the leases and the default tolerance of `plan`. Returns the additional faults, unsorted.
pub(super) fn generate(plan: &mut Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 126);
    plan.swarm.has_default_tolerance = rng.random_bool(IS_TOLERANT);
    if !plan.grants_leases() || !rng.random_bool(IS_MIXED) {
        return Vec::new();
    }
    for peer in 0..plan.swarm.peers {
        let own = rng.random_bool(0.3).then(|| Duration::from_millis(rng.random_range(200..6_000)));
        plan.swarm.own_leases.insert(peer, own);
    }
    let plain: Vec<usize> =
        plan.swarm.own_leases.iter().filter(|(_, it)| it.is_none()).map(|(peer, _)| *peer).collect();
    let mut faults = Vec::new();
    for (at, fault) in &plan.faults {
        let peer = match fault {
            Fault::Kill(Host::Peer(peer))
            | Fault::PowerOff(Host::Peer(peer))
            | Fault::Pause(Host::Peer(peer), _) => *peer,
            Fault::Kill(Host::Seed(_))
            | Fault::KillAllSeeds
            | Fault::DeposeLeader
            | Fault::AddSeed(_)
            | Fault::RemoveSeed(_)
            | Fault::BackUpSeeds
            | Fault::RestoreSeeds(_)
            | Fault::ForceNewCluster
            | Fault::Partition(..)
                if !plain.is_empty() =>
            {
                plain[rng.random_range(0..plain.len())]
            }
            _ => continue,
        };
        if rng.random_bool(HAS_RACE) {
            // The request, its commit and the grant take a few round trips, whose length differs between plans.
            let within = 1 << rng.random_range(1..10);
            faults.push((
                (at + rng.random_range(0..within / 2)).saturating_sub(rng.random_range(0..within)),
                Fault::RequestLease(peer),
            ));
        }
    }
    faults
}
