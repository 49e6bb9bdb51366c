//! The marks on members that a majority of the seeds has failed to reach.
//!
//! A removal waits for the member's lease or pause tolerance. A mark does not wait, so it may change nothing that a
//! lease protects. It only makes the member's instances unavailable and keeps new shards away from it.

use std::collections::BTreeMap;

use coterie_common::wire::message::Reachability;
use coterie_common::{Epoch, MemberId};
use serde::{Deserialize, Serialize};

/// The last change of reachability of each current member that has had one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Marks {
    /// The marked members, each with the index of the entry that marked it.
    unreachable: BTreeMap<MemberId, Epoch>,
    /// The members whose mark was cleared, each with the index of that entry.
    cleared: BTreeMap<MemberId, Epoch>,
}

impl Marks {
    /// The name of the snapshot's section.
    pub(super) const SECTION: &str = "unreachable members";

    /// Returns the index of the entry that marked `member`, if it is marked.
    pub fn marked_at(&self, member: MemberId) -> Option<Epoch> {
        self.unreachable.get(&member).copied()
    }

    /// Returns whether `member` is marked.
    pub fn is_unreachable(&self, member: MemberId) -> bool {
        self.unreachable.contains_key(&member)
    }

    /// Returns the marked members, in order.
    pub fn unreachable(&self) -> impl Iterator<Item = MemberId> {
        self.unreachable.keys().copied()
    }

    /// Returns the index of the entry that last set or cleared the mark of `member`, or 0.
    pub fn changed_at(&self, member: MemberId) -> Epoch {
        self.unreachable.get(&member).or(self.cleared.get(&member)).copied().unwrap_or_default()
    }

    /// Returns the number of members of the view at `epoch` that are marked, or whose mark was cleared after it.
    pub fn count_since(&self, epoch: Epoch) -> usize {
        let cleared = self.cleared.iter().filter(|(_, at)| **at > epoch);
        self.unreachable.iter().chain(cleared).filter(|(member, _)| member.incarnation.0 <= epoch.0).count()
    }

    /// Returns the only change that can be applied to `member` next.
    pub fn next_change(&self, member: MemberId) -> Reachability {
        Reachability { member, after: self.changed_at(member), is_reachable: self.is_unreachable(member) }
    }

    pub(super) fn set(&mut self, index: u64, member: MemberId, is_reachable: bool) {
        self.remove_member(member);
        if is_reachable { &mut self.cleared } else { &mut self.unreachable }.insert(member, Epoch(index));
    }

    pub(super) fn remove_member(&mut self, member: MemberId) {
        self.unreachable.remove(&member);
        self.cleared.remove(&member);
    }

    pub(super) fn check(&self, is_member: impl Fn(MemberId) -> bool) -> Result<(), String> {
        let former = self.unreachable.keys().chain(self.cleared.keys()).find(|member| !is_member(**member));
        match former.or_else(|| self.cleared.keys().find(|member| self.is_unreachable(**member))) {
            Some(member) => Err(format!("the reachability of {member} does not match the view")),
            None => Ok(()),
        }
    }
}
