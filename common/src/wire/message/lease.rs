//! Lease grants, by which a member knows locally that it is still a member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::SeedId;
use crate::{Extensions, Incarnation, MemberId};

/// A message about the members that hold leases. Send it only at cluster version 9 or later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderMessage {
    /// Member: asks for a lease with each later ping on this session.
    Request {
        /// The longest lease that the member wants. The first length that the seeds record holds for its incarnation.
        time: Duration,
        /// Optional fields.
        extensions: Extensions,
    },
    /// Observer: requests `List`.
    ListRequest,
    /// Seed: lists the holders, each with the length of the leases that this seed grants it.
    List(BTreeMap<MemberId, Duration>),
}

/// A seed's lease status, sent with the `Pong` that has the same nonce if the member holds or wants a lease. If that
/// message grants nothing, the seed sends another with the same nonce as soon as it can grant.
///
/// A seed that grants a lease does not vote for the member's removal for that long. The seed counts from its answer and
/// the member from its `Ping`, so the lease ends at the member first. While a majority has granted it, every majority
/// contains a seed that does not vote for the removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The nonce of the `Ping`.
    pub nonce: u64,
    /// The duration of a lease.
    pub time: Duration,
    /// The incarnation that was granted the lease. If `None`, nothing was granted yet.
    pub granted: Option<Incarnation>,
    /// The granting seed.
    pub by: SeedId,
    /// The voters according to this seed's log. During a seed change there are two sets, and each needs a majority.
    pub voters: Vec<BTreeSet<SeedId>>,
}
