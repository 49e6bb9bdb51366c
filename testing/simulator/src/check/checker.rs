//! Checks each observation of a run against a set of invariants.

use coterie_common::{Epoch, Instant, Member, MemberId, RunId, Tags, Wire};
use coterie_seed::core::Commit;

use super::invariant::Invariant;
use super::measure::Measurement;
use super::observed::Observed;
use super::processes::Processes;
use super::report::Violation;
use super::truth::Truth;

/// The invariants of a run, the ground truth that they read, and the first violation.
pub struct Checker {
    truth: Truth,
    invariants: Vec<Box<dyn Invariant>>,
    violation: Option<Violation>,
    /// The measurement in progress. Only scenarios have one.
    measure: Option<Measurement>,
}

impl Checker {
    /// Creates a checker for `invariants`.
    pub fn new(invariants: Vec<Box<dyn Invariant>>) -> Self {
        Checker { truth: Truth::default(), invariants, violation: None, measure: None }
    }

    /// Returns the ground truth.
    pub fn truth(&self) -> &Truth {
        &self.truth
    }

    /// Returns the ground truth, so that fault injection can update reachability.
    pub fn truth_mut(&mut self) -> &mut Truth {
        &mut self.truth
    }

    /// Removes and returns the first violation.
    pub fn take_violation(&mut self) -> Option<Violation> {
        self.violation.take()
    }

    /// Starts passing observations to `measure`.
    pub(crate) fn begin_measure(&mut self, measure: Measurement) {
        self.measure = Some(measure);
    }

    /// Stops the measurement and returns it.
    pub(crate) fn end_measure(&mut self) -> Option<Measurement> {
        self.measure.take()
    }

    /// Passes an observation to every invariant.
    pub fn observe(&mut self, now: Instant, observed: &Observed<'_>) {
        if let Some(measure) = &mut self.measure {
            measure.observe(now, observed);
        }
        for invariant in &mut self.invariants {
            if let Err(message) = invariant.observe(now, observed, &self.truth) {
                self.violation.get_or_insert(Violation { invariant: invariant.name(), at: now, message });
            }
        }
    }

    /// Records a violation, unless an earlier one is recorded.
    pub fn record_violation(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    /// Applies a newly committed entry to the ground truth. The invariants observe the state before and after.
    pub fn commit(&mut self, now: Instant, commit: &Commit) {
        let Commit { index, payload } = commit;
        self.observe(now, &Observed::Committing { index: *index, payload });
        let outcome = self.truth.commit(commit);
        self.observe(now, &Observed::Committed { index: *index, outcome: outcome.as_ref() });
    }

    /// Returns a made-up member record for `id` if that member was removed. Bug injection uses it.
    pub fn resurrected_member(&self, id: MemberId) -> Option<Member> {
        let ended = self.truth.removal_of(id).is_some();
        ended.then(|| Member {
            id,
            life: RunId(id.incarnation.0),
            wire: Wire::Native,
            tags: Tags::new(),
            updated: Epoch(id.incarnation.0),
        })
    }

    /// Checks the state of all processes against every invariant.
    pub fn check_state(&mut self, now: Instant, processes: &Processes<'_>) {
        for invariant in &mut self.invariants {
            if let Err(message) = invariant.check_state(now, processes, &self.truth) {
                self.violation.get_or_insert(Violation { invariant: invariant.name(), at: now, message });
            }
        }
    }

    /// Returns the name and message of the first invariant that a cut of outgoing connections still blocks.
    pub fn find_blocked(&self, now: Instant) -> Option<(&'static str, String)> {
        // Such a cluster grants no work, with or without a cut.
        if self.truth.grants_no_leases() {
            return None;
        }
        let find =
            |invariant: &dyn Invariant| Some((invariant.name(), invariant.find_blocked(now, &self.truth)?));
        self.invariants.iter().find_map(|invariant| find(invariant.as_ref()))
    }

    /// Returns the name and message of the first invariant for which the cluster has not converged.
    pub fn find_unconverged(&self, processes: &Processes<'_>) -> Option<(&'static str, String)> {
        self.invariants.iter().find_map(|invariant| {
            Some((invariant.name(), invariant.find_unconverged(processes, &self.truth)?))
        })
    }
}
