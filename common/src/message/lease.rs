//! What a seed promises a member, so that it knows by itself whether it is still one.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::SeedId;
use crate::Incarnation;

/// Comes with the PONG that repeats the same nonce, where members have leases.
///
/// A seed that grants a lease does not vote for the member's removal for that long. The seed counts from its answer and
/// the member from its PING, so the lease ends at the member first. While a majority has granted it, every majority
/// contains a seed that does not vote for the removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// That of the PING.
    pub nonce: u64,
    /// How long a lease is.
    pub time: Duration,
    /// To which life it was just promised; none, if to none: then the next PING may get it.
    pub promised: Option<Incarnation>,
    /// Who promises.
    pub by: SeedId,
    /// Whose votes count, by this seed's log. Two sets while they are being changed: then a majority of each is needed.
    pub voters: Vec<BTreeSet<SeedId>>,
}
