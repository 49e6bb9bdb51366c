//! A peer that answers the probes of a majority of the seeds stays a member. This holds under 20% packet loss, one-way
//! partitions, and long pauses of its reporters.
//!
//! Votes describe the moment at which they are cast, so the check happens when a death is proposed. A majority of the
//! seeds must not have been able to reach the peer during the whole period that the evidence can come from.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::EVIDENCE_AGE_MAX;
use coterie_common::wire::message::BallotId;
use coterie_common::{Event, Instant, MemberId, Timeouts, majority};
use coterie_seed::core::Payload;
use coterie_seed::core::entry::{Body, DeathRecord};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

/// The longest probe timeout.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_millis(1_500);

/// The allowance for clock drift.
const DRIFT: Duration = Duration::from_millis(500);

/// Returns the period that evidence can come from: its maximum age, plus a probe timeout, plus clock drift.
fn evidence_window() -> Duration {
    Timeouts::default().scale(EVIDENCE_AGE_MAX.get() + PROBE_TIMEOUT_MAX) + DRIFT
}

#[derive(Default)]
pub(super) struct Accuracy {
    /// The deaths that were proposed while the member was reachable, with the number of seeds that could reach it.
    wrong: BTreeMap<(MemberId, BallotId), usize>,
    /// The keys of `wrong` from before a restore of all seeds. The new history can use their ballot IDs again.
    discarded: BTreeSet<(MemberId, BallotId)>,
    /// The deaths from `wrong` that are in the entry that is being committed.
    committing: BTreeMap<MemberId, usize>,
}

impl Invariant for Accuracy {
    fn name(&self) -> &'static str {
        "accuracy"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Proposed { entry, .. } => {
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                for record in records {
                    let Some(member) = truth.registry().member(record.dead) else { continue };
                    let reached = truth.reached_by(member.id.address, member.life, now, evidence_window());
                    let enough =
                        |set: &BTreeSet<_>| set.intersection(&reached).count() >= majority(set.len());
                    if truth.registry().voter_sets().iter().all(enough) {
                        self.wrong.insert((record.dead, record.ballot), reached.len());
                    } else if self.discarded.remove(&(record.dead, record.ballot)) {
                        self.wrong.remove(&(record.dead, record.ballot));
                    }
                }
                Ok(())
            }
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                let wrong = |v: &DeathRecord| Some((v.dead, *self.wrong.get(&(v.dead, v.ballot))?));
                self.committing = records.iter().filter_map(wrong).collect();
                Ok(())
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    let Event::Died(dead, _) = &change.event else { continue };
                    if let Some(seeds) = self.committing.remove(dead) {
                        return Err(format!(
                            "{dead} was confirmed dead although {seeds} seeds had been able to reach it for \
                             {:?}",
                            evidence_window()
                        ));
                    }
                }
                self.committing.clear();
                Ok(())
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.discarded = self.wrong.keys().copied().collect();
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
