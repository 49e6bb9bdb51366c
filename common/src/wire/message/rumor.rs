//! A broadcast as it travels between neighbours.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::binary::to_bytes;
use crate::base::limits::{CONTENT_BYTES_MAX, VIA_BYTES_MAX};
use crate::base::log_event::hex;
use crate::{Address, Incarnation, MemberId, Proof, RunId, SecretKey};

/// The ID of a gossip message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RumorId(pub [u8; 32]);

impl RumorId {
    /// Returns the ID of a member's message number `sequence`. Equal content with another number has another ID.
    pub fn of(origin: Address, incarnation: Incarnation, sequence: u64, content: &[u8]) -> Self {
        let mut hash = Sha256::new();
        let origin = origin.to_string();
        hash.update((origin.len() as u64).to_be_bytes());
        hash.update(origin.as_bytes());
        hash.update(incarnation.0.to_be_bytes());
        hash.update(sequence.to_be_bytes());
        hash.update(content);
        RumorId(hash.finalize().into())
    }

    /// Returns the ID of an unnumbered message, which is the hash of its content.
    pub fn of_content(content: &[u8]) -> Self {
        RumorId(Sha256::digest(content).into())
    }
}

impl fmt::Debug for RumorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0[..6]))
    }
}

impl fmt::Display for RumorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// A gossip message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rumor {
    /// The message's ID.
    pub id: RumorId,
    /// The address of the member that broadcast the message.
    pub origin: Address,
    /// The origin's incarnation. It is 0 if a JSON client omitted it or did not number the message.
    pub incarnation: Incarnation,
    /// The message's number among that incarnation's broadcasts, from 1. It is 0 if a JSON client omitted it.
    pub sequence: u64,
    /// The name of the observer on whose behalf the origin broadcast the message, if any.
    pub via: Option<String>,
    /// The application's payload.
    pub content: Bytes,
    /// The origin's signature, in a secure cluster.
    pub proof: Option<Box<Proof>>,
}

impl Rumor {
    /// Returns the member that broadcast the message.
    pub fn origin_id(&self) -> MemberId {
        MemberId { address: self.origin, incarnation: self.incarnation }
    }

    /// Returns this rumor signed with the origin's `key`.
    #[must_use]
    pub fn signed(self, key: &SecretKey) -> Self {
        let proof = Some(Box::new(Proof::new(key, &self.signed_bytes())));
        Rumor { proof, ..self }
    }

    /// Returns the run ID that signed this rumor as its origin, or `None` without a valid signature.
    pub fn signer(&self) -> Option<RunId> {
        self.proof.as_ref()?.signer(self.origin, &self.signed_bytes())
    }

    /// Returns the bytes to sign. The ID covers the origin, incarnation, sequence number and content.
    fn signed_bytes(&self) -> Vec<u8> {
        to_bytes(&("coterie: said to everybody", self.id, &self.via))
    }

    /// Returns the approximate memory size in bytes, ignoring the fixed-size fields.
    pub fn bytes(&self) -> usize {
        self.content.len() + self.via.as_ref().map_or(0, String::len)
    }

    /// Returns whether `content` and `via` are within their size limits.
    pub fn fits(&self) -> bool {
        self.content.len() <= CONTENT_BYTES_MAX
            && self.via.as_ref().is_none_or(|via| via.len() <= VIA_BYTES_MAX)
    }

    /// Returns whether the ID matches the other fields. An unnumbered message must have the ID of its content.
    pub fn has_valid_id(&self) -> bool {
        let expected = match self.sequence {
            0 => RumorId::of_content(&self.content),
            n => RumorId::of(self.origin, self.incarnation, n, &self.content),
        };
        self.id == expected
    }
}
