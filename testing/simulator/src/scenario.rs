//! Fault scenarios from papers on membership systems.
//!
//! (a) to (c) come from Rapid (Suresh et al., USENIX ATC 2018, section 7), (d) from Lifeguard (Dadgar, Phillips and
//! Currey, 2018), and (e) from HyParView (Leitão, Pereira and Rodrigues, DSN 2007). (f) is (e) with the best-connected
//! peers first. Each scenario starts a healthy cluster, injects one fault, and measures from that moment on.

use std::time::Duration;

use crate::check::checker::Checker;
use crate::check::measure::ScenarioResult;
use crate::check::report::Violation;
use crate::invariants;
use crate::plan::Plan;
use crate::plan::script::{Choice, Script, ScriptFault};
use crate::plan::swarm::Swarm;
use crate::sim::Simulation;
use crate::sink::Sink;

/// The number of broadcasts that are sent in the first second after a mass death.
const MESSAGES: usize = 1_000;

/// A fault scenario to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "command", derive(clap::ValueEnum))]
pub enum Scenario {
    /// (a) 10 peers crash at once: one row kills their processes, and one powers off their hosts
    Crash,
    /// (b) 10 peers lose all incoming packets for 20 s, then receive normally for 20 s, repeatedly
    Deaf,
    /// (c) 1 % of the peers lose 80 % of their packets in both directions
    Lossy,
    /// (d) 1, 4, 16 and 32 of 100 peers pause for random durations
    Stopped,
    /// (e) 10 to 95 % of the peers are killed at once
    Killed,
    /// (f) like `killed`, but the peers with the most links are killed first
    Hubs,
}

impl Scenario {
    /// Returns the cluster size and script of each row of the scenario's table.
    fn rows(self, peers: usize) -> Vec<(usize, Script)> {
        let script = |fault, count, seconds, messages| Script {
            count,
            choice: if self == Scenario::Hubs { Choice::Hubs } else { Choice::Random },
            time: Duration::from_secs(seconds),
            messages,
            fault,
        };
        let shares = [10, 20, 30, 40, 50, 60, 70, 80, 90, 95];
        match self {
            Scenario::Crash => [ScriptFault::Killed, ScriptFault::PoweredOff]
                .map(|fault| (peers, script(fault, 10, 30, 0)))
                .to_vec(),
            Scenario::Deaf => vec![(peers, script(ScriptFault::InboundDropped, 10, 160, 0))],
            Scenario::Lossy => vec![(peers, script(ScriptFault::Lossy, (peers / 100).max(1), 160, 0))],
            Scenario::Stopped => {
                [1, 4, 16, 32].map(|count| (100, script(ScriptFault::Paused, count, 120, 0))).to_vec()
            }
            Scenario::Killed | Scenario::Hubs => shares
                .map(|share| (peers, script(ScriptFault::Killed, peers * share / 100, 60, MESSAGES)))
                .to_vec(),
        }
    }

    /// Runs the scenario with `peers` peers, and passes each row to `show` as soon as it is measured.
    pub fn run(
        self,
        rng_seed: u64,
        peers: usize,
        mut show: impl FnMut(usize, &ScenarioResult),
    ) -> Result<(), Violation> {
        for (peers, script) in self.rows(peers) {
            let mut swarm = Swarm::calm(3, peers);
            swarm.start_within = Duration::from_millis(2 * peers as u64);
            let plan = Plan::new(rng_seed, swarm, Vec::new());
            let sim = Simulation::new(plan, Checker::new(invariants::all()), Sink::discard());
            let measured = sim.run_script(&script)?;
            show(peers, &measured);
        }
        Ok(())
    }
}
