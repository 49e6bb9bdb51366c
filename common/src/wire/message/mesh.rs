//! Messages between seeds, other than Raft's.
//!
//! ```text
//! seed (dials every other)               seed
//!   | SeedHello(cluster, id, ..) ----------> |   Close(Rejected) unless both are in one cluster
//!   | <------------------- SeedHello         |
//!   | Request(n, register | leave | ..) ---> |   to the leader
//!   | <------------------ Reply(n, answer)   |
//!   | <--------- RegisterProposal, DeathProposal, LapseProposal (from the leader)
//!   | Vote --------------------------------> |
//!   | Soft(state) -------------------------> |
//!   | Directory(state on disk) ------------> |   to all seeds, which persist it
//!   | <-------------------- Repair(member) - |   from the leader, to the seed with the member's session
//! ```
//!
//! Every seed dials every other seed. It sends its requests on the connection that it dialled, and receives the replies
//! on the same connection.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    ClusterId, DeathProposal, DeathReport, Joiner, LapseProposal, LogPosition, OwnRequest,
    ReachabilityProposal, RegisterProposal, Revocation, SeedChange, SeedId, SoftState, VoteReply,
};
use crate::{Address, Incarnation, KeyChange, MemberId, PublicKey, Rejection, Version};

/// The handshake of a mesh connection, which carries all traffic between two seeds except Raft's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedHello {
    /// Always [`crate::wire::codec::VERSION`]. The sender states its range of versions in an earlier frame.
    pub version: u8,
    /// The sender's seed ID.
    pub id: SeedId,
    /// The random ID generated when the sender's data directory was created.
    pub directory_id: u64,
    /// The sender's address, as it appears in its seed list.
    pub address: String,
    /// The sender's seed list, with each seed's key if the list has one.
    pub list: BTreeMap<String, Option<PublicKey>>,
    /// The cluster according to the sender's log, or `None` if the log has no bootstrap entry.
    pub history: Option<History>,
    /// The state of the sender's data directory.
    pub directory: DirectoryState,
    /// The sender's key rotations, oldest first.
    pub key_changes: Vec<KeyChange>,
}

impl SeedHello {
    /// Returns the cluster that the sender's log belongs to.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.history.as_ref().map(|history| history.cluster)
    }
}

/// The persisted state of a data directory, as its seed reports it.
///
/// The state never goes back, so a directory with an earlier state is a stale copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryState {
    /// The number of times that a seed has started on this directory.
    pub run: u64,
    /// A random ID of the running process. Two processes with the same `run` use different copies of the directory.
    pub process: u64,
    /// The highest term in which the seed has voted or followed a leader.
    pub term: u64,
    /// The last entry that the seed has and knows to be committed. This may go back after a restart.
    pub committed: LogPosition,
    /// The last entry in the log. Uncommitted entries may be truncated.
    pub last: LogPosition,
}

/// The identity and seeds of a cluster according to one seed's log, including entries that are not applied yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The cluster's seeds.
    pub seeds: BTreeMap<SeedId, SeedRecord>,
    /// The removed seeds and their directory IDs. Their seed IDs are never reused.
    pub removed: BTreeMap<SeedId, Option<u64>>,
    /// The clusters from which an operator recovered this one, oldest first.
    pub predecessors: Vec<ClusterId>,
}

/// The log's record of one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedRecord {
    /// The seed's address.
    pub address: String,
    /// The ID of the seed's data directory, once it is known.
    pub directory_id: Option<u64>,
    /// The key that verifies the seed's votes. `None` in an insecure cluster.
    pub key: Option<PublicKey>,
}

impl History {
    /// Returns the ID and record of the seed at `address`.
    pub fn seed_at(&self, address: &str) -> Option<(SeedId, &SeedRecord)> {
        self.seeds.iter().find(|(_, seed)| seed.address == address).map(|(id, seed)| (*id, seed))
    }

    /// Returns whether the log records `directory_id` for the current or removed seed `id`.
    ///
    /// A removed seed counts, because it votes until Raft's own membership entry removes it.
    pub fn has_directory(&self, id: SeedId, directory_id: u64) -> bool {
        let known =
            self.seeds.get(&id).map(|seed| seed.directory_id).or_else(|| self.removed.get(&id).copied());
        known == Some(Some(directory_id))
    }
}

