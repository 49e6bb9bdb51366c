//! The sequential model of one registry key: the successive members at one address.

use coterie_common::{Incarnation, RunId};

/// The state of one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// The run ID of the current member, if any.
    pub(crate) present: Option<RunId>,
    /// The highest incarnation ever assigned at this address. It belongs to the current member, if there is one.
    pub(crate) newest: Incarnation,
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Admits a run ID, replacing any other member. Admitting the current member changes nothing.
    Join(RunId, Incarnation),
    /// A member leaves.
    Leave(RunId, Incarnation),
    /// Confirms the death of a peer that has exited. It may happen at any later time, or never.
    ConfirmDead(RunId, Incarnation),
    /// Reads the current member.
    Read(Option<(RunId, Incarnation)>),
}

impl Key {
    /// Returns the key after `op`, or `None` if `op` is impossible in this state.
    pub(crate) fn apply(&self, op: &Op) -> Option<Key> {
        match op {
            Op::Join(run_id, incarnation) if self.present == Some(*run_id) => {
                (self.newest == *incarnation).then(|| self.clone())
            }
            Op::Join(run_id, incarnation) if *incarnation > self.newest => {
                Some(Key { present: Some(*run_id), newest: *incarnation })
            }
            Op::Join(..) => None,
            Op::Leave(run_id, _) | Op::ConfirmDead(run_id, _) => {
                (self.present == Some(*run_id)).then_some(Key { present: None, newest: self.newest })
            }
            Op::Read(found) => {
                (self.present.map(|run_id| (run_id, self.newest)) == *found).then(|| self.clone())
            }
        }
    }

    /// Returns whether `op` can never change this key again.
    pub(crate) fn is_obsolete(&self, op: &Op) -> bool {
        match op {
            Op::Join(_, incarnation) => self.newest >= *incarnation,
            Op::Leave(_, incarnation) | Op::ConfirmDead(_, incarnation) => {
                self.newest > *incarnation || self.newest == *incarnation && self.present.is_none()
            }
            Op::Read(_) => true,
        }
    }
}
