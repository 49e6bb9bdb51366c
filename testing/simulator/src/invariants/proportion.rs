//! The cost of suspicions is proportional to the injected faults.
//!
//! Suspicions cause probes, probe connections, ballots and frames. Each fault adds to a budget for these. If suspicions
//! cause further suspicions, the cost keeps growing after the faults have ended and exceeds the budget.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::{Address, Instant};

use super::knob_slack;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// While faults are active, each member adds one budget unit per this many seconds, because lost packets and
/// unreachable members cause repeated suspicions.
const FAULT_SECONDS_PER_UNIT: f64 = 5.0;

/// The initial budget, which covers the start of the cluster.
const INITIAL_BUDGET: f64 = 10.0;

/// The allowed cost per budget unit: at least twice the highest cost in 3,000 runs. A unit is added for each fault, for
/// each member per minute, and for each registration request, because every seed probes the joiner.
const COST_PER_UNIT: [(&str, f64); 4] =
    [("probes", 18.0), ("connections", 56.0), ("ballots", 3.5), ("frames", 70.0)];

/// The maximum registration requests of one peer per second. Retries start at 250 ms and double, and a change of leader
/// adds more.
const REGISTRATIONS_PER_SECOND_MAX: u64 = 8;

/// The maximum ballots about one member per second, in addition to one per reporting peer. This covers a ballot for its
/// absence, and retries after a change of leader or stale evidence.
const BALLOTS_PER_SECOND_MAX: u64 = 8;

/// The registrations and ballots per address within the current second.
#[derive(Default)]
struct Second {
    began: Instant,
    registrations: BTreeMap<Address, u64>,
    ballots: BTreeMap<Address, u64>,
    /// The highest addition to the limit on ballots that has applied in this second.
    more_ballots: u64,
}

/// The start time and link count of each active cut. The two ends suspect each other repeatedly, with exponential
/// backoff. So a cut link adds one budget unit, and one more each time its age doubles.
#[derive(Default)]
struct Cuts(Vec<(Instant, usize)>);

impl Cuts {
    fn budget(&self, now: Instant) -> f64 {
        let one = |(since, links): &(Instant, usize)| {
            *links as f64 * (1.0 + (1.0 + now.since(*since).as_secs_f64()).log2())
        };
        self.0.iter().map(one).sum()
    }
}

#[derive(Default)]
pub(super) struct Proportion {
    second: Second,
    /// Peers that were ever started.
    population: BTreeSet<Host>,
    last: Instant,
    /// The budget units accumulated so far.
    budget: f64,
    cuts: Cuts,
    /// The costs so far, in the order of [`COST_PER_UNIT`].
    costs: [u64; 4],
}

impl Second {
    /// Checks the per-second limits. `more_ballots` is added to that of the ballots.
    fn observe(&mut self, now: Instant, observed: &Observed<'_>, more_ballots: u64) -> Result<(), String> {
        if now.since(self.began) >= Duration::from_secs(1) {
            *self = Second { began: now, ..Second::default() };
        }
        self.more_ballots = self.more_ballots.max(more_ballots);
        let (address, kind, counts, limit) = match observed {
            Observed::Registering { peer } => {
                (*peer, "registrations", &mut self.registrations, REGISTRATIONS_PER_SECOND_MAX)
            }
            Observed::Ballot { dead } => {
                (dead.address, "ballots", &mut self.ballots, BALLOTS_PER_SECOND_MAX + self.more_ballots)
            }
            _ => return Ok(()),
        };
        let count = counts.entry(address).or_insert(0);
        *count += 1;
        if *count as f64 > limit as f64 * knob_slack() {
            Err(format!("{address} caused {count} {kind} within one second, but the limit is {limit}"))
        } else {
            Ok(())
        }
    }
}

impl Proportion {
    fn accrue_budget(&mut self, now: Instant, truth: &Truth) {
        let members = truth.registry().members().len() as f64;
        let seconds = now.since(self.last).as_secs_f64();
        self.last = now;
        self.budget += members * seconds / 60.0;
        if truth.calm_since().is_none() {
            self.budget += members * seconds / FAULT_SECONDS_PER_UNIT;
        }
    }
}

impl Invariant for Proportion {
    fn name(&self) -> &'static str {
        "proportion"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _: &Truth) -> Result<(), String> {
        match observed {
            Observed::Started { host: host @ Host::Peer(_) } => drop(self.population.insert(*host)),
            Observed::HostsAffected { hosts } => self.budget += *hosts as f64,
            Observed::LinksCut { links } => self.cuts.0.push((now, *links)),
            Observed::Healed => {
                self.budget += self.cuts.budget(now);
                self.cuts.0.clear();
            }
            Observed::Registering { .. } => self.budget += 1.0,
            Observed::Probing { connections, .. } => {
                self.costs[0] += 1;
                self.costs[1] += *connections as u64;
            }
            Observed::Ballot { .. } => self.costs[2] += 1,
            Observed::SuspicionFrameSent => self.costs[3] += 1,
            _ => {}
        }
        self.second.observe(now, observed, self.population.len() as u64)
    }

    fn check_state(&mut self, now: Instant, _processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        self.accrue_budget(now, truth);
        let budget = INITIAL_BUDGET + self.budget + self.cuts.budget(now);
        let limit = |each: f64| each * budget * knob_slack();
        let exceeded =
            COST_PER_UNIT.iter().zip(self.costs).find(|((_, each), costs)| *costs as f64 > limit(*each));
        match exceeded {
            Some(((kind, each), costs)) => {
                let limit = limit(*each);
                Err(format!(
                    "suspicions caused {costs} {kind}, but the injected faults justify at most {limit:.0}"
                ))
            }
            None => Ok(()),
        }
    }
}
