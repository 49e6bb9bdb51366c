//! The facts that a member reports about itself on its sessions. Seeds keep them in memory, for operators.

use serde::{Deserialize, Serialize};

use crate::{Build, Epoch, MemberId};

/// A hash of the view that a member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewDigest {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// The hash of its members.
    pub hash: u64,
}

/// The latest statements of one member on its session with a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The member.
    pub member: MemberId,
    /// The member's program, or `None` if the member states no versions.
    pub build: Option<Build>,
    /// The digest of the member's view, or `None` if the member has not sent one.
    pub digest: Option<ViewDigest>,
}
