//! No death, replacing join or revocation is committed while the member is active. No probe result is an exception,
//! because a firewall or a proxy can forge it. Only a member's own departure or its proved exit ends its lease early. A
//! revocation waits even after a proved exit.
//!
//! After healing every member that wants a lease holds one. Otherwise seeds that grant nothing would pass.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::{Event, Instant, MemberId, RunId};
use coterie_peer::core::Peer;
use coterie_seed::core::Payload;
use coterie_seed::core::entry::Body;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Leases {
    /// The end of each member's lease, as the member reported it last. It also counts after the process is killed,
    /// because the seeds cannot distinguish that from a firewall.
    active: BTreeMap<MemberId, Instant>,
    /// The members that were removed without asking for it.
    removed: BTreeSet<MemberId>,
    /// Whether the entry that is being committed is a revocation. Its change looks like a departure.
    is_revocation: bool,
    is_restored: bool,
    /// The runs whose exit is proved. After a restore, another run can have the same member ID.
    exited_runs: BTreeSet<(MemberId, RunId)>,
    /// The members with such a run, before the entry that is being committed.
    exited: BTreeSet<MemberId>,
}

impl Leases {
    /// Returns the member that `event` removes without its request, and the kind of removal.
    fn removal(&self, event: &Event) -> Option<(MemberId, &'static str)> {
        match event {
            Event::Died(member, _) => Some((*member, "its death")),
            Event::Replaced { old, .. } => Some((*old, "a replacing join")),
            Event::Left(member) if self.is_revocation => Some((*member, "a revocation")),
            Event::Left(_) | Event::Joined(_) | Event::Updated(_) => None,
        }
    }
}

/// Returns whether the log says that `member` may hold a lease. Older copies of all directories can lack its entry as a
/// holder, or the upgrade that has started the cluster's leases.
fn is_recorded_holder(member: MemberId, truth: &Truth) -> bool {
    truth.registry().lease_limit(member).is_some() && !truth.registry().lease().is_zero()
}

impl Invariant for Leases {
    fn name(&self) -> &'static str {
        "leases"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Active { member, .. } if self.is_restored && !is_recorded_holder(*member, truth) => {}
            Observed::Active { member, until } => {
                self.active.insert(*member, *until);
                if *until > now && self.removed.contains(member) {
                    return Err(format!("{member} is active although it was removed"));
                }
            }
            Observed::ExitProved { member, run_id } => drop(self.exited_runs.insert((*member, *run_id))),
            Observed::Committing { payload, .. } => {
                let is_member = |(member, run_id): &&(MemberId, RunId)| {
                    truth.registry().member(*member).is_some_and(|it| it.life == *run_id)
                };
                self.exited = self.exited_runs.iter().filter(is_member).map(|(member, _)| *member).collect();
                self.is_revocation =
                    matches!(payload, Payload::Entry(entry) if matches!(entry.body, Body::Revoke(_)));
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    let Some((member, how)) = self.removal(&change.event) else { continue };
                    self.removed.insert(member);
                    if let Some(until) = self.active.remove(&member).filter(|until| *until > now)
                        && (self.is_revocation || !self.exited.contains(&member))
                    {
                        let left = until.since(now);
                        return Err(format!("{member} was removed by {how} with {left:?} of its lease left"));
                    }
                }
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.removed.retain(|member| truth.removal_of(*member).is_some());
                if matches!(observed, Observed::SeedsRestored { .. }) {
                    self.is_restored = true;
                    self.active.retain(|member, _| is_recorded_holder(*member, truth));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        if truth.grants_no_leases() {
            return None;
        }
        let without = processes.peers.iter().find(|(_, core)| core.is_some_and(Peer::lacks_lease));
        without.map(|(address, _)| format!("{address} is a member but has no lease"))
    }
}
