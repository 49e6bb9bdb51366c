//! Plans: the options and faults that determine a run.

mod additions;
mod broadcasts;
mod elections;
pub mod exits;
pub mod fault;
pub mod fault_sequence;
pub mod file;
mod holders;
pub mod injected_bug;
pub mod knobs;
mod leases;
pub mod programs;
mod recoveries;
mod resubmissions;
pub(crate) mod script;
mod services;
mod shard_groups;
mod sites;
pub mod swarm;
pub mod teams;
mod tolerances;
pub mod trigger;
mod versions;

use std::fmt;
use std::time::Duration;

use coterie_common::Version;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use self::fault::Fault;
use self::fault_sequence::FaultSequence;
use self::injected_bug::InjectedBug;
use self::knobs::KnobFactors;
use self::swarm::Swarm;
use crate::model::host::Host;
use crate::model::machine::CpuModel;

/// The share of plans with fault sequences.
const HAS_SEQUENCES: f64 = 0.3;

/// The share of plans in which seeds behave as if they had thousands of sessions.
const IS_CROWDED: f64 = 0.1;

/// The share of plans with a secure cluster.
const IS_SECURE: f64 = 0.25;

/// The complete description of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The RNG seed, which determines every random choice during the run.
    pub rng_seed: u64,
    /// The options of the run.
    pub swarm: Swarm,
    /// The faults, each with its time in milliseconds.
    pub faults: Vec<(u64, Fault)>,
    /// The fault sequences that are included in `faults`.
    pub sequences: Vec<FaultSequence>,
    /// A bug to inject, to check that an invariant detects it.
    #[serde(skip)]
    pub injected_bug: Option<InjectedBug>,
    /// The host whose messages are corrupted in transit.
    #[serde(skip)]
    pub garbled: Option<Host>,
}

/// The part of a plan that remains after shrinking. The fields correspond to command-line options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restriction {
    /// The number of peers to keep.
    pub peers: Option<usize>,
    /// The indices of the faults to keep.
    pub keep: Option<Vec<usize>>,
    /// The time in milliseconds at which fault injection ends.
    pub until: Option<u64>,
}

