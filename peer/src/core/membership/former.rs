//! The run IDs of recently removed members, kept to verify the signatures of their last broadcasts.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::limits::FORMER_LIVES_KEPT;
use coterie_common::{Change, Life, MemberId, View};

use super::{Membership, News};

/// The run IDs of the members most recently affected by a change. Some may still be members.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerLives(VecDeque<(MemberId, Life)>);

impl FormerLives {
    /// Records and returns the members of `view` that `changes` affect. Call it before applying them.
    pub(super) fn remember(&mut self, view: &View, changes: &[Change]) -> BTreeSet<MemberId> {
        let known = News::known(view, changes);
        self.0.extend(known.iter().filter_map(|id| Some((*id, view.get(*id)?.life))));
        let forgotten = self.0.len().saturating_sub(FORMER_LIVES_KEPT);
        self.0.drain(..forgotten);
        known
    }
}

impl Membership {
    /// Returns the run ID of a current or recently removed member.
    pub(crate) fn life_of(&self, id: MemberId) -> Option<Life> {
        let former = || self.former.0.iter().rev().find(|(former, _)| *former == id).map(|(_, life)| *life);
        self.view().get(id).map(|member| member.life).or_else(former)
    }
}
