//! The inputs and effects of the peer's core.
//!
//! These two types are the whole contract with the shell. The result of a slow effect returns as an input. Some effects
//! may never produce a result, so the core keeps its own deadline for them.

use bytes::Bytes;
use coterie_common::history::Claims;
use coterie_common::state::program::Participant;
use coterie_common::state::record::Topic;
use coterie_common::wire::message::{LinkMessage, Rumor};
use coterie_common::wire::transfer::Progress;
use coterie_common::{
    Address, Advertisement, Change, Epoch, EventLine, Finding, HostEvidence, Incarnation, Instant, Leaders,
    MemberId, Message, ProbeOrder, Rejection, Tags, Token, Wire,
};
use std::sync::Arc;
use std::time::Duration;

/// The shell's identifier for a connection to another node. IDs are never reused, so a late input cannot refer to a
/// newer connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The index of a seed in this peer's table. Seeds added later follow those of the initial list. A removed seed keeps
/// its slot until the table is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeedSlot(pub usize);

/// The shell's identifier for one of this peer's campaigns. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CampaignId(pub u64);

/// The program for which a campaign or a candidacy starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participation {
    /// The program, with the hash of its secret.
    pub participant: Participant,
    /// The shards on which it still works for this peer's predecessor, each with its token. A leadership counts as shard 0.
    /// The core answers such a claim in the same step, and releases the program's other inherited work.
    pub running: Vec<(u32, u64)>,
}

/// The state of one of this peer's campaigns. `Lost` and `Rejected` are final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CampaignState {
    /// The campaign does not lead yet.
    Waiting,
    /// The campaign leads.
    Leading {
        /// The ID under which this peer leads.
        member: MemberId,
        /// The fencing token.
        token: u64,
    },
    /// The campaign has ended. After a resignation, this state means that the seeds have ended it too.
    Lost(LossReason),
    /// This peer or the seeds rejected the campaign.
    Rejected(Rejection),
}

/// The shell's identifier for one of this peer's candidacies in a shard group. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CandidacyId(pub u64);

/// The application's request about one of its candidacies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidacyRequest {
    /// Starts the candidacy.
    Join {
        /// The name of the group.
        group: String,
        /// Its number of shards.
        shards: u32,
        /// The program that does the work, unless this process does.
        program: Option<Box<Participation>>,
    },
    /// The application has taken these shards, which waited for it since their grants. Each is named with its token.
    Taken(Vec<(u32, u64)>),
    /// The application has stopped working on these shards, each named with its token. They may be lost already.
    Release(Vec<(u32, u64)>),
    /// Like `Release`, for shards whose work has failed.
    ReleaseFailed(Vec<(u32, u64)>),
    /// The application has found the lease of a shard expired, on a clock that includes suspend. It may still be working.
    LeaseExpired {
        /// The shard.
        shard: u32,
        /// Its token.
        token: u64,
    },
    /// Requests the release of all shards, and ends the candidacy after it.
    Withdraw,
    /// States why the candidacy is about to end. The history shows the text as this member's claim.
    Explain(String),
    /// Like `Withdraw`, and reports to the seeds that the work has failed. It has no effect after `Withdraw`.
    Fail,
}

/// A change of one of this peer's candidacies. `Withdrawn`, `Stopped` and `Rejected` are final, and the candidacy holds no
/// shard by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidacyEvent {
    /// The seeds have accepted the candidacy for the first time.
    Joined,
    /// The application now holds these shards.
    Granted {
        /// The ID under which this peer owns them.
        member: MemberId,
        /// The shards, each with its fencing token.
        shards: Vec<(u32, u64)>,
    },
    /// The program has got the shards back on which it still works. It precedes every other event.
    Reclaimed {
        /// The ID under which this peer owns them.
        member: MemberId,
        /// The shards, each with its fencing token.
        shards: Vec<(u32, u64)>,
    },
    /// The application should finish its work on these shards and release them.
    ReleaseRequested(Vec<u32>),
    /// The application has lost every shard that it held. The candidacy continues, unless a final event follows.
    Lost(LossReason),
    /// The seeds have ended the candidacy at the application's request.
    Withdrawn,
    /// This peer is leaving or has stopped.
    Stopped,
    /// This peer or the seeds rejected the candidacy.
    Rejected(Rejection),
}

