//! The record of how a death was detected, as [`LocalMember::evidence`](crate::LocalMember::evidence) returns it.
//!
//! A death is normally decided in two steps. First, a peer that suspects a member asks a *jury* of other peers to probe
//! it. If the jury votes dead, that peer becomes the *reporter* and sends a report to the seeds. Second, the leader of
//! the seeds opens a *ballot*. Each seed probes the member and votes according to its *finding*, the result of its
//! probe. The ballot passes when a quorum votes yes. [`Evidence`] holds the votes and the times of both steps.

pub use coterie_common::wire::message::{BallotId, Cause, Evidence, JurorVote, SeedFinding, Stages};
pub use coterie_common::{Finding, HostEvidence, Timestamp};
