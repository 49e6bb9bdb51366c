//! Raft traffic between two seeds.
//!
//! ```text
//! seed (dials every seed that it has met on the mesh)     seed
//!   | LogHello(sender, target process) ----> |   closed unless it matches the mesh handshake
//!   | <-------------------------- LogHello   |
//!   | Request(n, bytes) ---> <--- Reply(n)   |   Raft's messages
//! ```
//!
//! These connections carry nothing else, so other traffic cannot delay the leader's heartbeats.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SeedId;

/// A message on a Raft connection between two seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogMessage {
    /// The handshake. It is the first frame in both directions, and is repeated when `has_history` changes.
    Hello(LogHello),
    /// A Raft request.
    Request {
        /// The request's number, which the reply repeats.
        number: u64,
        /// The serialized request.
        request: Bytes,
    },
    /// A Raft reply.
    Reply {
        /// The request's number.
        number: u64,
        /// The serialized reply.
        reply: Bytes,
    },
}

/// The handshake of a Raft connection, which identifies both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHello {
    /// The sending seed.
    pub from: SeedId,
    /// The random ID of the sender's data directory.
    pub directory_id: u64,
    /// The random ID of the sender's process, as in [`DirectoryState::process`](super::DirectoryState::process).
    pub process: u64,
    /// Whether the sender's log belongs to a cluster.
    pub has_history: bool,
    /// The random ID of the intended receiver's process.
    pub to: u64,
}
