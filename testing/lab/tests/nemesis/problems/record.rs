//! The observations of one trial, and the verdicts on them. All times are in seconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(super) const ELECTION: &str = "scheduler";
pub(super) const GROUP: &str = "jobs";
pub(super) const SERVICE: &str = "web";

/// The units of work. Each worker has two shards, so that one can fail beside a healthy one.
pub(super) const UNITS: [&str; 8] =
    [ELECTION, "jobs/0", "jobs/1", "jobs/2", "jobs/3", "jobs/4", "jobs/5", SERVICE];

/// A loss that has lasted this long must be listed.
pub(super) const LOSS: f64 = 30.0;

/// Workers write several times per second, so a longer break is an interruption and not a busy machine.
pub(super) const INTERRUPTION: f64 = 3.0;

/// Work counts as running before a stop if one holder has done it for this long.
pub(super) const STEADY: f64 = 5.0;

/// The samples of this period before a stop show what the operator knew.
const BEFORE_STOP: f64 = 5.0;

/// Writes that are further apart start a new span.
const SPAN_BREAK: f64 = 1.0;

/// The documented time within which most problems end once all is well.
pub(super) const USUAL_END: f64 = 130.0;

/// The default failure timeout. A longer stall of the machine causes faults of its own.
const STALL: f64 = 0.8;

/// The problems that stop all work.
const SEED_OUTAGES: [&str; 2] = ["no_seed", "no_quorum"];

/// A period in which one host worked on one unit without a break.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) unit: String,
    pub(super) host: String,
    pub(super) token: u64,
    pub(super) start: f64,
    pub(super) end: f64,
    /// False if the work was failing, or if the host was handing the unit over on request.
    pub(super) is_productive: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Problem {
    pub(super) kind: String,
    pub(super) severity: String,
    pub(super) names: Vec<String>,
}

impl Problem {
    /// Returns the time within which the problem must end once all is well.
    pub(super) fn ends_within(&self) -> f64 {
        match self.kind.as_str() {
            _ if self.severity == "outage" => USUAL_END,
            "member_restarting" | "joins_failing" => 600.0,
            // These end when the members or instances are back. The time only lets the seeds notice that.
            "members_lost" | "instances_lost" => 15.0,
            _ => USUAL_END,
        }
    }
}

/// The list of problems, and when it has arrived. It is empty if the request has failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) at: f64,
    pub(super) problems: Vec<Problem>,
}

impl Sample {
    /// Returns the outages and warnings. A note leaves the headline green, so it does not count.
    pub(super) fn alarms(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| it.severity != "note")
    }

    fn lists(&self, is_wanted: impl Fn(&Problem) -> bool) -> bool {
        self.alarms().any(|it| SEED_OUTAGES.contains(&it.kind.as_str()) || is_wanted(it))
    }

    pub(super) fn lists_no_tolerance(&self) -> bool {
        self.lists(|it| it.kind == "no_fault_tolerance")
    }
}

/// The stop of one seed, and the answer of `seed-can-stop` that preceded it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stop {
    pub(super) seed: String,
    pub(super) is_allowed: bool,
    pub(super) reason: String,
    pub(super) start: f64,
    pub(super) end: f64,
    pub(super) has_commits: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The work, in the order of its starts.
    pub(super) spans: Vec<Span>,
    /// The list of the gateway's peer, during the whole trial.
    pub(super) samples: Vec<Sample>,
    pub(super) stops: Vec<Stop>,
    /// The lists of the gateway's peer and of all seeds together, since all was well.
    pub(super) final_samples: Vec<Sample>,
    /// The hosts whose fault interrupts work again and again, whether or not a seed stops.
    pub(super) erratic_hosts: Vec<String>,
    pub(super) is_control: bool,
    pub(super) started_at: f64,
    pub(super) healed_at: f64,
    /// When all nodes were ready and all work ran again, if that has happened.
    pub(super) well_at: Option<f64>,
    /// The longest delay of the trial's own timer. A machine that delays it also delays the nodes.
    pub(super) stall_seconds: f64,
}

/// Returns the longest time from `start` to `end` that no productive one of `spans` covers.
fn longest_break<'a>(spans: impl Iterator<Item = &'a Span>, start: f64, end: f64) -> f64 {
    let (mut longest, mut worked_until) = (0.0_f64, start);
    for span in spans.filter(|it| it.is_productive && it.start < end) {
        (longest, worked_until) = (longest.max(span.start - worked_until), worked_until.max(span.end));
    }
    longest.max(end - worked_until)
}

impl Record {
    /// Acts as the workers' store: adds a write, unless its token is fenced off.
    pub(super) fn receive(&mut self, write: Span) {
        if self.spans_of(&write.unit).any(|it| it.token > write.token) {
            return;
        }
        let continued = self.spans.iter_mut().rfind(|it| {
            (&it.unit, &it.host, it.token, it.is_productive)
                == (&write.unit, &write.host, write.token, write.is_productive)
        });
        match continued.filter(|it| write.start - it.end < SPAN_BREAK) {
            Some(span) => span.end = write.end,
            None => self.spans.push(write),
        }
    }

    fn spans_of(&self, unit: &str) -> impl Iterator<Item = &Span> + Clone {
        self.spans.iter().filter(move |it| it.unit == unit)
    }

    /// Returns for how long `unit` had been without work at that time.
    pub(super) fn idle_time(&self, unit: &str, at: f64) -> f64 {
        let spans = self.spans_of(unit).filter(|it| it.is_productive && it.start <= at);
        at - spans.map(|it| it.end.min(at)).reduce(f64::max).unwrap_or(self.started_at)
    }

