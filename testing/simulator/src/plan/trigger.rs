//! Triggers: temporary disturbances that test for metastable failures.
//!
//! In a metastable failure, overload outlasts its cause because the extra work creates more work (Bronson et al.,
//! *Metastable Failures in Distributed Systems*, 2021). So every trigger ends, and 10 s later no suspicion may remain.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::swarm::Swarm;
use crate::model::machine::CpuModel;

/// A temporary disturbance that affects many nodes at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Trigger {
    /// Other programs take the CPU, so every step is slower by this factor.
    StealCpu(u32, Duration),
    /// All nodes pause, as during the migration of a virtual machine.
    PauseAll(Duration),
    /// Every peer sends this number of broadcasts, one per millisecond.
    Flood(u32),
    /// These peers send each neighbour a vote request about every member at once. Coterie's peers keep to a budget, but
    /// another implementation may not.
    VoteRequests(Vec<usize>),
    /// These peers are killed at once.
    MassDeath(Vec<usize>),
    /// All stopped peers start at once.
    MassJoin,
    /// Every disk is slower by this factor.
    SlowDisks(u32, Duration),
    /// The seeds can reach each other but no peer.
    IsolateSeeds(Duration),
}

impl Trigger {
    /// Generates a random trigger.
    pub(super) fn generate(rng: &mut ChaCha8Rng, swarm: &Swarm, cpu_model: &CpuModel) -> Self {
        let duration = Duration::from_millis(rng.random_range(1_000..10_000));
        match rng.random_range(0..8) {
            0 => Trigger::StealCpu(rng.random_range(20..400), duration),
            1 => Trigger::PauseAll(duration),
            2 => Trigger::Flood(rng.random_range(1..=cpu_model.flood_messages(swarm.peers))),
            3 => Trigger::MassDeath((0..swarm.peers).filter(|_| rng.random_bool(0.4)).collect()),
            4 => Trigger::MassJoin,
            5 => Trigger::SlowDisks(rng.random_range(10..100), duration),
            6 => Trigger::VoteRequests((0..swarm.peers).filter(|_| rng.random_bool(0.3)).collect()),
            _ => Trigger::IsolateSeeds(duration),
        }
    }

    /// Returns the name of the trigger's coverage mark.
    pub fn name(&self) -> &'static str {
        match self {
            Trigger::StealCpu(..) => "trigger_steal_cpu",
            Trigger::PauseAll(_) => "trigger_pause_all",
            Trigger::Flood(_) => "trigger_flood",
            Trigger::VoteRequests(_) => "trigger_vote_requests",
            Trigger::MassDeath(_) => "trigger_mass_death",
            Trigger::MassJoin => "trigger_mass_join",
            Trigger::SlowDisks(..) => "trigger_slow_disks",
            Trigger::IsolateSeeds(_) => "trigger_isolate_seeds",
        }
    }

    /// Returns the duration of the trigger.
    pub fn duration(&self) -> Duration {
        match self {
            Trigger::StealCpu(_, time)
            | Trigger::PauseAll(time)
            | Trigger::SlowDisks(_, time)
            | Trigger::IsolateSeeds(time) => *time,
            Trigger::Flood(messages) => Duration::from_millis(u64::from(*messages)),
            Trigger::VoteRequests(_) | Trigger::MassDeath(_) | Trigger::MassJoin => Duration::ZERO,
        }
    }
}
