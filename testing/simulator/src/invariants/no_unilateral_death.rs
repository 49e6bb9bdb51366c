//! A death carries the votes of a majority of the seeds, and each of those seeds probed the suspect itself.
//!
//! The check uses the probes that really took place. It does not rely on the registry's validation of the votes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::{EVIDENCE_AGE_MAX, PROBE_LATE_MAX, PROBE_REUSE_TIME};
use coterie_common::detection::timeouts::PROBE_TIMEOUT_MAX;
use coterie_common::wire::message::{BallotId, SeedId};
use coterie_common::{Address, Event, Instant, MemberId, ProbeTarget, Timeouts, majority};
use coterie_seed::core::Payload;
use coterie_seed::core::entry::Body;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// The allowance for clock drift.
const DRIFT: Duration = Duration::from_millis(500);

/// Returns the maximum time from a probe to the proposal that uses it. This is the sum of the maximum age of evidence,
/// the time for which a result is reused, the allowed delay in reading a result, and clock drift.
fn evidence_window() -> Duration {
    let reuse_time = PROBE_LATE_MAX.get() + PROBE_REUSE_TIME.get();
    Timeouts::default().scale(EVIDENCE_AGE_MAX.get()) + reuse_time + DRIFT
}

#[derive(Default)]
pub(super) struct NoUnilateralDeath {
    /// The last time at which each seed's probe found each target dead.
    found_dead: BTreeMap<(SeedId, ProbeTarget), Instant>,
    /// The extra time of each seed's last probe of each address. A seed that has measured long round trips, also because of
    /// retransmissions, probes for longer, and as the leader accepts older evidence.
    extensions: BTreeMap<(Address, Host), Duration>,
    /// For each proposed death, the voters that had recently found the member dead.
    proposed: BTreeMap<(MemberId, BallotId), BTreeSet<SeedId>>,
    /// The deaths without enough probes in the entry that is being committed, with the seeds that did probe.
    unfounded: BTreeMap<MemberId, BTreeSet<SeedId>>,
}

impl Invariant for NoUnilateralDeath {
    fn name(&self) -> &'static str {
        "no_unilateral_death"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Probed { seed, target, finding } if finding.is_dead() == Some(true) => {
                self.found_dead.insert((*seed, *target), now);
            }
            Observed::ProbeOrdered { by: by @ Host::Seed(_), target, timeout } => {
                let is_extended = *timeout > Timeouts::default().scale(PROBE_TIMEOUT_MAX);
                self.extensions.insert((*target, *by), if is_extended { *timeout } else { Duration::ZERO });
            }
            Observed::Proposed { entry, .. } => {
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                for record in records {
                    let Some(member) = truth.registry().member(record.dead) else { continue };
                    let target = ProbeTarget { address: member.id.address, run_id: member.life };
                    let extensions = self.extensions.iter().filter(|((it, _), _)| *it == target.address);
                    let window = evidence_window() + extensions.map(|(_, it)| *it).max().unwrap_or_default();
                    let probed_recently = |seed: &SeedId| {
                        self.found_dead.get(&(*seed, target)).is_some_and(|at| now.since(*at) <= window)
                    };
                    let found: BTreeSet<SeedId> =
                        record.votes.iter().map(|v| v.seed).filter(probed_recently).collect();
                    self.proposed.insert((record.dead, record.ballot), found);
                }
            }
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                self.unfounded.clear();
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                for record in records.iter().filter(|v| truth.registry().member(v.dead).is_some()) {
                    let found = self.proposed.get(&(record.dead, record.ballot));
                    let found = found.cloned().unwrap_or_default();
                    let enough =
                        |set: &BTreeSet<SeedId>| found.intersection(set).count() >= majority(set.len());
                    if !truth.registry().voter_sets().iter().all(enough) {
                        self.unfounded.insert(record.dead, found);
                    }
                }
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    let Event::Died(dead, _) = &change.event else { continue };
                    if let Some(found) = self.unfounded.get(dead) {
                        return Err(format!(
                            "{dead} was confirmed dead, but only seeds {found:?} had found it dead"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
