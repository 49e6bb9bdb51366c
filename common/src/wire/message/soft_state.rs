//! Transient state that seeds send to the leader and never persist.

use serde::{Deserialize, Serialize};

use super::Links;
use crate::{MemberId, Timestamp};

/// An update of a seed's sessions, its members' links and its probe capacity. It is not written to the Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoftState {
    /// Whether this update is the sender's complete state, which replaces all of its earlier updates.
    pub whole: bool,
    /// The members that now have a session with the sender.
    pub held: Vec<MemberId>,
    /// The members that no longer have a session with the sender.
    pub lost: Vec<MemberId>,
    /// The link reports that have changed.
    pub links: Vec<(MemberId, Links)>,
    /// The sender's Raft term.
    pub term: u64,
    /// When the update was sent, on the sender's clock.
    pub at: Timestamp,
    /// The sender's probe capacity, if it has changed.
    pub capacity: Option<ProbeCapacity>,
}

/// A seed's current capacity for probing suspects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeCapacity {
    /// The number of silent members that the seed can probe at once.
    pub probes: u32,
    /// Whether most of the seed's sessions recently fell silent together.
    pub is_cut_off: bool,
}
