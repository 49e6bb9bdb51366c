//! An update of a record: what its owner builds, and what the sender keeps until the seeds have decided.

use coterie_common::MemberId;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::OwnAction;

use super::outcomes::ItemErrors;

/// What an update may contain. Each form includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// What cluster version 5 can store.
    #[default]
    Basic,
    /// Also the instances that need version 6. The seeds can decode them, but have not announced that version.
    Tentative,
    /// Also claims, the reasons of advertised services, and changes of single instances.
    Full,
}

/// What the sender prescribes for a new update.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) member: MemberId,
    pub(crate) sequence: u64,
    /// The highest form that the update may have.
    pub(crate) form: Form,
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
    /// The lowest form that has them.
    pub(crate) form: Form,
    /// Whether a higher form would have had more of the record.
    pub(crate) is_reduced: bool,
    /// The names of the services, or the IDs of the instances, in the update's order.
    pub(crate) items: Vec<String>,
    /// The errors of the items that the form cannot express.
    pub(crate) errors: ItemErrors,
}

/// An update whose calls have not ended with a commit.
#[derive(Clone, Debug)]
pub(super) struct OpenUpdate {
    pub(super) sequence: u64,
    pub(super) revision: u64,
    /// Whether it has contents of a version that its recipients had not announced.
    pub(super) is_tentative: bool,
    /// Whether a seed has answered that it is committed. The errors of `contents` then include its refusals.
    pub(super) is_committed: bool,
    pub(super) contents: Contents,
}
