//! The requests that a handle sends about the peer's own state. `own_state` serves them.

use std::sync::Arc;

use coterie_common::access::denials::Denial;
use coterie_common::history::Claims;
use coterie_common::wire::message::TagEdits;
use coterie_common::{EventLine, Rejection, Scope, Tags};
use tokio::sync::oneshot;

use super::change_policy::{ChangeSource, DrainStore, TagStore};

/// A request to the node's task about the peer's own state.
#[derive(Debug)]
pub(super) enum OwnEvent {
    Read(oneshot::Sender<OwnState>),
    /// Edits the desired tags. The reply has the edits that undo this.
    EditTags(TagEdits, Claims, oneshot::Sender<Result<TagEdits, Rejection>>),
    /// Replaces the desired tags. The reply also has those that the token fixes.
    ReplaceTags(Tags, oneshot::Sender<Result<Tags, Rejection>>),
    ReadScope(oneshot::Sender<Option<Arc<Scope>>>),
    /// Withdraws the campaigns that wait, and asks those that lead to resign.
    DrainCampaigns(oneshot::Sender<()>),
    Log(EventLine),
    Denied(Denial),
    /// Sets the changes that operators may request. Without a `source`, the default of the cluster's kind applies.
    SetPolicy {
        source: Option<ChangeSource>,
        allows_tags: bool,
    },
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only the `peer` program has a file"))]
    SetDrainStore(Arc<dyn DrainStore>),
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only the `peer` program has a file"))]
    SetTagStore(Arc<dyn TagStore>),
    ReadTagStore(oneshot::Sender<Option<Arc<dyn TagStore>>>),
    /// Asks whether a successor could inherit the work.
    #[cfg(feature = "cli")]
    CanBequeath(oneshot::Sender<bool>),
    /// Supplies the view that an earlier process has saved.
    #[cfg(feature = "cli")]
    Resume(Box<crate::core::SavedView>),
    /// Requests the view to save, now or when the peer has stopped.
    #[cfg(feature = "cli")]
    ViewToSave {
        at_exit: bool,
        reply: oneshot::Sender<Option<crate::core::SavedView>>,
    },
}

/// A snapshot of the peer's own state.
#[derive(Debug)]
pub(super) struct OwnState {
    #[cfg(feature = "cli")]
    pub(super) address: coterie_common::Address,
    pub(super) desired_tags: Tags,
    /// The tags in the view, while the peer is a member.
    pub(super) committed_tags: Option<Tags>,
}