/// The reason why a campaign ended, or why a shard was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// The application resigned.
    Resigned,
    /// The member left the cluster or stopped.
    Left,
    /// The seeds removed the member.
    Removed,
    /// The member's lease ran out.
    LeaseLapsed,
    /// The seeds were restored, or recovered as a new cluster.
    ClusterChanged,
    /// An operator ran `coterie drain --resign`. The next leader starts when the application has resigned, or at the
    /// latest 30 s after the current lease.
    Drained,
}

impl std::fmt::Display for LossReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            LossReason::Resigned => "resigned",
            LossReason::Left => "left",
            LossReason::Removed => "removed",
            LossReason::LeaseLapsed => "lease_lapsed",
            LossReason::ClusterChanged => "cluster_changed",
            LossReason::Drained => "drained",
        })
    }
}

/// What explains an advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceNotes {
    /// Why services are unhealthy.
    pub reasons: coterie_common::HealthReasons,
    /// The causes of this change.
    pub claims: Claims,
}

/// A notice that this peer may have missed broadcasts. A message that it covers can still arrive later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The sender of the messages, if it is known.
    pub origin: Option<MemberId>,
    /// The estimated number of messages, which is 1 if it is unknown.
    pub count: u64,
    /// The cause.
    pub cause: MissCause,
}

/// The reason why a peer may have missed broadcasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissCause {
    /// The messages exist, and no neighbour supplied them in time.
    Unrepaired,
    /// The peer was not a member for a while.
    Rejoined,
    /// In a secure cluster, the sender joined and departed between two views of this peer, so its key is unknown.
    Unverifiable,
    /// The peer reached its limit of gaps or of senders, and stopped tracking some. Or a reader's queue was full.
    Overflow,
}

impl std::fmt::Display for MissCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            MissCause::Unrepaired => "unrepaired",
            MissCause::Rejoined => "rejoined",
            MissCause::Unverifiable => "unverifiable",
            MissCause::Overflow => "overflow",
        })
    }
}

/// The reason that a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialFailure {
    /// The connection was refused. If the view has a member there, the peer suspects it.
    Refused,
    /// A timeout, a missing route or a lack of descriptors. The cause may be local, so the peer suspects no member.
    Other,
}