    pub(super) fn is_running(&self, unit: &str, at: f64) -> bool {
        longest_break(self.spans_of(unit), at - STEADY, at) < INTERRUPTION && self.idle_time(unit, at) < 1.0
    }

    /// Returns every case in which the list of problems was wrong, or the cluster has not recovered.
    pub(super) fn misses(&self) -> Vec<String> {
        [self.check_lost_work(), self.check_spare_seeds(), self.check_recovery(), self.check_control()]
            .concat()
    }

    fn check_lost_work(&self) -> Vec<String> {
        let check = |subject: &str| {
            let units = || UNITS.iter().filter(|it| it.starts_with(subject));
            let due =
                self.samples.iter().filter(|it| units().any(|unit| self.idle_time(unit, it.at) >= LOSS));
            let omitting =
                due.clone().filter(|it| !it.lists(|problem| problem.names.iter().any(|it| it == subject)));
            let (omitting, due) = (omitting.count(), due.count());
            // A request can fail while a seed stops.
            (omitting > 1.max(due / 10)).then(|| {
                format!("{subject} had no work for {LOSS} s, and {omitting} of {due} samples omit it")
            })
        };
        [ELECTION, GROUP, SERVICE].into_iter().filter_map(check).collect()
    }

    /// Returns whether the holder of `unit` had to abort its work. That is a loss even if a successor starts at once.
    fn is_lost_in(&self, stop: &Stop, unit: &str) -> bool {
        self.spans_of(unit).filter(|it| !self.erratic_hosts.contains(&it.host)).any(|holder| {
            let spans =
                || self.spans_of(unit).filter(|it| (&it.host, it.token) == (&holder.host, holder.token));
            let was_running = longest_break(spans(), stop.start - STEADY, stop.start) < INTERRUPTION
                && spans().any(|it| it.end >= stop.start);
            let has_given_up = spans().any(|it| !it.is_productive && it.start <= stop.end);
            was_running && !has_given_up && longest_break(spans(), stop.start, stop.end) >= INTERRUPTION
        })
    }

    /// Returns the units that `stop` has interrupted, and `commits` if those have ended.
    fn losses_of(&self, stop: &Stop) -> Vec<&'static str> {
        let units = UNITS.into_iter().filter(|unit| self.is_lost_in(stop, unit));
        units.chain((!stop.has_commits).then_some("commits")).collect()
    }

    fn check_spare_seeds(&self) -> Vec<String> {
        let mut misses = Vec::new();
        for stop in self.stops.iter().filter(|it| !self.losses_of(it).is_empty()) {
            if stop.is_allowed {
                let losses = self.losses_of(stop).join(", ");
                misses.push(format!("{} was called spare, but its stop ended {losses}", stop.seed));
            }
            let earlier = self.samples.iter().rev().filter(|it| it.at <= stop.start).enumerate();
            let mut recent = earlier.take_while(|(age, it)| *age == 0 || it.at >= stop.start - BEFORE_STOP);
            if !recent.any(|(_, it)| it.lists_no_tolerance()) {
                misses.push(format!("{} was not spare, and the list omits that", stop.seed));
            }
        }
        misses
    }

    fn check_recovery(&self) -> Vec<String> {
        let Some(well_at) = self.well_at else {
            return vec!["the nodes and the work have not recovered".to_owned()];
        };
        let listed = self.final_samples.iter().flat_map(|sample| sample.alarms().map(|it| (sample.at, it)));
        let overdue = listed.filter(|(at, it)| at - well_at > it.ends_within());
        let misses =
            overdue.map(|(_, it)| format!("{} remains {} s after all is well", it.kind, it.ends_within()));
        BTreeSet::from_iter(misses).into_iter().collect()
    }

    fn check_control(&self) -> Vec<String> {
        let mut counts = BTreeMap::<&str, usize>::new();
        let problems = self.samples.iter().flat_map(|it| &it.problems);
        for outage in problems.filter(|it| self.is_control && it.severity == "outage") {
            *counts.entry(&outage.kind).or_default() += 1;
        }
        counts.iter().map(|(kind, count)| format!("routine work raised {kind} in {count} samples")).collect()
    }

    /// Describes what the faults have done, and what the trial has left unchecked.
    pub(super) fn facts(&self) -> Vec<String> {
        // The stops of seeds raise problems of their own, so the first two facts cover only the time before them.
        let end = self.stops.first().map_or(self.healed_at, |it| it.start);
        let breaks = UNITS.map(|unit| longest_break(self.spans_of(unit), self.started_at, end));
        let mut facts = vec![format!("longest break {:.0} s", breaks.into_iter().fold(0.0, f64::max))];
        let listed = self.samples.iter().filter(|it| it.at < end).flat_map(Sample::alarms);
        let (spare, needed): (Vec<_>, Vec<_>) =
            self.stops.iter().partition(|it| self.losses_of(it).is_empty());
        let remaining = self.final_samples.last().into_iter().flat_map(Sample::alarms);
        let lists: [(&str, BTreeSet<&str>); 4] = [
            ("listed", listed.map(|it| it.kind.as_str()).collect()),
            ("not spare", needed.iter().map(|it| it.seed.as_str()).collect()),
            (
                "needless caution",
                spare.iter().filter(|it| !it.is_allowed).map(|it| it.seed.as_str()).collect(),
            ),
            ("listed at the end", remaining.map(|it| it.kind.as_str()).collect()),
        ];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        facts.extend(lists.map(|(name, list)| format!("{name}: {}", Vec::from_iter(list).join(" "))));
        if self.stall_seconds >= STALL {
            facts.push(format!("the machine was overloaded, with a stall of {:.1} s", self.stall_seconds));
        }
        facts
    }
}
