//! The comparison of the seeds' applied state.

use serde::{Deserialize, Serialize};

use crate::Extensions;

/// A request for a digest of a seed's registry, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateMessage {
    /// Observer: requests a digest. It replaces the session's unanswered request.
    Request {
        /// The seed answers when it applies this index, or at once if it has done so.
        index: u64,
        /// Optional fields.
        extensions: Extensions,
    },
    /// Seed: answers `Request`. Just after it has hashed a large registry, it repeats that digest.
    Digest {
        /// The last applied index.
        index: u64,
        /// A hash that is equal at all seeds of a cluster at that index.
        hash: [u8; 32],
        /// Optional fields.
        extensions: Extensions,
    },
}
