//! The messages by which neighbours compare their broadcasts and repair gaps.
//!
//! ```text
//!   | Summary(what I hold of each origin) --> |   all origins on a new link, and later the changed ones
//!   | <-------- Request(the numbers I lack)   |
//!   | Rumor ... Rumor, Served --------------> |
//!
//!   | Confirm(my own numbers) --------------> |
//!   | <---------------------------- Confirmed |   when the neighbour has all of them
//! ```

use serde::{Deserialize, Serialize};

use super::rumor::Rumor;
use crate::base::binary::to_bytes;
use crate::{MemberId, Proof, RunId, SecretKey};

/// A message of the comparison and repair of broadcasts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SyncMessage {
    /// Not sent. It keeps the numbers of the later variants.
    Begin,
    /// A broadcast with its age.
    Rumor {
        /// The broadcast.
        rumor: Rumor,
        /// The time that the broadcast has spent at members, in milliseconds. It excludes the time in transit.
        age_ms: u64,
    },
    /// What the sender has of some origins. Each entry replaces the sender's earlier one for that origin.
    Summary(Vec<OriginSummary>),
    /// A request for broadcasts. The receiver answers with those that it holds, and then with `Served`.
    Request {
        /// Their origin.
        origin: MemberId,
        /// Their numbers, in ascending order.
        spans: Vec<Span>,
    },
    /// The end of the answer to a `Request`.
    Served {
        /// The origin of the request.
        origin: MemberId,
        /// The part of the request that was answered. A long answer ends early.
        span: Span,
    },
    /// A request for `Confirmed` as soon as the receiver has these broadcasts of the sender. It replaces an earlier one.
    Confirm(Span),
    /// The answer to `Confirm`, with the highest number of its span.
    Confirmed(u64),
}

/// The sequence numbers from `low` to `high` inclusive. It is empty if `low` is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The lowest number.
    pub low: u64,
    /// The highest number.
    pub high: u64,
}

/// What a member has of one origin's broadcasts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OriginSummary {
    /// The origin.
    pub origin: MemberId,
    /// The origin's latest statement that the member has. An origin with the JSON protocol makes none.
    pub head: Option<Head>,
    /// The span of the broadcasts that the member can supply. It may lack some within the span.
    pub held: Option<Span>,
    /// The newest broadcast that is known to have left a cache.
    pub expired: Option<Expired>,
}

/// A broadcast that has left a cache. Its age shows a new member which numbers were used before it joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expired {
    /// Its sequence number.
    pub sequence: u64,
    /// Its age, in milliseconds.
    pub age_ms: u64,
}

/// An origin's statement of the numbers that it has used so far.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Head {
    /// The numbers of its first and its latest broadcast.
    pub sent: Span,
    /// The origin's signature, in a secure cluster.
    pub proof: Option<Box<Proof>>,
}

impl Head {
    /// Returns the statement of `origin`, signed if there is a `key`.
    pub fn new(origin: MemberId, sent: Span, key: Option<&SecretKey>) -> Self {
        Head { sent, proof: key.map(|key| Box::new(Proof::new(key, &signed_bytes(origin, sent)))) }
    }

    /// Returns the run ID that signed this statement as `origin`, or `None` without a valid signature.
    pub fn signer(&self, origin: MemberId) -> Option<RunId> {
        self.proof.as_ref()?.signer(origin.address, &signed_bytes(origin, self.sent))
    }
}

fn signed_bytes(origin: MemberId, sent: Span) -> Vec<u8> {
    to_bytes(&("coterie: broadcasts sent", origin, sent))
}
