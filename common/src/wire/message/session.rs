//! Messages between a seed and a peer or an observer.
//!
//! ```text
//! peer                                   seed
//!   | <------------- Versions ------------> |   the seed answers a peer that states its range
//!   | Cluster(its own, or none) ----------> |   Close(OtherCluster) if the clusters differ
//!   | <------------------ Cluster(its own)  |   as soon as the seed knows it
//!   | <---------------- SilenceMax(timeout) |   the peer sends at least three times per timeout
//!   | <--------------------- Leads(whether) |   the peer sends reports directly to the leader
//!   | <-------------------- PingEvery(time) |   a seed with thousands of sessions slows the pings
//!   | Register(joiner) -------------------> |   the seeds hold a ballot and commit an entry
//!   | <---- Registered(incarnation, roster) |
//!   | Open(member, epoch) ----------------> |   at the other seeds, and after a broken session
//!   | <------- Changes(previous, epoch, ..) |   pushed: one frame in flight, the rest coalesced
//!   | ChangesSince(epoch) ----------------> |   only when `previous` is above the peer's epoch
//!   | <------------- Changes or Whole       |
//!   | Hint, Report, Own, Neighbours ------> |
//!   | <--- Rejected, Dial, Broadcast, Seeds |
//!   | Ping, Pong                            |   an idle peer pings; 3 s of silence end the session
//!   | <------------------------- Lease      |   with the Pong, if the member holds or wants one
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Capacity, Cause, ClusterId, CompactChange, Evidence, Failures, Joiner, JurorVote, Lease, LogPosition,
    MemberReport, OwnRequest, Relay, Revoked, SeedChange, SharedRoster, ViewDigest,
};
use crate::state::pinned::is_rejoin_warning;
use crate::state::record::{RecordAnswer, Refusals, Topic, TopicUpdate};
use crate::state::shard_group::GroupSummary;
use crate::{
    Address, CatalogUpdate, Change, Ended, Epoch, EventLine, Histogram, Incarnation, Leaders, MemberId,
    MemberInstanceChanges, MemberInstances, Past, PublicKey, Rejection, RunId, Scope, Tags, Timestamp, Token,
    TokenSummary, Version,
};

