//! The messages by which a member presents a new join token, so that the token readmits its address.
//!
//! ```text
//! member               seed                      leader                     voter
//!   | Present ---------> | Request --------------> | Proposal --------------> |   expired by this clock?
//!   |                    |                         | <------------------ Vote |
//!   | <---------- Answer | <-- `Renewal` entry, or `Answer` if there is none  |
//! ```
//!
//! Only the member retries. The registry checks everything except the token's expiry, which needs a clock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterId, SeedId};
use crate::base::binary::to_bytes;
use crate::{
    MemberId, Proof, PublicKey, Rejection, RunId, SecretKey, Signature, Token, TokenId, TokenRenewals,
};

/// The label of the bytes that a member signs.
const REQUEST_LABEL: &str = "coterie: a member's new token";

/// The label of the bytes that a seed signs.
const VOTE_LABEL: &str = "coterie: a member's new token has not expired";

/// The seeds' signed votes that the token of a [`Renewal`] has not expired.
pub type RenewalVotes = BTreeMap<SeedId, Signature>;

/// A member's signed request that the seeds record its new token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The member.
    pub member: MemberId,
    /// A number that rises with each of the member's renewals, so that a late one has no effect.
    pub sequence: u64,
    /// The new token.
    pub token: Token,
    pub(crate) proof: Proof,
}

impl Renewal {
    /// Creates a request that is signed with the member's `key`.
    pub fn new(key: &SecretKey, member: MemberId, sequence: u64, token: Token) -> Self {
        let proof = Proof::new(key, &to_bytes(&(REQUEST_LABEL, member, sequence, &token)));
        Renewal { member, sequence, token, proof }
    }

    /// Returns whether the member with `run_id` signed the request.
    pub fn is_signed_by(&self, run_id: RunId) -> bool {
        let signed = to_bytes(&(REQUEST_LABEL, self.member, self.sequence, &self.token));
        self.proof.signer(self.member.address, &signed) == Some(run_id)
    }

    /// Returns the yes vote of the seed of `cluster` that has `key`.
    pub fn vote(&self, cluster: ClusterId, key: &SecretKey) -> Signature {
        key.sign(&to_bytes(&(VOTE_LABEL, cluster, self)))
    }

    /// Returns whether `vote` is the yes vote of the seed of `cluster` that has `key`.
    pub fn is_vote_of(&self, cluster: ClusterId, key: PublicKey, vote: &Signature) -> bool {
        key.has_signed(&to_bytes(&(VOTE_LABEL, cluster, self)), vote)
    }
}

/// A message of a session about renewals.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RenewalMessage {
    /// Peer: presents a new token.
    Present(Box<Renewal>),
    /// Seed: answers `Present`.
    Answer {
        /// The renewal's sequence number.
        sequence: u64,
        /// Whether the token now readmits the member's address.
        result: Result<(), Rejection>,
    },
    /// Seed: precedes a part of `Tokens`, and completes those of its tokens that a renewal concerns.
    Summaries(Vec<(TokenId, TokenRenewals)>),
}

/// A message between seeds about a renewal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RenewalBallotMessage {
    /// A member's request, which a seed passes to the leader.
    Request(Box<Renewal>),
    /// The leader's request for a vote.
    Proposal(Box<Renewal>),
    /// A seed's answer to `Proposal`.
    Vote {
        /// The member.
        member: MemberId,
        /// The renewal's sequence number.
        sequence: u64,
        /// The signed yes vote, or `None` if the token has expired by the seed's clock.
        vote: Option<Box<Signature>>,
    },
    /// The leader's answer to a `Request` that leads to no entry.
    Answer {
        /// The member.
        member: MemberId,
        /// The renewal's sequence number.
        sequence: u64,
        /// Whether the token is recorded.
        result: Result<(), Rejection>,
    },
}
