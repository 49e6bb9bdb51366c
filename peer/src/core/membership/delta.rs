//! The difference between two views.
//!
//! It records both the committed changes and the members that this peer knew before them. A peer may first learn of a
//! member from its removal, and does not log such a removal.

use std::collections::BTreeSet;

use coterie_common::{Change, Event, MemberId, View};

/// The changes from the previous view to the current one.
#[derive(Clone, Debug)]
pub(crate) struct ViewDelta {
    changes: Vec<Change>,
    /// The members of the previous view at the changed addresses.
    known: BTreeSet<MemberId>,
}

impl ViewDelta {
    /// Returns the members of `old` at the addresses that `changes` affect. Call it before applying the changes.
    pub(super) fn known(old: &View, changes: &[Change]) -> BTreeSet<MemberId> {
        let about = changes.iter().flat_map(|change| [ended_member(change), joined_member(change)]).flatten();
        about.filter_map(|id| old.at(id.address)).map(|m| m.id).collect()
    }

    /// Creates a delta from the applied changes and the members known before them.
    pub(super) fn new(changes: Vec<Change>, known: BTreeSet<MemberId>) -> Self {
        ViewDelta { changes, known }
    }

    /// Returns the changes in order. Empty if the view did not advance.
    pub(crate) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Consumes the delta and returns its changes.
    pub(crate) fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    /// Returns the number of members that ended.
    pub(crate) fn ended_count(&self) -> usize {
        self.changes.iter().filter_map(ended_member).count()
    }

    /// Returns whether the previous view had `id`.
    pub(super) fn was_known(&self, id: MemberId) -> bool {
        self.known.contains(&id)
    }
}

/// Returns the member that a change ends. A replacement both ends and adds a member.
pub(crate) fn ended_member(change: &Change) -> Option<MemberId> {
    match &change.event {
        Event::Joined(_) | Event::Updated(_) => None,
        Event::Replaced { old: id, .. } | Event::Left(id) | Event::Died(id, _) => Some(*id),
    }
}

/// Returns the member that a change adds.
pub(crate) fn joined_member(change: &Change) -> Option<MemberId> {
    match &change.event {
        Event::Joined(new) | Event::Replaced { new, .. } => Some(new.id),
        Event::Left(_) | Event::Died(..) | Event::Updated(_) => None,
    }
}
