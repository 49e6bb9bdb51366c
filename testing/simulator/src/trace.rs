//! Traces for the browser page: every log event, fault and frame of a scripted run.
//!
//! ```text
//! script                  trace, one line per event
//!   run 7                      0.412 seed 0 LEADER leader=10.0.0.1:7000 term=2
//!   nodes 3 9               5000.000 -- Kill(Peer(4))
//!   until 20000             5000.311 > 5001.127 peer 2 > seed 0 Hint
//!   5000 kill peer 4        5000.311 ~ peer 2 sessions=2 probes=1 unwell=1
//! ```
//!
//! The same script always produces the same trace. The page therefore rewinds by showing earlier lines, and injects a
//! fault by adding it to the script and requesting a new trace.

use std::str::FromStr;
use std::time::Duration;

use crate::check::checker::Checker;
use crate::check::report::Violation;
use crate::invariants;
use crate::model::host::Host;
use crate::plan::Plan;
use crate::plan::fault::Fault;
use crate::plan::swarm::Swarm;
use crate::sim::Simulation;
use crate::sink::Sink;

/// The simulated time that one call of `Simulation::run_slice` covers.
const SLICE: Duration = Duration::from_millis(250);

/// The maximum duration of a trace. A longer one would be too large for the page.
const UNTIL_MAX: Duration = Duration::from_secs(600);

/// The maximum number of seeds, and of peers.
const NODES_MAX: usize = 100;

/// A parsed script: the plan to run and the duration of the trace.
#[derive(Clone, Debug, PartialEq)]
pub struct TraceScript {
    plan: Plan,
    until: Duration,
}

impl FromStr for TraceScript {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rng_seed = 0;
        let mut nodes = None;
        let mut until = Duration::from_secs(20);
        let mut faults = Vec::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let invalid = || format!("invalid script line {line:?}");
            match words[..] {
                ["run", run] => rng_seed = run.parse().map_err(|_| invalid())?,
                ["nodes", seeds, peers] => {
                    let count =
                        |word: &str| word.parse().ok().filter(|count| (1..=NODES_MAX).contains(count));
                    nodes = Some(count(seeds).zip(count(peers)).ok_or_else(invalid)?);
                }
                ["until", ms] => {
                    let end = ms.parse().map(Duration::from_millis).map_err(|_| invalid())?;
                    until = end.min(UNTIL_MAX);
                }
                [at, ref fault_words @ ..] => {
                    let at = at.parse().map_err(|_| invalid())?;
                    faults.push((at, fault(fault_words).ok_or_else(invalid)?));
                }
                [] => {}
            }
        }
        let mut plan = match nodes {
            // The trace ends before the simulator would heal the faults.
            Some((seeds, peers)) => {
                let swarm = Swarm { chaos: until + 2 * SLICE, ..Swarm::calm(seeds, peers) };
                Plan::new(rng_seed, swarm, Vec::new())
            }
            None => Plan::generate(rng_seed),
        };
        let exists = |host: &Host| match host {
            Host::Peer(index) => *index < plan.swarm.peers,
            Host::Seed(index) => *index < plan.swarm.seeds,
        };
        if let Some((_, fault)) = faults.iter().find(|(_, fault)| !fault.hosts().iter().all(exists)) {
            return Err(format!("{fault:?}: no such node"));
        }
        plan.faults.extend(faults);
        plan.faults.sort_by_key(|(at, _)| *at);
        Ok(TraceScript { plan, until })
    }
}

