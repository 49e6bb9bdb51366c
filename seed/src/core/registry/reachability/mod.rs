//! Applies the entries that mark members as unreachable, or clear their marks.

use coterie_common::Change;
use coterie_common::wire::message::{Subject, Vote};

use super::{Marks, Registry};
use crate::core::entry::{Applied, ReachabilityRecord};

impl Registry {
    /// Returns the marks on the members.
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Validates each record separately, and applies the valid ones.
    pub(super) fn apply_reachability(
        &mut self,
        index: u64,
        records: &[ReachabilityRecord],
        changes: &mut Vec<Change>,
    ) -> Applied {
        let mut applied = Vec::new();
        for ReachabilityRecord { change, ballot, votes } in records {
            let is_evidence = |vote: &Vote| vote.finding.is_dead() == Some(!change.is_reachable);
            let Some(member) = self.member(change.member).cloned() else { continue };
            // A member changes at most once per entry, so that the index names one state.
            if *change == self.marks.next_change(member.id)
                && change.after.0 < index
                && votes.iter().all(is_evidence)
                && self.is_valid_quorum(*ballot, &Subject::Reachability(*change), votes)
            {
                self.marks.set(index, member.id, change.is_reachable);
                self.records.handle_reachability(member.id);
                self.republish_services(index, &member, changes);
                applied.push(*change);
            }
        }
        Applied::ReachabilityChanged(applied)
    }
}

#[cfg(test)]
mod tests;