/// A message between seeds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MeshMessage {
    /// The handshake. It is the first frame in both directions, and is repeated when the sender's history changes.
    Hello(Box<SeedHello>),
    /// A request that a seed forwards to the leader for one of its sessions.
    Request {
        /// The request's number, which the reply repeats.
        number: u64,
        /// The request.
        forwarded: ForwardedRequest,
    },
    /// The leader's reply to a forwarded request.
    Reply {
        /// The request's number.
        number: u64,
        /// The outcome.
        answer: Answer,
    },
    /// The leader's request for a vote on an admission.
    RegisterProposal(RegisterProposal),
    /// The leader's request for a vote on a death.
    DeathProposal(DeathProposal),
    /// A seed's vote in a ballot.
    Vote(VoteReply),
    /// A seed's sessions and its members' links, sent to the leader.
    Soft(SoftState),
    /// The leader's order to repair a split overlay. The receiver passes it on if it has a session with `member`.
    Repair {
        /// The member that should dial.
        member: MemberId,
        /// The address to dial.
        target: Address,
    },
    /// The sender's directory state. It is sent to all seeds when it changes, and once per second.
    Directory(DirectoryState),
    /// The sender suspects that the leader has crashed: its connections ended and its port refuses new ones.
    LeaderGone {
        /// The term of that leader.
        term: u64,
        /// The last entry in the sender's log.
        last: LogPosition,
    },
    /// Asks the leader whether the sender's vote can still remove `member`. If not, the sender grants a lease.
    VotePending {
        /// The member that needs a lease.
        member: MemberId,
        /// The request's number, which the reply repeats.
        number: u64,
    },
    /// The leader's reply that the vote cannot remove `member`. Otherwise the leader is silent, and the seed retries.
    NoVotePending {
        /// The member that needs a lease.
        member: MemberId,
        /// The request's number.
        number: u64,
        /// The leader's term.
        term: u64,
    },

    // ---- version 5 ----
    /// The leader's request for a vote on ending the campaigns of a member without a lease. A seed answers when its
    /// own grant has ended, unless it renews that grant first. The leader repeats the request.
    LapseProposal(LapseProposal),
    /// Like `NoVotePending`, for a member that has campaigned. The seed grants only after it has applied `index`, so
    /// that the member learns of the end of its campaigns before it gets a lease again.
    NoVotePendingAfter {
        /// The member that needs a lease.
        member: MemberId,
        /// The request's number.
        number: u64,
        /// The leader's term.
        term: u64,
        /// The index of the entry that last changed the leader of an election.
        index: u64,
    },

    // ---- version 6 ----
    /// The leader's request for a vote on an unreachable member. A seed answers only if its probe succeeds.
    ReachabilityProposal(ReachabilityProposal),
    /// A step of the ballot on a member's new token.
    Renewal(super::RenewalBallotMessage),
    /// Precedes the `Request` of an operator, and names its origin for the history.
    Actor {
        /// The number of that request.
        number: u64,
        /// The origin.
        actor: Box<super::history::Actor>,
    },

    // ---- version 7 ----
    /// A seed's notice to the leader that this marked member has sent a message, so that a probe may clear its mark.
    MemberReturned(MemberId),
    /// A part of the list of problems, or of the history of outages.
    Monitor(super::MonitorMessage),

    // ---- version 8 ----
    /// A witness's report. A seed passes it to the leader, and the leader sends it before each proposal about that member.
    Exit(Box<super::ExitReport>),

    // ---- version 9 ----
    /// Asks the leader to record `member` as a holder of leases. The seed repeats it with each ping of that member.
    HolderRequest {
        /// The member.
        member: MemberId,
        /// The longest lease that it wants.
        time: std::time::Duration,
    },
}

/// A request that a seed forwards to the leader for one of its sessions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ForwardedRequest {
    /// A joiner's request for admission.
    Register(Joiner),
    /// A member's request to leave or to change its tags.
    Own(OwnRequest),
    /// A report of a suspected death.
    Report {
        /// The report.
        report: DeathReport,
        /// The member that sent the report.
        reporter: MemberId,
    },
    /// An operator's request to change the seeds.
    Seeds {
        /// The requested change.
        change: SeedChange,
        /// The seed that had the address at the time of the request. The change applies only to that seed, so a late or
        /// repeated request cannot affect its successor.
        seed_id: Option<SeedId>,
    },
    /// An operator's request to revoke a member or a token.
    Revoke(Revocation),
    /// An operator's request to raise the cluster version to this one.
    Upgrade(Version),
    /// An operator's request to enable large views.
    LargeViews,
    /// The forwarding seed's own note for the log.
    Note(Box<super::Note>),
}

impl ForwardedRequest {
    /// Returns whether only an operator can make this request.
    pub fn is_of_operator(&self) -> bool {
        !matches!(self, Self::Register(_) | Self::Own(_) | Self::Report { .. } | Self::Note(_))
    }
}

/// The outcome of a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The admission is committed.
    Admitted {
        /// The new member's incarnation.
        incarnation: Incarnation,
        /// The index of the entry that the forwarding seed must apply before it answers the peer.
        index: u64,
    },
    /// The request, such as a leave, a death or a seed change, is committed.
    Recorded {
        /// The index of its entry.
        index: u64,
    },
    /// The request was rejected.
    Rejected(Rejection),
}
