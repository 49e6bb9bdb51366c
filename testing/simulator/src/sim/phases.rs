//! The phases of a run: start, fault injection, healing and convergence. A scenario instead starts a cluster, injects
//! one fault and measures the result.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::knob::{KnobOverride, override_knobs};
use coterie_common::{Address, Instant};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::Simulation;
use super::queue::SimEvent;
use crate::check::measure::{Measurement, ScenarioResult};
use crate::check::report::Violation;
use crate::invariants::overlay_components;
use crate::model::host::Host;
use crate::model::process::Process;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;
use crate::plan::script::{Script, choose};

/// The time limit for convergence. It covers the longest backoff, 60 s, and the work after it.
const CONVERGES_WITHIN: Duration = Duration::from_secs(150);

/// The time limit for convergence with random knobs, which are at most four times their defaults.
const CONVERGES_WITHIN_RANDOM_KNOBS: Duration = Duration::from_secs(600);

/// The length of a time slice, and the interval between convergence checks.
const SLICE: Duration = Duration::from_millis(250);

/// The cluster's age when the fault is injected. Seeds ignore absent members for the first 10 s.
const WARM_UP: Duration = Duration::from_secs(12);

/// The interval between checks of the overlay's connectivity.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The phase of a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum RunPhase {
    /// Faults are being injected.
    Chaos,
    /// Only the cuts of outgoing connections remain. They must stop blocking the other peers by `until`.
    OutgoingCut { until: Instant },
    /// All faults are healed, and the cluster must converge by `until`. This phase runs twice: before and after the
    /// final broadcasts.
    Converging { until: Instant, has_broadcast: bool },
    /// The cluster has converged.
    Finished,
}

impl Simulation {
    pub(super) fn schedule_starts(&mut self) {
        let most = self.plan.swarm.seeds_within.as_millis() as u64;
        for index in 0..self.plan.swarm.seeds {
            self.seeds[index].is_listed = true;
            let at = Instant::START + Duration::from_millis(self.rng.random_range(0..most));
            self.schedule(at, SimEvent::Fault(Fault::Start(Host::Seed(index))));
        }
        let most = self.plan.swarm.start_within.as_micros() as u64;
        for index in 0..self.peers.len() {
            let at = Instant::START + Duration::from_micros(self.rng.random_range(0..=most));
            self.schedule(at, SimEvent::Fault(Fault::Start(Host::Peer(index))));
        }
    }

    /// Heals the network except for the cuts of outgoing connections, resumes paused processes and restarts seeds.
    /// Outdated seeds get a newer program, and all get the latest `--lease`. Dead peers stay dead.
    fn end_chaos(&mut self) {
        self.heal_all_but_outgoing();
        self.end_seeds_with_former_lease();
        (0..self.seeds.len()).for_each(|index| self.use_own_directory(index));
        self.upgrade_outdated_seeds();
        (0..self.seeds.len()).for_each(|index| self.start_seed(index));
        (0..self.seeds.len()).for_each(|index| self.resume(Host::Seed(index)));
        (0..self.peers.len()).for_each(|index| self.resume(Host::Peer(index)));
        self.end_large_tags();
        (0..self.peers.len()).for_each(|index| self.update_reached(index));
        self.update_calm();
    }

    /// Applies this run's knob values until the returned guard is dropped.
    pub(super) fn turn_knobs(&self) -> KnobOverride {
        let usual = self.plan.swarm.forced_knobs();
        let forced = self.plan.injected_bug.map_or(usual, InjectedBug::forced_knobs);
        override_knobs(self.knobs.clone(), forced)
    }

    /// Advances the simulation by at most 250 ms.
    pub fn run_slice(&mut self) -> Result<(), Violation> {
        let _turned = self.turn_knobs();
        match self.phase {
            RunPhase::Chaos => {
                let end = Instant::START + self.plan.swarm.chaos;
                self.run_until((self.now + SLICE).min(end))?;
                if self.now >= end {
                    self.end_chaos();
                    let until = self.now + self.converges_within();
                    self.phase = if self.traffic.network.outgoing_cuts().is_empty() {
                        RunPhase::Converging { until, has_broadcast: false }
                    } else {
                        RunPhase::OutgoingCut { until }
                    };
                    self.end_hanging_releases();
                }
            }
            RunPhase::OutgoingCut { until } => {
                if self.poll_until(until, "all other faults", Self::find_blocked)? {
                    self.apply_fault(&Fault::Heal);
                    let until = self.now + self.converges_within();
                    self.phase = RunPhase::Converging { until, has_broadcast: false };
                }
            }
            RunPhase::Converging { until, has_broadcast } => {
                if self.poll_converged(until)? {
                    self.phase = if has_broadcast {
                        RunPhase::Finished
                    } else {
                        self.send_final_broadcasts();
                        RunPhase::Converging {
                            until: self.now + self.converges_within(),
                            has_broadcast: true,
                        }
                    };
                }
            }
            RunPhase::Finished => {}
        }
        Ok(())
    }

