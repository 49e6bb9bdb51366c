//! Runs a scenario: starts a cluster, injects a fault and measures the result.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::{Address, Instant};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{SimEvent, Simulation};
use crate::check::measure::{Measurement, ScenarioResult};
use crate::check::report::Violation;
use crate::invariants::overlay_components;
use crate::model::host::Host;
use crate::plan::script::{Script, choose};

/// The cluster's age when the fault is injected. Seeds ignore absent members for the first 10 s.
const WARM_UP: Duration = Duration::from_secs(12);

/// The interval between checks of the overlay's connectivity.
const CHECK_EVERY: Duration = Duration::from_millis(20);

impl Simulation {
    /// Runs a script and returns its measurements.
    pub(crate) fn run_script(mut self, script: &Script) -> Result<ScenarioResult, Violation> {
        self.run_until(Instant::START + self.plan.swarm.start_within)?;
        self.run_until_converged()?;
        self.run_until(self.now + WARM_UP)?;
        let links = |process: &super::Process<_, _>| {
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
        Ok(measure.map(|measure| measure.finish(&sent, survivors.len(), reconnected)).unwrap_or_default())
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
