//! A member is marked as unreachable only after a majority of the seeds has failed to reach it, and the mark is cleared only
//! after a majority has had an answer to a probe. No catalog shows an instance of a marked member as available. After
//! healing, no member is marked.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::wire::message::SeedId;
use coterie_common::{Endpoint, Epoch, Instant, MemberId, ProbeTarget};
use coterie_seed::core::entry::ReachabilityRecord;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::reachability::VotedMarks;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct UnreachableMembers {
    marks: VotedMarks,
    /// When each seed's probe of each target last ended, by whether it was answered.
    probed: BTreeMap<(ProbeTarget, bool), BTreeMap<SeedId, Instant>>,
    /// When each member's mark was committed.
    marked: BTreeMap<MemberId, Instant>,
    /// When each mark was first committed, by the member and the entry's index. A recovery from a second survivor commits
    /// again the entries that the first survivor lacked, and their probes precede that recovery.
    first_committed: BTreeMap<(MemberId, Epoch), Instant>,
}

impl UnreachableMembers {
    fn check_evidence(
        &mut self,
        now: Instant,
        record: &ReachabilityRecord,
        truth: &Truth,
    ) -> Result<(), String> {
        let (id, is_reachable) = (record.change.member, record.change.is_reachable);
        let Some(member) = truth.registry().member(id) else { return Ok(()) };
        let target = ProbeTarget { address: id.address, run_id: member.life };
        // A mark may use a cached result. Only an answer after the mark can clear it.
        let since = if is_reachable { self.marked.remove(&id) } else { None };
        let probes = self.probed.get(&(target, is_reachable)).into_iter().flatten();
        let seeds: BTreeSet<SeedId> =
            probes.filter(|(_, at)| Some(**at) >= since).map(|(seed, _)| *seed).collect();
        if let Some(index) = self.marks.marked_at(id).filter(|_| !is_reachable) {
            self.marked.insert(id, *self.first_committed.entry((id, index)).or_insert(now));
        }
        if truth.registry().is_majority(&seeds) {
            return Ok(());
        }
        let (change, result) =
            if is_reachable { ("cleared", "had an answer") } else { ("set", "failed to reach it") };
        Err(format!("the mark of {id} was {change}, but only seeds {seeds:?} have {result}"))
    }
}

impl Invariant for UnreachableMembers {
    fn name(&self) -> &'static str {
        "unreachable_members"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        for record in self.marks.observe(observed, truth) {
            self.check_evidence(now, record, truth)?;
        }
        match *observed {
            Observed::Probed { seed, target, finding } => {
                if let Some(is_dead) = finding.is_dead() {
                    self.probed.entry((target, !is_dead)).or_default().insert(seed, now);
                }
            }
            Observed::SeedsRestored { .. } => {
                self.marked.clear();
                self.first_committed.clear();
            }
            Observed::EntriesLost { .. } => self.marked.clear(),
            Observed::CatalogHeld { peer, epoch, catalog } if !truth.may_be_stale(peer) => {
                let is_served = |id: &MemberId| catalog.endpoints_of(*id).iter().any(Endpoint::is_available);
                if let Some(id) = self.marks.marked_in(epoch).find(is_served) {
                    return Err(format!(
                        "at epoch {epoch}, {peer} sends requests to the unreachable member {id}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, _processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        truth.registry().marks().unreachable().next().map(|id| format!("{id} is still marked as unreachable"))
    }
}
