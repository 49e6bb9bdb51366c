//! Generates a peer that must send several campaigns of one election again, because the seeds have lost them.
//!
//! A lease that runs out makes a peer withdraw its campaigns itself. The seeds end them without its knowledge only if its
//! lease ends early, and independent faults almost never combine that with two waiting campaigns and a long cut.
//!
//! It has its own RNG, so that it does not change the other plans.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::fault::Fault;
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans that begin with this sequence.
const HAS_SEQUENCE: f64 = 0.15;

/// The election of the sequence. No other generator uses it.
const ELECTION: usize = 3;

/// Sometimes puts the sequence before `faults`. They are delayed, because most of them would end a lease on the way.
pub(super) fn prepend(rng_seed: u64, swarm: &mut Swarm, faults: &mut Vec<(u64, Fault)>) {
    let rng = &mut ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 31);
    let is_possible =
        !swarm.lease.is_zero() && swarm.peers > 1 && swarm.seeds % 2 == 1 && swarm.old_programs.is_empty();
    if !is_possible || !rng.random_bool(HAS_SEQUENCE) {
        return;
    }
    let lease = swarm.lease.as_millis() as u64;
    let cut = |first: usize| Fault::CutOutgoing(1, (first..=swarm.seeds).map(Host::Seed).collect());
    // Each step has the time that the one before it needs.
    let steps = [
        (swarm.start_within.as_millis() as u64 + 3_000, Fault::Campaign(0, ELECTION)),
        (500, Fault::Campaign(1, ELECTION)),
        (0, Fault::Campaign(1, ELECTION)),
        // The peer reaches the smallest majority, so a further seed ends its lease.
        (500, cut(swarm.seeds / 2 + 1)),
        (lease, Fault::AddSeed(swarm.seeds)),
        (lease / 2 + 3_000, cut(0)),
        (0, Fault::Resign(0, ELECTION)),
        (0, Fault::Campaign(0, ELECTION)),
        (5 * lease + 5_000, Fault::Heal),
        (lease + 4_000, Fault::Resign(0, ELECTION)),
        (500, Fault::Resign(1, ELECTION)),
    ];
    let mut at = 0;
    let sequence = steps.map(|(pause, fault)| {
        at += pause + rng.random_range(1..500);
        (at, fault)
    });
    faults.iter_mut().for_each(|(time, _)| *time += at);
    faults.splice(..0, sequence);
    swarm.chaos += Duration::from_millis(at);
}