/// A message of a session. The documentation of each variant begins with its sender.
///
/// A new feature appends one variant that wraps its own enum. [`class`](Self::class) gives each message its direction
/// and its rate limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SessionMessage {
    /// Peer: requests admission.
    Register(Joiner),
    /// Seed: answers `Register`.
    Registered(Registration),
    /// Peer: opens a session as an existing member.
    Open {
        /// The member.
        member: MemberId,
        /// The member's run ID.
        run_id: RunId,
        /// The epoch of the member's view.
        epoch: Epoch,
    },
    /// Observer: subscribes to view changes.
    Observe {
        /// Whether the first view must include everything committed before this request.
        linearizable: bool,
    },
    /// Any client: requests the member list.
    ListRequest {
        /// The requester's address, if it gave one. The answer omits this member.
        requester: Option<Address>,
    },
    /// Seed: answers `ListRequest`. For a member, the whole `Catalog` precedes it.
    List(SharedRoster),
    /// Seed: pushes the changes since `previous`.
    Changes {
        /// The last epoch that the seed sent on this session.
        previous: Epoch,
        /// The epoch to which these changes lead.
        epoch: Epoch,
        /// The changes, in log order.
        changes: Vec<Change>,
    },
    /// Peer: requests the changes after this epoch, because it missed some.
    ChangesSince(Epoch),
    /// Seed: sends the whole view to a client that changes cannot bring up to date.
    Whole {
        /// The members.
        roster: SharedRoster,
        /// The recent departures.
        ended: Vec<Ended>,
    },
    /// Peer: announces a suspicion, so that the seed probes the suspect while other peers (the jury) do.
    Hint {
        /// The suspected member.
        suspect: MemberId,
        /// The cause of the suspicion.
        cause: Cause,
    },
    /// Peer: reports that the jury found a member dead, or could not decide.
    Report(DeathReport),
    /// Seed: rejects a report. The peer does not suspect the member again during a cool-down.
    Rejected {
        /// The reported member.
        dead: MemberId,
        /// The reason.
        rejection: Rejection,
    },
    /// Peer: requests to leave, or to change its tags, campaigns, services or another record.
    Own(OwnRequest),
    /// Seed: rejects a tag update.
    TagsRejected {
        /// The rejected tags.
        tags: Tags,
        /// The reason.
        rejection: Rejection,
    },
    /// Peer: reports its current links.
    Neighbours(Links),
    /// Seed: orders the peer to dial this address, to repair a split overlay.
    Dial(Address),
    /// Observer: requests a broadcast.
    Broadcast {
        /// The content to broadcast.
        content: Bytes,
        /// The name of the observer.
        via: String,
    },
    /// Seed: answers `Broadcast` with the peer that has the message, or the reason why none has it. If the outcome is
    /// unknown, the seed closes the session instead.
    BroadcastResult(Result<Address, String>),
    /// Observer: asks whether this member is still in the view. The read is linearizable.
    Confirm(MemberId),
    /// Seed: answers `Confirm`.
    Confirmed {
        /// The member in the request.
        member: MemberId,
        /// The epoch of the view that the seed read.
        epoch: Epoch,
        /// Whether the member is in that view.
        is_member: bool,
    },
    /// Observer: requests the evidence of this member's death.
    EvidenceRequest(MemberId),
    /// Seed: answers `EvidenceRequest`. `None` if the seeds have no record of the death.
    Evidence(Option<Box<Evidence>>),
    /// Seed: replaces the client's list of seeds.
    Seeds {
        /// The index of the entry that produced this list. A list with a higher index is newer.
        since: u64,
        /// The seeds' addresses.
        seeds: Vec<String>,
        /// The seeds' keys by address. Empty in an insecure cluster.
        keys: BTreeMap<String, PublicKey>,
    },
    /// Observer: requests a change of the seeds.
    ChangeSeeds(SeedChange),
    /// Seed: answers `ChangeSeeds` after the change is committed or rejected.
    SeedsChanged(Result<(), Rejection>),
    /// Observer: requests the seed's status.
    StatusRequest,
    /// Seed: answers `StatusRequest`. During a rejoin period, it also precedes each admission.
    Status(Box<SeedStatus>),
    /// Both ends: names the sender's cluster, in the first frame.
    ///
    /// All later messages refer to that cluster, so numbers from different logs are never compared. A peer that has not
    /// joined sends `None`. A seed answers as soon as it knows its cluster. JSON clients and observers may omit it.
    Cluster(Option<ClusterId>),
    /// Seed: announces the silence after which it closes the session. It is sent once, with `Cluster`, because the two
    /// ends may have different failure timeouts.
    SilenceMax(Duration),
    /// Seed: announces a ping interval that suits its number of sessions.
    ///
    /// Both ends extend their session timeout to at least three such intervals. The seed sends this with a `Pong`, and
    /// again when the value has changed significantly.
    PingEvery(Duration),
    /// Seed: announces whether it is the leader, with a `Pong` after each change. Reports that go directly to the
    /// leader need no forwarding.
    Leads(bool),
    /// Observer: requests the links of the overlay.
    OverlayRequest,
    /// Seed: lists the links that members have reported. Only the leader knows all of them. The answer comes in parts,
    /// and an empty part ends it.
    Overlay(Vec<(Address, Vec<Address>)>),
    /// Observer: requests the progress of the members that have sessions with this seed.
    ProgressRequest,
    /// Seed: answers `ProgressRequest` in parts. An empty part ends the answer.
    Progress(Vec<MemberProgress>),
    /// Peer: reports its health score, from 1 (healthy) to 8, with a `Ping` after each change.
    HealthScore(u32),
    /// Observer: requests the records of past epochs.
    PastRequest,
    /// Seed: answers `PastRequest` in parts, oldest first. An empty part ends the answer.
    Past(Vec<Past>),
    /// Any client: presents its credentials. A seed of a secure cluster does not answer unauthorized clients.
    Authorize(Box<Credentials>),
    /// Operator: revokes a member or a token.
    Revoke(Revoked),
    /// Seed: answers `Revoke` with the number of seeds that must still receive the request, or with a rejection.
    Revocation(Result<u32, Rejection>),
    /// Seed: reports the member's lease.
    Lease(Lease),

    // ---- version 2 ----
    /// Seed: announces the cluster version, before a `Pong` or a `Status` whenever it has changed.
    ClusterVersion(Version),
    /// Operator: requests that the cluster version be raised to this one.
    Upgrade(Version),
    /// Seed: answers `Upgrade` with the resulting cluster version, or with a rejection.
    Upgraded(Result<Version, Rejection>),
    /// Peer: reports a digest of its view.
    ViewDigest(ViewDigest),
    /// Observer: requests the reports of the members that have sessions with this seed.
    ReportsRequest,
    /// Seed: answers `ReportsRequest` in parts. An empty part ends the answer.
    Reports(Vec<MemberReport>),
    /// Operator: requests a snapshot of the registry.
    BackupRequest {
        /// Whether the snapshot must include everything committed before this request, which needs a quorum.
        linearizable: bool,
    },
    /// Seed: answers `BackupRequest` in parts, or with a rejection. An empty part ends the answer.
    Backup(Result<Bytes, Rejection>),

    // ---- version 3 ----
    /// Seed: pushes the leaders of all elections, after the view and whenever one changes.
    Leaders {
        /// The leaders.
        leaders: Arc<Leaders>,
        /// Whether this seed offers leases. Only a member of 0.5.0 reads it, and leads without a lease if it is false.
        needs_lease: bool,
    },
    /// Seed: answers an update of the member's campaigns.
    CampaignsUpdated {
        /// The update's sequence number.
        sequence: u64,
        /// Whether the update is committed.
        result: Result<(), Rejection>,
    },

    // ---- version 4 ----
    /// Seed: carries the services that belong to the next `Changes`, `Whole` or `Registered` on this session.
    ///
    /// The client applies both messages together, or neither. The seed omits this message if the changes leave the
    /// catalog as it is, or if no member has ever advertised anything.
    Catalog(Arc<CatalogUpdate>),
    /// Seed: rejects an update of the member's services. A committed update arrives in `Catalog` instead.
    ServicesRejected {
        /// The update's sequence number.
        sequence: u64,
        /// The reason.
        rejection: Rejection,
    },

    // ---- version 5 ----
    /// Seed: precedes the answer to `StatusRequest`, if the seed sees an outage.
    Outages(Outages),
    /// Seed: answers an update of a record. The resulting pushes of the session's topics precede it.
    RecordUpdated(RecordAnswer),
    /// Any client: requests the whole state of a topic, and then its changes.
    Subscribe(Topic),
    /// Any client: ends a subscription.
    Unsubscribe(Topic),
    /// Seed: pushes a topic to a subscriber.
    Topic(Arc<TopicUpdate>),
    /// Observer: requests a summary of every shard group.
    ShardGroupsRequest,
    /// Seed: answers `ShardGroupsRequest`.
    ShardGroups(Vec<GroupSummary>),
    /// Seed: carries the registered instances that belong to the next `Catalog` on this session, if there are any.
    ///
    /// Below this version, `Catalog` itself lists the instances that an advertisement can express.
    Instances(Arc<[Arc<MemberInstances>]>),
    /// Seed: precedes the admission of a member whose token has a scope. The member has the scope's fixed tags, and must
    /// include them in its tag updates.
    Scope(Arc<Scope>),
    /// Seed: precedes `CampaignsUpdated`, and lists the campaigns that the member's token does not allow, by number. The
    /// others are committed.
    CampaignsRefused {
        /// The update's sequence number.
        sequence: u64,
        /// The refused campaigns.
        refused: Refusals,
    },
    /// Seed: answers a committed update of the member's services that the catalog shows only in part. It answers a
    /// repeated update in the same way.
    ServicesRefused {
        /// The update's sequence number.
        sequence: u64,
        /// The services that the member's token does not allow, by name.
        refused: Vec<(String, Rejection)>,
    },
    /// Observer: requests the tokens that the seed knows.
    TokensRequest,
    /// Seed: answers `TokensRequest` in parts. An empty part ends the answer.
    Tokens(Vec<TokenSummary>),
    /// Peer: states whether it reads the catalog, which a seed assumes until then. If it does not, the seed batches
    /// withdrawals of instances like joins.
    ReadsServices(bool),
    /// Seed: replaces `Changes` in a push to a native member, if that saves repeating tags.
    CompactChanges {
        /// The last epoch that the seed sent on this session.
        previous: Epoch,
        /// The epoch to which these changes lead.
        epoch: Epoch,
        /// The changes, in log order.
        changes: Vec<CompactChange>,
    },
    /// Operator: requests large views. The seed answers with `Upgraded`.
    EnableLargeViews,
    /// Observer: requests the use of the limits of the view and the catalog.
    CapacityRequest,
    /// Seed: answers `CapacityRequest`.
    Capacity(Capacity),

    // ---- version 6 ----
    /// Both ends: passes an observer's broadcast to a peer, which acknowledges it.
    Relay(Relay),
    /// Seed: replaces entries of `Instances` before a push of view changes.
    InstanceChanges(Arc<[MemberInstanceChanges]>),
    /// Seed: precedes the answers to `StatusRequest` and `ShardGroupsRequest`, if there is a failure.
    Failures(Box<Failures>),
    /// Both ends: presents a member's new token, answers that, or completes `Tokens`.
    Renewal(super::RenewalMessage),
    /// Both ends: requests or returns events of the history.
    History(super::history::HistoryMessage),
    /// Observer: requests `Seeds` with every current seed, including those that do not vote yet.
    SeedsRequest,

    // ---- version 7 ----
    /// Both ends: offers or requests an admission, or compares views without sending them.
    Transfer(super::TransferMessage),
    /// Both ends: requests or returns a digest of the seed's applied state.
    State(super::StateMessage),
    /// Both ends: requests or returns pause tolerances, or counts marked members.
    Silence(super::SilenceMessage),
    /// Both ends: requests or returns a permit to change a member, or the causes of drains.
    Operator(super::OperatorMessage),
    /// Both ends: reports a member's health warnings, or requests or returns the cluster's problems.
    Problems(super::ProblemMessage),

    // ---- version 8 ----
    /// Both ends: reports the proved exit of a member, or requests or returns its witness.
    Exit(super::ExitMessage),
    /// Both ends: records a token, answers that, or completes `Tokens`.
    TokenRecord(super::TokenRecordMessage),

    // ---- version 9 ----
    /// Both ends: asks for leases, or requests or returns their holders.
    Holder(super::HolderMessage),
    /// Both ends: names the programs behind peers, or requests or returns a member's inheritance.
    Program(super::ProgramMessage),
}