/// An event that the shell passes to the core.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The process has started. This only triggers the first poll.
    Start,
    /// The core's deadline has passed. A late wake-up shows that the process stalled.
    Wake,
    /// An [`Effect::Dial`] succeeded. If the core no longer needs the connection, it closes it.
    Dialled {
        /// The dialled address.
        address: Address,
        /// The new connection.
        connection: ConnectionId,
    },
    /// A dial failed.
    DialFailed {
        /// The dialled address.
        address: Address,
        /// The cause.
        failure: DialFailure,
    },
    /// A frame arrived. For an inbound connection, the first frame is the core's first notice of it.
    Frame {
        /// The connection.
        connection: ConnectionId,
        /// The encoding of the frame.
        wire: Wire,
        /// The decoded message.
        message: Message,
    },
    /// A connection ended. Never follows [`Effect::Close`]. If the other end sent `Close`, that frame arrives first.
    ConnectionEnded {
        /// The connection.
        connection: ConnectionId,
    },
    /// This host has ended a connection because it made no progress.
    ConnectionTimedOut {
        /// The connection.
        connection: ConnectionId,
    },
    /// The shell closed a connection because the other end reads too slowly. This is not evidence of a death.
    SendQueueOverflowed {
        /// The connection.
        connection: ConnectionId,
    },
    /// A send queue that had dropped gossip is now shorter than `BROADCAST_BACKLOG_MAX`.
    SendQueueDrained {
        /// The connection.
        connection: ConnectionId,
    },
    /// An [`Effect::OpenSession`] succeeded.
    SessionUp {
        /// The seed.
        seed: SeedSlot,
    },
    /// A long message is under way on a session.
    SessionProgress {
        /// The seed.
        seed: SeedSlot,
        /// The direction and state of the transfer.
        progress: Progress,
    },
    /// A long message is under way on another connection.
    LinkProgress {
        /// The connection.
        connection: ConnectionId,
        /// The direction and state of the transfer.
        progress: Progress,
    },
    /// A session failed to open or has ended. In both cases the core redials after a backoff.
    SessionDown {
        /// The seed.
        seed: SeedSlot,
        /// The cause, for the operator.
        reason: String,
    },
    /// A message arrived on a session.
    Session {
        /// The sending seed.
        seed: SeedSlot,
        /// The message.
        message: Message,
    },
    /// A probe finished. A cancelled probe may still produce this input if its result was already queued.
    Probed {
        /// The probed member.
        target: MemberId,
        /// The result.
        finding: Finding,
        /// The ICMP result, for the event log only. A host answers ICMP even when the process is paused.
        host: HostEvidence,
        /// The time that the first open connection took to open, or `None` if none opened.
        connect_time: Option<Duration>,
    },
    /// A juror answered an [`Effect::RequestVote`]. A missing answer produces no input, because the jury has its own
    /// deadline.
    JurorAnswered {
        /// The juror's address.
        juror: Address,
        /// The answer.
        message: LinkMessage,
    },
    /// A line was typed at the console.
    Console(String),
    /// The application broadcasts a message.
    Broadcast(Bytes),
    /// The application complains about a member. This starts an ordinary suspicion.
    Complain {
        /// The member to check.
        member: MemberId,
        /// The complaint, for the event log.
        reason: String,
    },
    /// The application replaces this peer's tags. The peer adds those that its token fixes.
    SetTags(Tags),
    /// Like `SetTags`, with the claim that names an operator in the history.
    SetTagsOnRequest(Tags, Claims),
    /// The application replaces this peer's services. The advertisement must pass [`Advertisement::check`].
    SetServices(Advertisement, ServiceNotes),
    /// States whether the application reads the catalog, which the peer assumes until then.
    ReadsServices(bool),
    /// The application replaces this peer's registered instances. They must pass [`coterie_common::check_instances`].
    SetInstances(Vec<Arc<coterie_common::ServiceInstance>>, Claims),
    /// The application starts a campaign in the election with this name. [`Effect::Campaign`] reports its progress.
    Campaign(CampaignId, String),
    /// Like `Campaign`, for a program.
    ProgramCampaign(CampaignId, String, Box<Participation>),
    /// The application ends a campaign. It must already have stopped acting as the leader.
    Resign(CampaignId),
    /// States why a leadership is about to end. The history shows the text as this member's claim.
    ExplainCampaign(CampaignId, String),
    /// Like `Resign`, and reports to the seeds that the work has failed. Repeated failures delay the next campaign.
    FailCampaign(CampaignId),
    /// The work of a leader has failed. `FailCampaign` follows when no successor must wait any longer.
    LeaderFailed(CampaignId),
    /// The application relies on a lease from now on. A campaign or a candidacy implies this.
    RequestLease,
    /// The application has found the lease of a leading campaign expired, on a clock that includes suspend. It may not
    /// have stopped acting as the leader yet.
    LeaseExpired(CampaignId),
    /// Withdraws the campaigns that wait, and submits none until this peer stops draining. Leaderships continue until the
    /// application resigns. It has no effect on a peer that is not draining.
    PauseCampaigns,
    /// The application acts on a candidacy in a shard group. [`Effect::Candidacy`] reports its progress.
    Candidacy(CandidacyId, CandidacyRequest),
    /// The application starts to watch a topic with a valid name. [`Peer::topic`](super::Peer::topic) has its state.
    Subscribe(Topic),
    /// The application ends one earlier [`Input::Subscribe`].
    Unsubscribe(Topic),
    /// The result of [`Effect::ReadToken`], or `None` if the file is missing or invalid.
    TokenRead(Option<Box<Token>>),
    /// The kernel has proved to this peer that another member's process has ended.
    ExitProved(Box<coterie_common::wire::message::ExitReport>),
    /// Pings the seeds now, for a caller that waits for their answer.
    PingSeeds,
    /// Hand the shards over, leave the cluster gracefully, then exit. Idempotent.
    Stop,
    /// Exit without a leave, so that a successor can inherit the work. See [`Peer::can_bequeath`](super::Peer::can_bequeath).
    Restart,
    /// This peer now listens at another address, and must join again from there. A leaving peer ignores this.
    Moved(Address),
}

