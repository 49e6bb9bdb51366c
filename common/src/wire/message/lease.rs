//! Lease grants, by which a member knows locally that it is still a member.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::SeedId;
use crate::Incarnation;

/// A seed's lease status, sent with the `Pong` that has the same nonce if the cluster uses leases. If that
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