/// The outages that a seed sees, and that the catalog and the leaders do not show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outages {
    /// The elections whose leader holds no grant from this seed.
    pub leaders_without_grant: Vec<String>,
    /// The services whose last instance has recently died.
    pub lost_services: Vec<String>,
}

impl SessionMessage {
    /// Returns whether this is a part of an answer, and another part follows.
    pub fn is_continued(&self) -> bool {
        match self {
            SessionMessage::Overlay(part) => !part.is_empty(),
            SessionMessage::Progress(part) => !part.is_empty(),
            SessionMessage::Past(part) => !part.is_empty(),
            SessionMessage::Reports(part) => !part.is_empty(),
            SessionMessage::Tokens(part) => !part.is_empty(),
            SessionMessage::Backup(Ok(part)) => !part.is_empty(),
            _ => false,
        }
    }
}

/// A member's state, as a seed that has a session with it sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// The member's address.
    pub address: Address,
    /// The epoch up to which the member has received the seed's pushes.
    pub epoch: Epoch,
    /// The health score that the member reported.
    pub health_score: u32,
}

/// The credentials that authorize a client to query a seed of a secure cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The client's address as a member. The seed checks it against the connection's TLS key.
    pub member: Option<Address>,
    /// A join token.
    pub token: Option<Token>,
}

