//! The run IDs of recently removed members, kept to verify the signatures of their last broadcasts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coterie_common::base::limits::FORMER_MEMBERS_KEPT;
use coterie_common::{Change, Event, MemberId, RunId, View};

use super::delta::{ViewDelta, ended_member, joined_member};

/// The run IDs of the members that ended most recently.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerMembers(VecDeque<(MemberId, RunId)>);

impl FormerMembers {
    /// Records the members that `changes` end, and returns the members of `view` that they affect. Call it before applying
    /// them. Each session repeats the changes, so some may be applied already.
    pub(super) fn remember(&mut self, view: &View, changes: &[Change]) -> BTreeSet<MemberId> {
        let known = ViewDelta::known(view, changes);
        let ended: BTreeSet<MemberId> = changes.iter().filter_map(ended_member).collect();
        let joined: BTreeMap<_, _> =
            changes.iter().filter_map(joined_member).map(|id| (id.address, id)).collect();
        let is_ended =
            |id: &&MemberId| ended.contains(id) || joined.get(&id.address).is_some_and(|new| new > id);
        self.0.extend(known.iter().filter(is_ended).filter_map(|id| Some((*id, view.get(*id)?.life))));
        // A member that joins and ends within these changes is never in the view.
        for change in changes.iter().filter(|change| change.epoch > view.epoch) {
            if let Event::Joined(new) | Event::Replaced { new, .. } = &change.event
                && ended.contains(&new.id)
            {
                self.0.push_back((new.id, new.life));
            }
        }
        let forgotten = self.0.len().saturating_sub(FORMER_MEMBERS_KEPT);
        self.0.drain(..forgotten);
        known
    }

    /// Returns the run ID recorded for `id`.
    pub(super) fn run_id_of(&self, id: MemberId) -> Option<RunId> {
        self.0.iter().rev().find(|(former, _)| *former == id).map(|(_, run_id)| *run_id)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coterie_common::{Address, Epoch, Incarnation, Member, Tags, Wire};

    use super::*;

    #[test]
    fn repeated_changes_do_not_displace_former_members() {
        let id = |number| MemberId {
            address: Address::new([127, 0, 0, 1].into(), 1),
            incarnation: Incarnation(2 * number),
        };
        let (mut former, mut view) = (FormerMembers::default(), View::default());
        for number in 1..=FORMER_MEMBERS_KEPT as u64 + 1 {
            let updated = Epoch(2 * number);
            let member = Member {
                id: id(number),
                life: RunId(number),
                wire: Wire::Native,
                tags: Tags::new(),
                updated,
            };
            let join = Change { epoch: updated, event: Event::Joined(Arc::new(member)) };
            let leave = Change { epoch: Epoch(updated.0 + 1), event: Event::Left(id(number)) };
            for change in [&join, &join, &leave, &leave] {
                former.remember(&view, std::slice::from_ref(change));
                view.apply(change.epoch, vec![change.clone()]);
            }
        }
        assert_eq!((former.run_id_of(id(1)), former.run_id_of(id(2))), (None, Some(RunId(2))));
    }
}
