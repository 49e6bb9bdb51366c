//! Revocation of members and join tokens in a secure cluster.
//!
//! One seed's claim that an operator requested a revocation is not enough, because a faulty seed could then remove any
//! member. The operator must send the request to a majority of the seeds, each of which signs it.

use serde::{Deserialize, Serialize};

use super::{ClusterId, SeedId};
use crate::base::binary::to_bytes;
use crate::{MemberId, PublicKey, SecretKey, Signature, TokenId};

/// The target of a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Revoked {
    /// A member. It is removed, and the token that admitted its address admits no new peers.
    Member(MemberId),
    /// A join token. The members that it has admitted stay.
    Token(TokenId),
    /// A member, without its token. It is removed, and its address is barred for a time.
    MemberOnly(MemberId),
}

impl Revoked {
    /// Returns both revocations that remove `member`.
    pub fn kinds_of(member: MemberId) -> [Revoked; 2] {
        [Revoked::Member(member), Revoked::MemberOnly(member)]
    }

    /// Returns the member that the revocation removes.
    pub fn member(self) -> Option<MemberId> {
        match self {
            Revoked::Member(member) | Revoked::MemberOnly(member) => Some(member),
            Revoked::Token(_) => None,
        }
    }
}

/// One seed's signed statement that an operator requested a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The signing seed.
    pub seed: SeedId,
    /// The target.
    pub revoked: Revoked,
    /// The seed's signature over the cluster ID and the other fields.
    signature: Signature,
}

impl Revocation {
    /// Creates a revocation signed with `key`, the key of `seed`.
    pub fn new(cluster: ClusterId, key: &SecretKey, seed: SeedId, revoked: Revoked) -> Self {
        Revocation { seed, revoked, signature: key.sign(&signed_bytes(cluster, seed, revoked)) }
    }

    /// Returns whether the revocation has a valid signature by `key` for `cluster`.
    pub fn is_signed_by(&self, cluster: ClusterId, key: PublicKey) -> bool {
        key.has_signed(&signed_bytes(cluster, self.seed, self.revoked), &self.signature)
    }
}

fn signed_bytes(cluster: ClusterId, seed: SeedId, revoked: Revoked) -> Vec<u8> {
    to_bytes(&("coterie: a seed was told to revoke", cluster, seed, revoked))
}
