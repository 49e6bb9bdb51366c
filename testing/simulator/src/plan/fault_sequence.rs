//! Fault sequences that independent random faults would rarely produce.
//!
//! Examples are twenty peers that return within a second, or a seed that is replaced while another loses its disk. By
//! chance, such a sequence occurs in about one of 10,000 runs. So some plans get one or two in addition to their other
//! faults.

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use std::time::Duration;

use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;

/// A kind of sequence of related faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultSequence {
    /// Many peers are killed or paused at once, and all return within a second of each other.
    MassReturn,
    /// All peers are killed and restarted at once. Half of them are killed and restarted again while they join.
    MassJoin,
    /// Seeds are added, removed and replaced while other seeds crash or lose their data directories.
    SeedsChangeAmongLosses,
    /// Successive elections have no winner, while peers join and die.
    ElectionsFail,
}

impl FaultSequence {
    /// All kinds of sequences.
    pub const ALL: [FaultSequence; 4] = [
        FaultSequence::MassReturn,
        FaultSequence::MassJoin,
        FaultSequence::SeedsChangeAmongLosses,
        FaultSequence::ElectionsFail,
    ];

    /// Returns the name of the sequence's coverage mark.
    pub fn name(self) -> &'static str {
        match self {
            FaultSequence::MassReturn => "sequence_mass_return",
            FaultSequence::MassJoin => "sequence_mass_join",
            FaultSequence::SeedsChangeAmongLosses => "sequence_seeds_change_among_losses",
            FaultSequence::ElectionsFail => "sequence_elections_fail",
        }
    }

    /// Chooses one or two sequences.
    pub(super) fn generate(rng: &mut ChaCha8Rng) -> Vec<FaultSequence> {
        let mut sequences = FaultSequence::ALL.to_vec();
        sequences.shuffle(rng);
        sequences.truncate(rng.random_range(1..=2));
        sequences
    }

    /// Generates the sequence's faults, each with its time in milliseconds from the start of the run.
    pub(super) fn faults(self, rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let until = swarm.chaos.as_millis() as u64;
        let begin = rng.random_range(until / 5..until / 2);
        let mut faults = match self {
            FaultSequence::MassReturn => FaultSequence::mass_return(rng, swarm),
            FaultSequence::MassJoin => FaultSequence::mass_join(rng, swarm),
            FaultSequence::SeedsChangeAmongLosses => FaultSequence::seeds_change(rng, swarm),
            FaultSequence::ElectionsFail => FaultSequence::elections_fail(rng, swarm),
        };
        faults.iter_mut().for_each(|(at, _)| *at = (*at + begin).min(until - 1));
        faults
    }

    fn sample_peers(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<usize> {
        let share = rng.random_range(0.4..1.0);
        (0..swarm.peers).filter(|_| rng.random_bool(share)).collect()
    }

    fn mass_return(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let is_paused = rng.random_bool(0.5);
        let away = rng.random_range(50..7_000);
        let within = rng.random_range(1..1_000);
        let mut faults = Vec::new();
        for peer in FaultSequence::sample_peers(rng, swarm) {
            let back = away + rng.random_range(0..within);
            if is_paused {
                faults.push((0, Fault::Pause(Host::Peer(peer), Duration::from_millis(back))));
            } else {
                faults.push((rng.random_range(0..30), Fault::Kill(Host::Peer(peer))));
                faults.push((back, Fault::Start(Host::Peer(peer))));
            }
        }
        if rng.random_bool(0.5) {
            // One seed is down or has just restarted when the peers return.
            let seed = Host::Seed(rng.random_range(0..swarm.seeds));
            faults.push((away.saturating_sub(100), Fault::Kill(seed)));
            faults.push((away + rng.random_range(0..2_000), Fault::Start(seed)));
        }
        faults
    }

    fn mass_join(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let mut faults = Vec::new();
        for peer in 0..swarm.peers {
            faults.push((0, Fault::Kill(Host::Peer(peer))));
            let joined = 3_000 + rng.random_range(0..200);
            faults.push((joined, Fault::Start(Host::Peer(peer))));
            if rng.random_bool(0.5) {
                // Kill the peer during its registration or just after it.
                let ended = joined + rng.random_range(0..600);
                faults.push((ended, Fault::Kill(Host::Peer(peer))));
                faults.push((ended + rng.random_range(0..500), Fault::Start(Host::Peer(peer))));
            }
        }
        faults
    }

    fn seeds_change(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let mut faults = Vec::new();
        let mut at = 0;
        let all = swarm.seeds + SPARE_SEEDS;
        for _ in 0..rng.random_range(3..12) {
            let seed = rng.random_range(0..swarm.seeds);
            let any = rng.random_range(0..all);
            let fault = match rng.random_range(0..9) {
                0 => Fault::Wipe(seed),
                1 | 2 => Fault::ReplaceSeed(any),
                3 => Fault::AddSeed(swarm.seeds + rng.random_range(0..SPARE_SEEDS)),
                4 => Fault::RemoveSeed(any),
                5 => Fault::Kill(Host::Seed(any)),
                6 => Fault::Start(Host::Seed(any)),
                7 => Fault::DeposeLeader,
                _ => Fault::Cut(Host::Seed(seed), Host::Seed((seed + 1) % swarm.seeds)),
            };
            faults.push((at, fault.clone()));
            if let Fault::Wipe(lost) = fault {
                faults.push((at + rng.random_range(50..3_000), Fault::ReplaceSeed(lost)));
            }
            at += rng.random_range(0..1_500);
        }
        faults.push((at, Fault::Heal));
        faults
    }

    fn elections_fail(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let mut faults = Vec::new();
        let mut at = 0;
        for _ in 0..rng.random_range(3..15) {
            let voters = (0..swarm.seeds).filter(|_| rng.random_bool(0.6)).collect();
            faults.push((at, Fault::FailElection(voters)));
            let peer = Host::Peer(rng.random_range(0..swarm.peers));
            if rng.random_bool(0.5) {
                faults.push((at + rng.random_range(0..400), Fault::Kill(peer)));
                faults.push((at + rng.random_range(0..2_000), Fault::Start(peer)));
            }
            at += rng.random_range(20..900);
        }
        faults
    }
}