impl Plan {
    /// Generates the plan for an RNG seed.
    pub fn generate(rng_seed: u64) -> Self {
        let mut plan = Plan::of_membership(rng_seed);
        if plan.swarm.cpu_model.is_none() {
            for generate in [
                leases::generate,
                elections::generate,
                recoveries::generate,
                services::generate,
                shard_groups::generate,
            ] {
                plan.faults.extend(generate(&plan));
                plan.faults.sort_by_key(|(at, _)| *at);
            }
            let of_teams = teams::generate(&mut plan);
            plan.faults.extend(of_teams);
            plan.faults.sort_by_key(|(at, _)| *at);
            broadcasts::add(rng_seed, &mut plan.swarm, &mut plan.faults);
            resubmissions::prepend(rng_seed, &mut plan.swarm, &mut plan.faults);
            plan.swarm.pause_tolerances = tolerances::generate(&plan);
            plan.swarm.saves_views =
                ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 113).random_bool(0.5);
            plan.faults.extend(sites::generate(&plan));
            let crashes = exits::generate(&mut plan);
            plan.faults.extend(crashes);
            let races = holders::generate(&mut plan);
            plan.faults.extend(races);
            let restarts = programs::generate(&mut plan);
            plan.faults.extend(restarts);
            plan.faults.sort_by_key(|(at, _)| *at);
        }
        plan
    }

    /// Returns whether a seed may run with `--lease` at some time.
    pub fn has_leases(&self) -> bool {
        let enables = |(_, fault): &(u64, Fault)| matches!(fault, Fault::SetLease(lease) if !lease.is_zero());
        !self.swarm.lease.is_zero() || self.faults.iter().any(enables)
    }

    /// Returns whether the seeds grant leases at the end. At cluster version 8, they need `--lease` for that.
    fn grants_leases(&self) -> bool {
        self.has_leases() || !self.swarm.may_be_at_old_version()
    }

    /// Generates the options for an RNG seed, and the faults that concern processes, the network and versions.
    fn of_membership(rng_seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(rng_seed);
        let mut swarm = Swarm::generate(&mut rng);
        let mut faults = Fault::generate(&mut rng, &swarm);
        // Sampled last, so that the plans that tests name by RNG seed do not change.
        swarm.has_random_knobs = rng.random_bool(0.5);
        // These use separate RNGs for the same reason.
        swarm.is_crowded = ChaCha8Rng::seed_from_u64(!rng_seed).random_bool(IS_CROWDED);
        swarm.is_secure = ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 1).random_bool(IS_SECURE);
        swarm.sample_lease(&mut ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 2));
        if rng.random_bool(0.1) {
            return Plan::triggered(rng_seed, &swarm, &mut rng);
        }
        let sequences =
            if rng.random_bool(HAS_SEQUENCES) { FaultSequence::generate(&mut rng) } else { Vec::new() };
        faults.extend(sequences.iter().flat_map(|sequence| sequence.faults(&mut rng, &swarm)));
        faults.extend(additions::generate(rng_seed, &swarm));
        faults.extend(versions::generate(rng_seed, &mut swarm, Version::LATEST));
        faults.sort_by_key(|(at, _)| *at);
        Plan { sequences, ..Plan::new(rng_seed, swarm, faults) }
    }

    /// Generates a plan with CPU contention whose only faults are temporary overloads (triggers). It tests recovery
    /// from overload.
    fn triggered(rng_seed: u64, base: &Swarm, rng: &mut ChaCha8Rng) -> Self {
        let mut swarm = Swarm { overlay: base.overlay, ..Swarm::calm(base.seeds, base.peers) };
        swarm.chaos = Duration::from_secs(rng.random_range(60..150));
        let cpu_model = CpuModel::generate(rng);
        let faults = Fault::triggers(rng, &swarm, &cpu_model);
        swarm.cpu_model = Some(cpu_model);
        Plan::new(rng_seed, swarm, faults)
    }

    /// Generates the plan for an RNG seed with a given number of peers.
    pub fn large(rng_seed: u64, peers: usize) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(rng_seed);
        let mut swarm = Swarm::generate(&mut rng);
        swarm.peers = peers;
        swarm.max_neighbours = 16;
        // If all peers started at once, the run would test only the registration queue.
        swarm.start_within = Duration::from_millis(2 * peers as u64);
        swarm.chaos += swarm.start_within;
        let faults = Fault::generate(&mut rng, &swarm);
        Plan::new(rng_seed, swarm, faults)
    }

    /// Creates a plan from explicit options and faults. Draws the factors of random knobs, unless the options have them.
    pub fn new(rng_seed: u64, mut swarm: Swarm, faults: Vec<(u64, Fault)>) -> Self {
        if swarm.has_random_knobs {
            swarm.knobs.get_or_insert_with(|| knobs::generate(rng_seed));
        }
        Plan { rng_seed, swarm, faults, sequences: Vec::new(), injected_bug: None, garbled: None }
    }

    /// Returns the factors of the knobs, or `None` if all have their defaults.
    pub fn knob_factors(&self) -> Option<KnobFactors> {
        let stored = || self.swarm.knobs.clone().unwrap_or_else(|| knobs::of_older_plan(self.rng_seed));
        self.swarm.has_random_knobs.then(stored)
    }

    /// Returns the part of the plan that `to` keeps.
    pub fn restricted(&self, to: &Restriction) -> Plan {
        let peers = to.peers.unwrap_or(self.swarm.peers);
        let exists = |host: &Host| match host {
            Host::Peer(index) => *index < peers,
            Host::Seed(_) => true,
        };
        let kept = |place: &usize| to.keep.as_ref().is_none_or(|keep| keep.contains(place));
        let until = to.until.unwrap_or(u64::MAX);
        let faults = self.faults.iter().enumerate().filter(|(place, _)| kept(place)).map(|(_, fault)| fault);
        let faults =
            faults.filter(|(at, fault)| *at <= until && fault.hosts().iter().all(exists)).cloned().collect();
        let mut swarm = self.swarm.clone();
        swarm.peers = peers;
        swarm.chaos = swarm.chaos.min(Duration::from_millis(until));
        Plan { faults, swarm, ..self.clone() }
    }
}

impl fmt::Display for Restriction {
    /// Formats the restriction as options of `simulate`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(peers) = self.peers {
            write!(f, " --peers {peers}")?;
        }
        if let Some(keep) = &self.keep {
            let indices: Vec<String> = keep.iter().map(ToString::to_string).collect();
            write!(f, " --keep {}", if indices.is_empty() { "none".to_owned() } else { indices.join(",") })?;
        }
        match self.until {
            Some(until) => write!(f, " --until {until}ms"),
            None => Ok(()),
        }
    }
}
