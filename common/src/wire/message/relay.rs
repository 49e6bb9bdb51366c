//! The acknowledged transfer of an observer's broadcast from a seed to a peer.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A message by which a seed passes an observer's broadcast to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relay {
    /// Seed: asks the peer to broadcast a message as its own.
    Request {
        /// The seed's number for the request.
        number: u64,
        /// The content to broadcast.
        content: Bytes,
        /// The name of the observer.
        via: String,
    },
    /// Peer: answers `Request`.
    Answer {
        /// The number in the request.
        number: u64,
        /// Whether the peer has accepted the message. If not, it never sends it, so the seed may ask another peer.
        is_accepted: bool,
    },
}