/// The answer to a registration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Registration {
    /// The admission is committed.
    Admitted {
        /// The new member's incarnation.
        incarnation: Incarnation,
        /// The answering seed's view, which includes the new member.
        roster: SharedRoster,
    },
    /// The registration was rejected.
    Rejected(Rejection),
}

/// A member's report of its links. Several seeds forward it to the leader, so reports can arrive out of order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// The report's sequence number within this incarnation. A higher number is newer.
    pub number: u64,
    /// The addresses of the member's neighbours.
    pub to: Vec<Address>,
}

/// A peer's report to a seed that a member is dead, with the votes of the peers that probed it (the jury).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeathReport {
    /// The reported member.
    pub dead: MemberId,
    /// When the reporter began to suspect the member. `None` from a JSON client.
    pub suspected: Option<Timestamp>,
    /// When the reporter decided to report.
    pub timestamp: Timestamp,
    /// The cause of the suspicion.
    pub cause: Cause,
    /// The jury's votes, including the reporter's own.
    pub votes: Vec<JurorVote>,
    /// Whether the jury could not decide, which leaves the decision to the seeds.
    pub undecided: bool,
}

impl DeathReport {
    /// Returns the `DEAD_REPORT` event that the reporter and the receiving seeds log.
    pub fn line(&self, dead: MemberId, reporter: Address) -> EventLine {
        let ip = dead.address.ip();
        let port = dead.address.port();
        let time = self.timestamp.as_secs_f64();
        EventLine::new("DEAD_REPORT")
            .with("dead", dead.address)
            .with("incarnation", dead.incarnation)
            .with("reporter", reporter)
            .with("votes", self.votes.iter().filter(|v| v.dead).count())
            .with("report", format!("Dead Node:{ip}:{port}:{time:.6}:{}", reporter.ip()))
    }
}

