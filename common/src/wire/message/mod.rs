//! The messages that nodes exchange. The documentation of these types specifies the protocol.
//!
//! A connection carries ordered frames in both directions. All protocols share a node's port, and the first frame
//! selects one:
//!
//! ```text
//! peer -> peer   Hello                        a link: gossip, pings, vote requests     LinkMessage
//! any  -> seed   Cluster, Register, Observe   a session: requests and pushes           SessionMessage
//! seed -> seed   SeedHello                    the mesh: ballots, forwarded requests    MeshMessage
//! seed -> seed   LogHello                     Raft replication                         LogMessage
//! any  -> peer   ChangeRequest                an operator's request and its result     LinkMessage
//! any  -> any    Ping, SuspectRequest, ListRequest   one request and its reply
//! ```
//!
//! Native nodes encode a message as a version byte followed by bincode ([`crate::wire::codec`]). The encoding is positional,
//! so a released type never changes, and new variants go last ([`crate::base::version`]). Clients in other languages use a subset in JSON ([`crate::wire::json`]).

mod ballot;
mod capacity;
mod class;
mod compact_change;
mod evidence;
mod exit;
mod extended;
mod failures;
pub mod history;
mod joiner;
mod lease;
mod link;
mod log;
mod member_change;
mod member_report;
mod mesh;
mod note;
mod own_request;
mod problem;
mod program;
mod relay;
mod renewal;
mod revocation;
mod roster;
mod rumor;
mod seeds;
mod session;
mod silence;
mod soft_state;
mod state;
mod sync;
mod token_record;
mod transfer;

use serde::{Deserialize, Serialize};

use history::HistoryMessage;

pub use crate::identity::cluster_id::ClusterId;
pub use ballot::{
    BallotId, DeathProposal, Lapse, LapseProposal, Reachability, ReachabilityProposal, RegisterProposal,
    Subject, Vote, VoteReply,
};
pub use capacity::{Capacity, ResourceUse};
pub use class::{Class, RateLimit};
pub use compact_change::CompactChange;
pub use evidence::{Evidence, JurorVote, SeedFinding, Stages};
pub use exit::{ExitMessage, ExitReport, ExitStatement, Witness};
pub use failures::{Failures, GroupFailures};
pub use joiner::{Heir, Joiner};
pub use lease::{HolderMessage, Lease};
pub use link::{Cause, LinkMessage};
pub use log::{LogHello, LogMessage};
pub use member_change::{
    ChangeMessage, ChangeRequest, DrainCause, MemberChange, OperatorMessage, Permit, PermitSubject, TagEdits,
};
pub use member_report::{MemberReport, ViewDigest};
pub use mesh::{Answer, DirectoryState, ForwardedRequest, History, MeshMessage, SeedHello, SeedRecord};
pub use note::Note;
pub use own_request::{OwnAction, OwnRequest, TagUpdate};
pub use problem::{
    Affected, IdleShards, LateGrant, MonitorMessage, Observations, Problem, ProblemList, ProblemMessage,
    SeedReport, Severity, Verdicts,
};
pub use program::{Inheritance, InheritedWork, ProgramMessage, Waiting};
pub use relay::Relay;
pub use renewal::{Renewal, RenewalBallotMessage, RenewalMessage, RenewalVotes};
pub use revocation::{Revocation, Revoked};
pub use roster::{Roster, SharedRoster};
pub use rumor::{Rumor, RumorId};
pub use seeds::{LogPosition, SeedChange, SeedId};
pub use session::{
    Credentials, DeathReport, Links, MemberProgress, Outages, Registration, SeedMetrics, SeedStatus,
    SessionMessage,
};
pub use silence::{MarkCount, SilenceMessage};
pub use soft_state::{ProbeCapacity, SoftState};
pub use state::StateMessage;
pub use sync::{Expired, Head, OriginSummary, Span, SyncMessage};
pub use token_record::TokenRecordMessage;
pub use transfer::{ContentDigest, TransferMessage};

use crate::base::limits::{LARGE_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::{Address, Build, Epoch, Incarnation, MemberId, RunId, Timestamp};

/// Any message that a frame can carry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// A liveness check on a link, a session or a probe's connection. The receiver answers on the same connection.
    Ping {
        /// A number that the `Pong` repeats, to distinguish it from earlier ones. It is 0 if a JSON client omits it.
        nonce: u64,
    },
    /// The answer to a `Ping`, which identifies the sender.
    Pong {
        /// The nonce of the ping, or 0 if a JSON client omits it.
        nonce: u64,
        /// The sender's address.
        address: Address,
        /// The sender's run ID. `None` from a seed, or from a JSON client that omits it.
        run_id: Option<RunId>,
        /// The sender's incarnation, if it is a member.
        incarnation: Option<Incarnation>,
        /// Whether the sender is ready: a peer is a member, and a seed knows a leader.
        ready: bool,
    },
    /// Announces a graceful close. A connection that ends without it makes the sender a suspect.
    Close(CloseReason),
    /// A message between neighbours.
    Link(LinkMessage),
    /// A message between a seed and a peer or an observer.
    Session(SessionMessage),
    /// A message between seeds.
    Mesh(MeshMessage),
    /// Raft traffic between seeds.
    Log(LogMessage),
    /// An observer's request for the time at which the receiver learned of this member's death.
    ConfirmedRequest(MemberId),
    /// The reply to `ConfirmedRequest`.
    ConfirmedAt {
        /// The time on the sender's clock. `None` if the sender has no record of the death.
        at: Option<Timestamp>,
        /// The current time on the sender's clock.
        clock: Timestamp,
    },
    /// The versions that the sender supports. It precedes the first frame of a session, a link or a mesh connection.
    #[serde(skip)]
    Versions(Build),
}

