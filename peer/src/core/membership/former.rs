//! The run IDs of recently removed members, kept to verify the signatures of their last broadcasts.

use std::collections::{BTreeSet, VecDeque};

use coterie_common::limits::FORMER_MEMBERS_KEPT;
use coterie_common::{Change, MemberId, RunId, View};

use super::delta::ViewDelta;

/// The run IDs of the members most recently affected by a change. Some may still be members.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerMembers(VecDeque<(MemberId, RunId)>);

impl FormerMembers {
    /// Records and returns the members of `view` that `changes` affect. Call it before applying them.
    pub(super) fn remember(&mut self, view: &View, changes: &[Change]) -> BTreeSet<MemberId> {
        let known = ViewDelta::known(view, changes);
        self.0.extend(known.iter().filter_map(|id| Some((*id, view.get(*id)?.life))));
        let forgotten = self.0.len().saturating_sub(FORMER_MEMBERS_KEPT);
        self.0.drain(..forgotten);
        known
    }

    /// Returns the run ID recorded for `id`.
    pub(super) fn run_id_of(&self, id: MemberId) -> Option<RunId> {
        self.0.iter().rev().find(|(former, _)| *former == id).map(|(_, run_id)| *run_id)
    }
}
