//! The types for seeds and their log that both sessions and the mesh carry.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::PublicKey;

/// A seed's ID in the Raft log.
///
/// An initial seed's ID is its rank in the sorted seed list. A later seed's ID is 1000 plus the index of the entry that
/// added it. Committed entries never reuse an ID, but a truncated entry may have given it to another address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeedId(pub u64);

impl fmt::Display for SeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The term and index of a Raft log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term in which the entry was appended.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

/// An operator's request to change the seeds of a running cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeedChange {
    /// Adds a seed.
    Add {
        /// The new seed's address.
        address: String,
        /// The new seed's key, in a secure cluster.
        key: Option<PublicKey>,
    },
    /// Removes the seed at this address.
    Remove(String),
    /// Replaces a seed that has lost its data directory with a new seed at the same address.
    Replace {
        /// The seed's address.
        address: String,
        /// Whether to replace the seed even if it has its directory and is ready.
        force: bool,
    },

    // ---- version 8 ----
    /// Removes the seed at this address. The recorded tokens that it has signed stay valid.
    RemoveKeepingTokens(String),
}

impl SeedChange {
    /// Returns the same change for `address`.
    #[must_use]
    pub fn at(self, address: String) -> Self {
        match self {
            SeedChange::Add { key, .. } => SeedChange::Add { address, key },
            SeedChange::Remove(_) => SeedChange::Remove(address),
            SeedChange::RemoveKeepingTokens(_) => SeedChange::RemoveKeepingTokens(address),
            SeedChange::Replace { force, .. } => SeedChange::Replace { address, force },
        }
    }

    /// Returns the address of the affected seed.
    pub fn address(&self) -> &str {
        match self {
            SeedChange::Add { address, .. }
            | SeedChange::Remove(address)
            | SeedChange::RemoveKeepingTokens(address)
            | SeedChange::Replace { address, .. } => address,
        }
    }
}
