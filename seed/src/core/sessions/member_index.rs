//! An index from members to their sessions, which avoids a scan of all sessions.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::MemberId;

use crate::core::effect::SessionId;

/// The sessions of each member.
///
/// Invariant: it contains exactly the sessions that are bound to a member, and no empty set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberIndex(BTreeMap<MemberId, BTreeSet<SessionId>>);

impl MemberIndex {
    /// Adds session `id` to `member`.
    pub(super) fn bind(&mut self, member: MemberId, id: SessionId) {
        self.0.entry(member).or_default().insert(id);
    }

    /// Removes session `id` from `member`.
    pub(super) fn release(&mut self, member: MemberId, id: SessionId) {
        let held = self.0.get_mut(&member);
        let Some(held) = held else { panic!("cannot release {id:?}: {member} has no sessions") };
        assert!(held.remove(&id), "cannot release {id:?}: {member} has only {held:?}");
        if held.is_empty() {
            self.0.remove(&member);
        }
    }

    /// Returns the number of members that have a session.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the sessions of `member`, oldest first.
    pub(super) fn of(&self, member: MemberId) -> impl Iterator<Item = SessionId> + '_ {
        self.0.get(&member).into_iter().flatten().copied()
    }
}
