//! Silence alone removes a member with a pause tolerance only after it has been marked for that long.
//!
//! The rule does not apply to a ballot that began before the tolerance was committed, or once a seed has run with
//! leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::ABSENCE_GRACE;
use coterie_common::wire::message::Cause;
use coterie_common::{Address, Epoch, Finding, Instant, MemberId};
use coterie_seed::core::entry::{Applied, Body, DeathRecord};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

/// The share of a tolerance that passes on the fastest clock.
const FASTEST_CLOCK: f64 = 0.97;

#[derive(Default)]
pub(super) struct PauseTolerance {
    ran_with_leases: bool,
    /// When each member's last mark was committed.
    marked_at: BTreeMap<MemberId, Instant>,
    /// When each mark was first committed. A recovery can commit an entry again.
    first_committed: BTreeMap<(MemberId, Epoch), Instant>,
    /// The members whose tolerance was committed before their last ballot.
    protected: BTreeSet<MemberId>,
    /// When a seed last saw the host of each peer close a session.
    hung_up_at: BTreeMap<Address, Instant>,
}

impl PauseTolerance {
    fn check(&self, now: Instant, death: &DeathRecord, tolerance: Duration) -> Result<(), String> {
        let DeathRecord { dead, cause, votes, .. } = death;
        let has_hung_up =
            self.hung_up_at.get(&dead.address).is_some_and(|at| now.since(*at) < ABSENCE_GRACE.get() * 3);
        let looks_crashed = cause.is_break()
            || (*cause == Cause::Absent && has_hung_up)
            || votes.iter().all(|vote| vote.finding != Finding::Silent);
        let marked_for = self.marked_at.get(dead).map_or(Duration::ZERO, |at| now.since(*at));
        if looks_crashed || marked_for >= tolerance.mul_f64(FASTEST_CLOCK) || !self.protected.contains(dead) {
            return Ok(());
        }
        Err(format!(
            "{dead} may be silent for {tolerance:?}, but its removal was proposed {marked_for:?} after its mark"
        ))
    }
}

impl Invariant for PauseTolerance {
    fn name(&self) -> &'static str {
        "pause_tolerance"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let tolerances = truth.registry().records().tolerances().current();
        match observed {
            Observed::LeaseConfigured { lease } => self.ran_with_leases |= !lease.is_zero(),
            Observed::SessionHungUp { peer } => drop(self.hung_up_at.insert(*peer, now)),
            Observed::Ballot { dead } if tolerances.contains_key(dead) => drop(self.protected.insert(*dead)),
            Observed::Committed { index, outcome: Some(outcome) } => {
                let Applied::ReachabilityChanged(changes) = &outcome.applied else { return Ok(()) };
                for member in changes.iter().filter(|it| !it.is_reachable).map(|it| it.member) {
                    self.marked_at
                        .insert(member, *self.first_committed.entry((member, Epoch(*index))).or_insert(now));
                }
            }
            // The seeds may have returned to an earlier mark.
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.marked_at.values_mut().for_each(|at| *at = Instant::START);
                self.protected.clear();
            }
            Observed::Proposed { entry } if !self.ran_with_leases => {
                let Body::Deaths(deaths) = &entry.body else { return Ok(()) };
                for death in deaths {
                    tolerances.get(&death.dead).map_or(Ok(()), |time| self.check(now, death, *time))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
