//! What one seed has seen, and records in the log for operators.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::history::{Actor, SeedOutage};
use crate::{PublicKey, Restriction, TokenId, Version};

/// A seed's statement. No other seed can verify it, so no decision depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// The seed has sent a backup.
    Backup(Actor),
    /// An operator has requested this version while the log could not name an actor yet.
    Upgrade(Version, Actor),
    /// A person or a job has presented this token, which this key has signed.
    Token(TokenId, PublicKey, Arc<Restriction>),
    /// This seed has become the leader, in this term.
    Leader(super::SeedId, u64),
    /// The leader has found that no seed was ready for a time.
    Outage(SeedOutage),
    /// The leader has found that too few seeds grant leases. These seeds lack `--lease`.
    LeasesStopped(Vec<String>),
    /// The leader has found that enough seeds grant leases again.
    LeasesResumed,
}