/// Parses the fault in a script line.
fn fault(words: &[&str]) -> Option<Fault> {
    let host = |kind: &str, index: &str| match kind {
        "peer" => Some(Host::Peer(index.parse().ok()?)),
        "seed" => Some(Host::Seed(index.parse().ok()?)),
        _ => None,
    };
    Some(match *words {
        ["heal"] => Fault::Heal,
        ["kill", kind, index] => Fault::Kill(host(kind, index)?),
        ["power-off", kind, index] => Fault::PowerOff(host(kind, index)?),
        ["start", kind, index] => Fault::Start(host(kind, index)?),
        ["stop", kind, index, ms] => {
            Fault::Pause(host(kind, index)?, Duration::from_millis(ms.parse().ok()?))
        }
        ["leave", "peer", index] => Fault::Leave(index.parse().ok()?),
        ["broadcast", "peer", index] => Fault::Broadcast(index.parse().ok()?),
        // The first node stops receiving from the second.
        ["deafen", kind, index, "to", other, other_index] => {
            Fault::Cut(host(other, other_index)?, host(kind, index)?)
        }
        ["cut", kind, index, other, other_index] => {
            Fault::Partition(vec![host(kind, index)?], vec![host(other, other_index)?])
        }
        _ => return None,
    })
}

impl TraceScript {
    /// Runs the script and passes each line of the trace to `reader`. Stops at the first violation.
    pub fn trace(&self, reader: impl FnMut(&str) + 'static) -> Result<(), Violation> {
        let mut sim =
            Simulation::new(self.plan.clone(), Checker::new(invariants::all()), Sink::detailed(reader));
        for _ in 0..self.until.div_duration_f64(SLICE).ceil() as u64 {
            if sim.is_finished() {
                break;
            }
            sim.run_slice()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::*;

    fn trace(text: &str) -> Vec<String> {
        let lines = Rc::new(RefCell::new(Vec::new()));
        let collected = Rc::clone(&lines);
        let script: TraceScript = text.parse().unwrap();
        script.trace(move |line| collected.borrow_mut().push(line.to_owned())).unwrap();
        lines.take()
    }

    #[test]
    fn trace_shows_death_and_is_deterministic() {
        let text = "run 7\nnodes 3 9\nuntil 8000\n5000 kill peer 4";
        let lines = trace(text);
        let find = |words: &str| lines.iter().position(|line| line.contains(words));
        let killed = find("-- Kill(Peer(4))").unwrap();
        let known = find("DEAD_CONFIRMED").unwrap();
        assert!(killed < known);
        assert!(lines[killed..known].iter().any(|line| line.contains(" > seed ") && line.ends_with(" Hint")));
        assert!(lines[killed..known].iter().any(|line| line.ends_with(" sessions=2 probes=1 unwell=1")));
        assert_eq!(lines, trace(text));
    }

    /// Each demo script of the browser page (`chapters.js`) produces the events that its text describes.
    #[test]
    fn demo_scripts_produce_the_described_events() {
        let page = include_str!("../wasm/page/chapters.js").replace("'\n      + '", "");
        let scripts = page.split("script: '").skip(1).map(|rest| rest.split('\'').next().unwrap());
        let traces: Vec<Vec<String>> = scripts.map(|script| trace(&script.replace("\\n", "\n"))).collect();
        let [death, cut, seeds] = &traces[..] else { panic!("{} chapters", traces.len()) };
        let find = |trace: &[String], words: &str| trace.iter().position(|line| line.contains(words));
        assert!(find(death, "DEAD_CONFIRMED").is_some());
        assert!(find(cut, " SUSPICION_DROPPED ").is_some());
        assert_eq!([find(cut, "DEAD_PROPOSAL"), find(cut, "DEAD_CONFIRMED")], [None, None]);
        let back = find(seeds, "-- Start(Seed(2))")
            .max(seeds.iter().rposition(|line| line.contains("-- Start(Seed")));
        assert!(find(seeds, "DEAD_CONFIRMED") > back);
        let began = find(seeds, "-- Kill").unwrap();
        assert_eq!(find(&seeds[began..], " JOINED "), None, "no peer should have to rejoin");
    }

    #[test]
    fn invalid_script_is_rejected() {
        let problem = |text: &str| text.parse::<TraceScript>().unwrap_err();
        assert_eq!(problem("5000 praise peer 4"), "invalid script line \"5000 praise peer 4\"");
        assert_eq!(problem("nodes 3 1000"), "invalid script line \"nodes 3 1000\"");
        assert_eq!(problem("nodes 3 4\n1 kill peer 4"), "Kill(Peer(4)): no such node");
    }
}
