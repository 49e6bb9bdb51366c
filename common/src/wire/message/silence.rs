//! The messages about members that the seeds keep although they are silent.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Epoch, Extensions, MemberId};

/// A message about pause tolerances or marks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SilenceMessage {
    /// Observer: requests the pause tolerance of one member, which may have died, or those of all current members.
    TolerancesRequest(Option<MemberId>),
    /// Seed: answers `TolerancesRequest`. It omits the members without a tolerance.
    Tolerances(BTreeMap<MemberId, Duration>),
    /// Seed: precedes the changes for a peer that was marked or removed.
    Marks(MarkCount),
}

/// The marks behind the next changes. A catalog shows a mark only as unhealthy instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkCount {
    /// The epoch to which those changes lead.
    pub epoch: Epoch,
    /// The number of members in the peer's view that are marked, or whose mark was cleared after that view.
    pub members: u64,
    /// Whether the peer is one of them.
    pub includes_receiver: bool,
    /// Optional fields.
    pub extensions: Extensions,
}