/// The status of a seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SeedStatus {
    /// The seed's address, as it appears in the seed list.
    pub seed: String,
    /// The seed's cluster, or `None` before it has bootstrapped or joined one.
    pub cluster: Option<ClusterId>,
    /// All seeds of the cluster, and whether each is a voter.
    pub seeds: Vec<(String, bool)>,
    /// The number of voters that this seed considers available.
    pub available: u64,
    /// The leader's address, if this seed knows a leader.
    pub leader: Option<String>,
    /// The seed's Raft term.
    pub term: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The last entry on disk, whether or not it is committed.
    pub last: LogPosition,
    /// The epoch of the seed's view.
    pub epoch: Epoch,
    /// The number of members in that view.
    pub members: u64,
    /// The number of open sessions.
    pub sessions: u64,
    /// The suspected members: those that this seed is probing or, as the leader, holding a ballot on.
    pub suspected: Vec<Address>,
    /// The seed's metrics.
    pub metrics: SeedMetrics,
    /// How long the seed has been out of date, at most since its start. Its data is at least this old. `None` if the
    /// seed is ready.
    pub stale_for: Option<Duration>,
    /// The seed's health warnings, each with its duration.
    pub warnings: Vec<(String, Duration)>,
}

impl SeedStatus {
    /// Returns whether the seed's view is incomplete, because members are rejoining after a restore.
    pub fn is_in_rejoin_period(&self) -> bool {
        self.warnings.iter().any(|(warning, _)| is_rejoin_warning(warning))
    }
}

/// A seed's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedMetrics {
    /// The counters, by name.
    pub counters: Vec<(String, u64)>,
    /// The duration histograms, by name.
    pub histograms: Vec<(String, Histogram)>,
    /// The seed's health score, from 1 (healthy) to 8.
    pub health_score: u32,
    /// The number of probes of suspects in flight.
    pub probes: u64,
    /// The seed's current wall-clock time. It also timestamps deaths with this clock.
    pub clock: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_report_matches_documented_format() {
        let dead = MemberId { address: "127.0.0.1:6003".parse().unwrap(), incarnation: Incarnation(7) };
        let juror = MemberId { address: "127.0.0.1:6001".parse().unwrap(), incarnation: Incarnation(5) };
        let report = DeathReport {
            dead,
            suspected: None,
            timestamp: Timestamp::from_micros(1_740_466_800_123_456),
            cause: Cause::ConnectionLost,
            votes: vec![JurorVote { juror, dead: true, at: Timestamp::default() }],
            undecided: false,
        };
        assert_eq!(
            report.line(dead, juror.address).body(),
            "DEAD_REPORT dead=127.0.0.1:6003 incarnation=7 reporter=127.0.0.1:6001 votes=1 \
             report=\"Dead Node:127.0.0.1:6003:1740466800.123456:127.0.0.1\""
        );
    }
}
