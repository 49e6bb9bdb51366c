//! The ID of a request that a seed has forwarded to the leader.
//!
//! The forwarding seed assigns the number, because it retries the request across leader changes.

use coterie_common::message::SeedId;

/// The identity of a forwarded request at the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    /// The seed that forwarded the request and retries it.
    pub(crate) seed: SeedId,
    /// The request's number at that seed. A retry keeps the number, so the leader answers once. Each run of a seed
    /// starts at a random number, so that numbers are not reused.
    pub(crate) number: u64,
}
