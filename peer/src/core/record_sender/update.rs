//! An update of a record: what its owner builds, and what the sender keeps until the seeds have decided.

use coterie_common::MemberId;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::OwnAction;

use super::outcomes::ItemErrors;

/// What the sender prescribes for a new update.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) member: MemberId,
    pub(crate) sequence: u64,
    /// The sequence number of the update before it, if the seeds are known to have that.
    pub(crate) base: Option<u64>,
}

impl Header {
    /// Returns the update that has `record`.
    pub(crate) fn with(self, record: Record) -> OwnAction {
        OwnAction::Record(RecordUpdate { member: self.member, sequence: self.sequence, record })
    }
}

/// What the sender needs to know about the contents of an update.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// Whether the update has only the changes since the one before it.
    pub(crate) is_difference: bool,
    /// The names of the services, or the IDs of the instances, in the update's order.
    pub(crate) items: Vec<String>,
}

/// An update whose calls have not ended with a commit.
#[derive(Clone, Debug)]
pub(super) struct OpenUpdate {
    pub(super) sequence: u64,
    pub(super) revision: u64,
    /// Whether a seed has answered that it is committed.
    pub(super) is_committed: bool,
    /// The items that this answer refuses.
    pub(super) refused: ItemErrors,
    pub(super) contents: Contents,
}
