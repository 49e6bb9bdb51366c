//! View changes without the tags that the receiver already has.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Change, Epoch, Event, Member, MemberId, View};

/// A view change in a push to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactChange {
    /// Any change, in full.
    Full(Change),
    /// An [`Event::Updated`] that keeps the member's tags, because only its services changed.
    SameTags {
        /// The epoch of the change.
        epoch: Epoch,
        /// The updated member.
        member: MemberId,
    },
}

impl CompactChange {
    /// Returns the full form of those `changes` that are newer than `view`. They must continue it without a gap.
    ///
    /// Returns `None` if one updates an unknown member. After a restore, `view` may belong to another history.
    pub fn expand(changes: Vec<CompactChange>, view: &View) -> Option<Vec<Change>> {
        let is_new = |change: &CompactChange| {
            let (CompactChange::Full(Change { epoch, .. }) | CompactChange::SameTags { epoch, .. }) = change;
            *epoch > view.epoch
        };
        let mut newer: BTreeMap<MemberId, Arc<Member>> = BTreeMap::new();
        let expand = |change| match change {
            CompactChange::Full(change) => {
                if let Event::Joined(new) | Event::Replaced { new, .. } | Event::Updated(new) = &change.event
                {
                    newer.insert(new.id, Arc::clone(new));
                }
                Some(change)
            }
            CompactChange::SameTags { epoch, member } => {
                let known = newer.get(&member).map(Arc::as_ref).or_else(|| view.get(member))?;
                let event = Event::Updated(Arc::new(Member { updated: epoch, ..known.clone() }));
                Some(Change { epoch, event })
            }
        };
        changes.into_iter().filter(is_new).map(expand).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Incarnation, RunId, Wire};

    fn member(port: u16, role: &str, updated: u64) -> Arc<Member> {
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
        let tags = [("role".to_owned(), role.to_owned())].into();
        Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(updated) })
    }

    fn update(port: u16, role: &str, epoch: u64) -> Change {
        Change { epoch: Epoch(epoch), event: Event::Updated(member(port, role, epoch)) }
    }

    fn same_tags(port: u16, epoch: u64) -> CompactChange {
        CompactChange::SameTags { epoch: Epoch(epoch), member: member(port, "", 0).id }
    }

    #[test]
    fn update_gets_the_tags_of_its_epoch() {
        let view = View::new(Epoch(5), [member(1, "old", 5)]);
        let join = Change { epoch: Epoch(9), event: Event::Joined(member(2, "joined", 9)) };
        let changes = vec![
            CompactChange::Full(update(1, "outdated", 3)),
            same_tags(1, 4),
            same_tags(1, 6),
            CompactChange::Full(update(1, "new", 7)),
            same_tags(1, 8),
            CompactChange::Full(join.clone()),
            same_tags(2, 10),
        ];
        assert_eq!(
            CompactChange::expand(changes, &view).unwrap(),
            [update(1, "old", 6), update(1, "new", 7), update(1, "new", 8), join, update(2, "joined", 10)]
        );
    }

    #[test]
    fn update_of_an_unknown_member_has_no_full_form() {
        let view = View::new(Epoch(5), [member(1, "old", 5)]);
        assert_eq!(CompactChange::expand(vec![same_tags(1, 6), same_tags(2, 7)], &view), None);
    }
}
