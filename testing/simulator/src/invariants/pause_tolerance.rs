//! Silence alone removes a member with a pause tolerance only after it has been marked for that long.
//!
//! The rule does not apply to a ballot that began before the tolerance was committed. A member that has
//! stated none has the default of the seeds, which is at least that of the shortest lease in the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::{ABSENCE_GRACE, LEASE_DEFAULT};
use coterie_common::detection::lease::covered_pause;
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
    /// The least default tolerance of a seed, if the seeds have one.
    default: Option<Duration>,
    /// When each member's last mark was committed.
    marked_at: BTreeMap<MemberId, Instant>,
    /// When each mark was first committed. A recovery can commit an entry again.
    first_committed: BTreeMap<(MemberId, Epoch), Instant>,
    /// The members whose tolerance was committed before their last ballot.
    protected: BTreeSet<MemberId>,
    /// The members whose exit a witness has proved.
    exited: BTreeSet<MemberId>,
    /// Whether the cluster has run at version 8, where only seeds with `--lease` have a default.
    began_at_old_version: bool,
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
        if looks_crashed || marked_for >= tolerance.mul_f64(FASTEST_CLOCK) || self.exited.contains(dead) {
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
        self.began_at_old_version |=
            truth.registry().cluster().is_some() && !truth.registry().names_holders();
        match observed {
            Observed::ExitProved { member, .. } => drop(self.exited.insert(*member)),
            Observed::LeaseConfigured { lease, has_default_tolerance: true } => {
                let tolerance = covered_pause(if lease.is_zero() { LEASE_DEFAULT } else { *lease });
                self.default = Some(self.default.map_or(tolerance, |least| least.min(tolerance)));
            }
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
            Observed::Proposed { entry } => {
                let Body::Deaths(deaths) = &entry.body else { return Ok(()) };
                for death in deaths {
                    let tolerance = match tolerances.get(&death.dead) {
                        Some(stated) => self.protected.contains(&death.dead).then_some(*stated),
                        None => self.default.filter(|_| !self.began_at_old_version),
                    };
                    tolerance.map_or(Ok(()), |time| self.check(now, death, time))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