impl Message {
    /// Returns the maximum size of this message in binary form. Only a seed's views, catalogs and history may be large.
    pub fn bytes_max(&self) -> usize {
        use SessionMessage::{Catalog, InstanceChanges, Instances, List, Registered, Whole};
        let may_be_large = matches!(
            self,
            Message::Session(
                Registered(_)
                    | List(_)
                    | Whole { .. }
                    | Catalog(_)
                    | Instances(_)
                    | InstanceChanges(_)
                    | SessionMessage::History(HistoryMessage::Answer(_))
            )
        );
        if may_be_large { LARGE_MESSAGE_BYTES_MAX } else { MESSAGE_BYTES_MAX }
    }

    /// Returns whether the message is a view, a catalog or changes of them. A seed compresses only those. They hold no
    /// secret, so their compressed size reveals none.
    pub fn has_members(&self) -> bool {
        use SessionMessage::{
            Catalog, Changes, CompactChanges, InstanceChanges, Instances, List, Registered, Whole,
        };
        matches!(
            self,
            Message::Session(
                Registered(_)
                    | List(_)
                    | Whole { .. }
                    | Changes { .. }
                    | CompactChanges { .. }
                    | Catalog(_)
                    | Instances(_)
                    | InstanceChanges(_)
            )
        )
    }

    /// Returns the broadcast that this message carries.
    pub fn rumor(&self) -> Option<&Rumor> {
        match self {
            Message::Link(
                LinkMessage::Gossip(rumor) | LinkMessage::Sync(SyncMessage::Rumor { rumor, .. }),
            ) => Some(rumor),
            _ => None,
        }
    }

    /// Returns whether this is a broadcast or belongs to their repair. A peer handles all other messages first.
    pub fn is_gossip(&self) -> bool {
        use LinkMessage::{Gossip, Recent, Sync, Want};
        matches!(self, Message::Link(Gossip(_) | Recent(_) | Want(_) | Sync(_)))
    }

    /// Returns whether a delay of this message could cause a false death or hold up a decision.
    ///
    /// An urgent message may overtake a backlog of views and gossip. Reordering does not change its meaning.
    pub fn is_urgent(&self) -> bool {
        match self {
            // No frame may overtake `Versions`.
            Message::Ping { .. } | Message::Pong { .. } | Message::Versions(_) => true,
            Message::Link(message) => matches!(
                message,
                LinkMessage::SuspectRequest { .. }
                    | LinkMessage::SuspectResponse { .. }
                    | LinkMessage::SuspectUndecided { .. }
            ),
            // A proposal must not overtake the exit that it depends on.
            Message::Mesh(message) => matches!(
                message,
                MeshMessage::RegisterProposal(_)
                    | MeshMessage::DeathProposal(_)
                    | MeshMessage::Vote(_)
                    | MeshMessage::Exit(_)
            ),
            Message::Log(_) => true,
            Message::Close(_)
            | Message::Session(_)
            | Message::ConfirmedRequest(_)
            | Message::ConfirmedAt { .. } => false,
        }
    }
}

/// The reason for closing a connection gracefully.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloseReason {
    /// The receiver's membership ended at this epoch, so it has to join again.
    Ended(Epoch),
    /// The receiver is not in the sender's view, and did not appear in it within two seconds.
    Unknown,
    /// The sender is at its link limit.
    Full,
    /// The two peers have another link, which stays open.
    Duplicate,
    /// The sender is stopping or leaving.
    ShuttingDown,
    /// The sender was declared dead and is rejoining with a new run ID.
    Rejoining,
    /// The sender received nothing within its timeout.
    Silent,
    /// The receiver violated the protocol, as the text describes.
    Protocol(String),
    /// The sender rejects the receiver, for example as a seed of another cluster. The text gives the reason.
    Rejected(String),
    /// The seed with this ID was removed from the cluster. A newer seed at the same address is not affected.
    Removed(SeedId),
    /// The sending seed belongs to this cluster, and the receiver belongs to another.
    OtherCluster(ClusterId),
    /// The receiving seed runs on a copy of a data directory and must exit. The text states whether the copy is stale
    /// or the original is in use.
    DirectoryCopy(String),
    /// An operator recovered the receiver's cluster as this cluster, with the same members and without its former
    /// seeds.
    Recovered(ClusterId),
    /// The seed with this ID was replaced by another at its address. Only a receiver with this ID exits.
    Replaced(SeedId),
}

impl std::fmt::Display for CloseReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CloseReason::Ended(epoch) => write!(f, "membership ended at epoch {epoch}"),
            CloseReason::Unknown => f.write_str("unknown"),
            CloseReason::Full => f.write_str("full"),
            CloseReason::Duplicate => f.write_str("duplicate"),
            CloseReason::ShuttingDown => f.write_str("shutting_down"),
            CloseReason::Rejoining => f.write_str("rejoining"),
            CloseReason::Silent => f.write_str("silent"),
            CloseReason::Protocol(text) => write!(f, "protocol: {text}"),
            CloseReason::Rejected(text) => write!(f, "refused: {text}"),
            CloseReason::DirectoryCopy(text) => write!(f, "stale or copied data directory: {text}"),
            CloseReason::OtherCluster(cluster) => write!(f, "belongs to another cluster, {cluster}"),
            CloseReason::Recovered(cluster) => {
                write!(f, "belongs to cluster {cluster}, which was recovered from yours")
            }
            CloseReason::Replaced(seed) => {
                write!(f, "seed {seed} was replaced by another seed at the same address")
            }
            CloseReason::Removed(seed) => write!(f, "seed {seed} was removed from the cluster"),
        }
    }
}