/// The period in which a peer is active, because it holds lease grants from a majority of the seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// The incarnation that holds the grants.
    pub incarnation: Incarnation,
    /// The send time of the oldest ping that these grants answer.
    pub ping_sent_at: Instant,
    /// The expiry time.
    pub until: Instant,
}

/// An action that the shell performs for the core, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send a message on a connection. If the connection has ended, the message is dropped and the end arrives as an
    /// input.
    Send {
        /// The connection.
        to: ConnectionId,
        /// The message.
        message: Message,
    },
    /// Send one message on several connections, encoding it once.
    SendMany {
        /// The connections.
        to: Vec<ConnectionId>,
        /// The message.
        message: Message,
    },
    /// Close a connection after flushing it. Neither the core nor the shell refers to it again, except as
    /// [`Peer::accepts_after_close`](super::Peer::accepts_after_close) allows.
    Close(ConnectionId),
    /// Open a connection. Answered by [`Input::Dialled`] or [`Input::DialFailed`].
    Dial {
        /// The address to dial.
        address: Address,
        /// The member's encoding. It comes from the view, because no frame has arrived yet.
        wire: Wire,
    },
    /// Open a session. Answered by [`Input::SessionUp`] or [`Input::SessionDown`], unless it is closed first.
    OpenSession {
        /// The seed.
        seed: SeedSlot,
        /// The seed's host and port. A host name is resolved on each attempt.
        address: String,
        /// How often the shell opens another connection while the seed's host answers none. Only a short lease needs that.
        repeat_after: Option<Duration>,
    },
    /// Send a message on a session.
    SendToSeed {
        /// The receiving seed.
        seed: SeedSlot,
        /// The message.
        message: Message,
    },
    /// Close a session; no [`Input::SessionDown`] follows.
    CloseSession(SeedSlot),
    /// Probe a member. Answered by [`Input::Probed`], unless it is cancelled. At most one probe runs per member.
    Probe {
        /// The member to probe.
        target: MemberId,
        /// The probe's parameters.
        order: ProbeOrder,
    },
    /// Cancel a probe whose result is no longer needed.
    CancelProbe(MemberId),
    /// Send one vote request on a new connection and wait for one answer.
    RequestVote {
        /// The juror's address.
        juror: Address,
        /// The juror's encoding.
        wire: Wire,
        /// The vote request.
        message: LinkMessage,
        /// The time limit, including the dial. A timeout produces no input.
        timeout: Duration,
    },
    /// Write a line to the event log.
    Log(EventLine),
    /// Print a line on the console.
    Print(String),
    /// Warn the operator, on stderr.
    Warn(String),
    /// Deliver a new broadcast to the application. A peer does not deliver its own broadcasts.
    Deliver(Rumor),
    /// This peer has broadcast a message. Its HTTP clients receive that too, because they need not be the author.
    Sent(Rumor),
    /// Notify the application that it may have missed broadcasts.
    Missed(Missed),
    /// The view has advanced.
    Changed {
        /// The new epoch.
        epoch: Epoch,
        /// The changes since the previous view, in order.
        changes: Vec<Change>,
    },
    /// The next [`Effect::Changed`] comes from a whole view. It omits members that joined and ended in between.
    ChangesSkipped,
    /// Read the token file, and return [`Input::TokenRead`].
    ReadToken,
    /// The seeds have another history than the view: they were restored from an older copy, or formed a new cluster.
    /// The view is empty now, and later epochs may repeat earlier ones.
    EpochsReset,
    /// Set the period in which the peer is active, or `None` if it is inactive.
    Active(Option<Activity>),
    /// The seeds have no capacity for the desired tags, and the peer retries in a minute. Or the token's scope does not
    /// allow them, and the peer keeps its former tags.
    TagsRejected {
        /// The rejected tags.
        tags: Tags,
        /// The seeds' reason.
        reason: String,
    },
    /// A campaign has a new state.
    Campaign(CampaignId, CampaignState),
    /// A candidacy in a shard group has changed.
    Candidacy(CandidacyId, CandidacyEvent),
    /// The leaders of the elections have changed.
    Leaders(Arc<Leaders>),
    /// Exit, either gracefully or with a fatal error.
    Exit(Result<(), String>),
}