    /// Returns the time limit for convergence. A recovery and a removal first wait for a lease to end.
    fn converges_within(&self) -> Duration {
        let has_random_knobs = self.plan.swarm.has_random_knobs;
        2 * self.operator.longest_lease()
            + if has_random_knobs { CONVERGES_WITHIN_RANDOM_KNOBS } else { CONVERGES_WITHIN }
    }

    /// Returns whether the run has finished.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, RunPhase::Finished)
    }

    /// Makes some members send a broadcast that every peer must receive.
    fn send_final_broadcasts(&mut self) {
        let is_member =
            |index: &usize| self.peers[*index].core.as_ref().is_some_and(|c| c.incarnation().is_some());
        let members: Vec<usize> = (0..self.peers.len()).filter(is_member).collect();
        for index in members.iter().step_by((members.len() / 3).max(1)).copied() {
            if let Some(content) = self.broadcast(index) {
                self.broadcasts.record_final(self.peers[index].address, content);
            }
        }
    }

    /// Runs until the cluster has converged according to every invariant.
    fn run_until_converged(&mut self) -> Result<(), Violation> {
        let until = self.now + self.converges_within();
        while !self.poll_converged(until)? {}
        Ok(())
    }

    /// Runs one slice and returns whether the cluster has converged. Fails if it has not converged by `until`.
    fn poll_converged(&mut self, until: Instant) -> Result<bool, Violation> {
        self.poll_until(until, "all faults", Self::find_unconverged)
    }

    /// Runs one slice and returns whether `find` finds no problem. Fails if it still finds one at `until`. `healed`
    /// names the faults that have ended.
    fn poll_until(
        &mut self,
        until: Instant,
        healed: &str,
        find: fn(&Self) -> Option<(&'static str, String)>,
    ) -> Result<bool, Violation> {
        self.run_until(self.now + SLICE)?;
        if self.operator.is_recovering() {
            return Ok(false);
        }
        self.restart_abandoned_peers();
        self.stop_revoked_peers_without_seeds();
        self.stop_surplus_peers();
        match find(self) {
            None => Ok(true),
            Some((invariant, message)) if self.now >= until => {
                let message = format!(
                    "not converged {:?} after {healed} were healed: {message}",
                    self.converges_within()
                );
                Err(Violation { invariant, at: self.now, message })
            }
            Some(_) => Ok(false),
        }
    }

    // ---- scenarios ----

    /// Runs a script and returns its measurements.
    pub(crate) fn run_script(mut self, script: &Script) -> Result<ScenarioResult, Violation> {
        self.run_until(Instant::START + self.plan.swarm.start_within)?;
        self.run_until_converged()?;
        self.run_until(self.now + WARM_UP)?;
        let links = |process: &Process<_, _>| {
            process.core.as_ref().map_or(0, |core: &coterie_peer::core::Peer| core.neighbours().len())
        };
        let links: Vec<usize> = self.peers.iter().map(links).collect();
        let faulty = choose(script, &links, self.plan.rng_seed);
        let begin = self.now;
        let addresses: BTreeSet<Address> = faulty.iter().map(|index| Host::Peer(*index).address()).collect();
        self.checker.begin_measure(Measurement::new(begin, addresses));
        for (at, fault) in script.faults(&faulty, &mut self.rng) {
            self.schedule(begin + Duration::from_millis(at), SimEvent::Fault(fault));
        }
        let survivors: Vec<usize> = (0..self.peers.len()).filter(|index| !faulty.contains(index)).collect();
        let sent = self.send_broadcasts(script.messages, &survivors)?;
        let reconnected = self.watch_overlay(begin + script.time)?;
        let measure = self.checker.end_measure();
        Ok(measure.map_or_default(|measure| measure.finish(&sent, survivors.len(), reconnected)))
    }

    /// Sends `count` broadcasts from random survivors, about one per millisecond.
    fn send_broadcasts(
        &mut self,
        count: usize,
        survivors: &[usize],
    ) -> Result<Vec<(Address, Bytes)>, Violation> {
        let mut sent = Vec::new();
        for _ in 0..count {
            let next = self.now + Duration::from_micros(self.rng.random_range(500..1_500));
            self.run_until(next)?;
            let Some(origin) = survivors.choose(&mut self.rng).copied() else { break };
            let content = self.broadcast(origin);
            sent.extend(content.map(|content| (Host::Peer(origin).address(), content)));
        }
        Ok(sent)
    }

    /// Runs until `end`. If the overlay is connected then, returns the time since which it has been connected.
    fn watch_overlay(&mut self, end: Instant) -> Result<Option<Instant>, Violation> {
        let mut since = None;
        while self.now < end {
            self.run_until(self.now + CHECK_EVERY)?;
            let components =
                overlay_components(self.peers.iter().map(|process| (process.address, process.core.as_ref())));
            since = if components.len() <= 1 { since.or(Some(self.now)) } else { None };
        }
        Ok(since)
    }
}
