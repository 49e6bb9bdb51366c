//! The facts that a member reports about itself on its sessions. Seeds keep them in memory, for operators.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::binary::to_bytes;
use crate::{Build, Epoch, MemberId, View};

/// A hash of the view that a member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewDigest {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// The hash of its members.
    pub hash: u64,
}

impl ViewDigest {
    /// Returns the digest of `view`.
    ///
    /// Nodes of different releases compare digests, so this definition never changes. The input is the version-1
    /// binary form of each member, in the order of their addresses. The hash is the first eight bytes of its SHA-256,
    /// read as a big-endian number.
    pub fn of(view: &View) -> Self {
        let mut hasher = Sha256::new();
        view.members().for_each(|member| hasher.update(to_bytes(member)));
        let hash = hasher.finalize()[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        ViewDigest { epoch: view.epoch, hash }
    }
}

/// The latest statements of one member on its session with a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The member.
    pub member: MemberId,
    /// The member's program, or `None` if the member states no versions.
    pub build: Option<Build>,
    /// The digest of the member's view, or `None` if the member has not sent one.
    pub digest: Option<ViewDigest>,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Incarnation, Member, RunId, Tags, Wire};

    fn member(address: &str, incarnation: u64) -> Member {
        let id = MemberId { address: address.parse().unwrap(), incarnation: Incarnation(incarnation) };
        Member { id, life: RunId(7), wire: Wire::Native, tags: Tags::new(), updated: Epoch(incarnation) }
    }

    /// A failure means that this release would report every member of an earlier release as diverged.
    #[test]
    fn view_digest_matches_test_vector() {
        let tags = [("role".to_owned(), "web".to_owned())].into();
        let members = [
            member("[::1]:6001", 3),
            Member { wire: Wire::Json, ..member("10.0.0.10:80", 5) },
            Member { tags, updated: Epoch(8), ..member("10.0.0.9:6001", 4) },
        ];
        let view = View::new(Epoch(9), members.map(Arc::new));
        assert_eq!(ViewDigest::of(&view), ViewDigest { epoch: Epoch(9), hash: 0x1097_a549_85b7_49b0 });
        assert_eq!(ViewDigest::of(&View::default()).hash, 0xe3b0_c442_98fc_1c14);
    }
}
