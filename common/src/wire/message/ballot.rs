//! Proposals and votes of ballots. A ballot is one round in which the seeds vote on an admission, a death, a
//! lapse or a member's reachability.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Cause, ClusterId, Joiner, SeedId};
use crate::base::binary::to_bytes;
use crate::{
    Address, Epoch, Finding, HostEvidence, Incarnation, MemberId, PublicKey, Rejection, RunId, SecretKey,
    Signature,
};

/// The ID of a ballot, one round in which the seeds vote on an admission, a death or a lapse.
///
/// The ID includes the leader's term, so a vote cannot be reused in another term. It is displayed as `term.number`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BallotId {
    /// The Raft term of the leader that opened the ballot.
    pub term: u64,
    /// The ballot's number within the term, starting at 1.
    pub number: u64,
}

impl fmt::Display for BallotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.number)
    }
}

/// The leader's request for votes on admitting a joiner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterProposal {
    /// The ID of the ballot.
    pub ballot: BallotId,
    /// The peer that requests admission.
    pub joiner: Joiner,
    /// The incarnation that has the joiner's address now, and that the admission would remove.
    pub replaces: Incarnation,
    /// The leader's commit index. A seed votes only on a registry that is at least this recent.
    pub commit: u64,
}

/// The leader's request for votes on declaring a member dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeathProposal {
    /// The ID of the ballot.
    pub ballot: BallotId,
    /// The suspected member.
    pub dead: MemberId,
    /// The leader's commit index.
    pub commit: u64,
    /// The cause of the suspicion, which determines how a seed probes.
    ///
    /// After a broken connection, a new connection must open within a shorter timeout. After silence, any recent frame
    /// from the member shows that it is alive.
    pub cause: Cause,
}

/// The claim that a member has no lease, so that its campaigns and candidacies must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lapse {
    /// The member.
    pub member: MemberId,
    /// The sum of the sequence numbers of the member's campaigns and records. It keeps the votes from ending later ones.
    pub sequence: u64,
}

/// The leader's request for votes on ending the campaigns of a member without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LapseProposal {
    /// The ID of the ballot.
    pub ballot: BallotId,
    /// The member and its campaigns.
    pub lapse: Lapse,
    /// The leader's commit index when it opened the ballot.
    pub commit: u64,
}

/// The claim that a member has become unreachable, or reachable again. It never removes the member or ends its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reachability {
    /// The member.
    pub member: MemberId,
    /// The index of the entry that last changed the member's reachability, or 0. It keeps the votes from being used twice.
    pub after: Epoch,
    /// Whether the member answers probes.
    pub is_reachable: bool,
}

/// The leader's request to probe an unreachable member, and to vote if it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachabilityProposal {
    /// The ID of the ballot.
    pub ballot: BallotId,
    /// The change that the votes support.
    pub change: Reachability,
}

/// The subject of a ballot, which every vote repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The admission of a joiner, which may replace the member at its address.
    Admission {
        /// The joiner's address.
        address: Address,
        /// The joiner's run ID.
        run_id: RunId,
        /// The incarnation that the admission removes, or 0 if the address is free.
        replaces: Incarnation,
        /// The SHA-256 hash of the whole joiner. It keeps the leader from committing tags that the seeds did not
        /// see.
        joiner_hash: [u8; 32],
    },
    /// The death of a member.
    Death(MemberId),

    // ---- version 5 ----
    /// The end of a member's campaigns.
    Lapse(Lapse),

    // ---- version 6 ----
    /// A change of a member's reachability.
    Reachability(Reachability),
}

impl Subject {
    /// Returns the subject for admitting `joiner` in place of the incarnation `replaces`.
    pub fn admission(joiner: &Joiner, replaces: Incarnation) -> Self {
        let Joiner { address, run_id, .. } = *joiner;
        Subject::Admission { address, run_id, replaces, joiner_hash: Sha256::digest(to_bytes(joiner)).into() }
    }
}

/// One seed's vote. The Raft log stores the yes votes with the entry that they authorize.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The seed that cast the vote.
    pub seed: SeedId,
    /// The ballot that the vote belongs to.
    pub ballot: BallotId,
    /// What the vote is about.
    pub subject: Subject,
    /// The result of the seed's own probe. A lapse needs no probe, so its votes have [`Finding::CannotProbe`].
    pub finding: Finding,
    /// The result of an ICMP ping to the host during the probe.
    pub host: HostEvidence,
    /// The seed's signature over the other fields and the cluster ID. `None` in an insecure cluster.
    pub signature: Option<Box<Signature>>,
}

impl Vote {
    /// Creates an unsigned vote without an ICMP result.
    pub fn new(seed: SeedId, ballot: BallotId, subject: Subject, finding: Finding) -> Self {
        Vote { seed, ballot, subject, finding, host: HostEvidence::Unknown, signature: None }
    }

    /// Returns the bytes to sign. They include the cluster and the ballot, so a vote cannot be replayed elsewhere.
    fn signed_bytes(&self, cluster: ClusterId) -> Vec<u8> {
        let Vote { seed, ballot, subject, finding, host, signature: _ } = self;
        to_bytes(&("coterie: the yes of a seed", cluster, seed, ballot, subject, finding, host))
    }

    /// Returns this vote signed with `key` for `cluster`.
    #[must_use]
    pub fn signed(self, cluster: ClusterId, key: &SecretKey) -> Self {
        let signature = Some(Box::new(key.sign(&self.signed_bytes(cluster))));
        Vote { signature, ..self }
    }

    /// Returns whether the vote has a valid signature by `key` for `cluster`.
    pub fn is_signed_by(&self, cluster: ClusterId, key: PublicKey) -> bool {
        self.signature
            .as_ref()
            .is_some_and(|signature| key.has_signed(&self.signed_bytes(cluster), signature))
    }
}

/// A seed's answer to a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteReply {
    /// The vote. It counts as a yes only if `rejection` is `None`.
    pub vote: Vote,
    /// The reason for a no vote.
    pub rejection: Option<Rejection>,
    /// The time since the seed's probe finished, in milliseconds. In a vote that a seed of 0.6.0 or later withholds for a
    /// lease, it is instead the time until that seed's grant ends.
    pub age_ms: u64,
}

impl VoteReply {
    /// Returns whether the seed withholds this vote until its grant of a lease ends.
    pub fn waits_for_lease(&self) -> bool {
        self.rejection.as_ref().is_some_and(|it| it.reason == crate::RejectReason::LeaseGranted)
    }

    /// Corrects `age_ms` for a reply that has been kept or queued for `time`.
    pub fn add_delay(&mut self, time: std::time::Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.age_ms = if self.waits_for_lease() {
            self.age_ms.saturating_sub(millis)
        } else {
            self.age_ms.saturating_add(millis)
        };
    }
}
