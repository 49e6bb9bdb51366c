//! The bytes of every message in binary protocol 5, which ca2e877 released.
//!
//! Nodes of two releases talk to each other during an upgrade, so `bytes/messages.txt` is never rewritten. Neither is
//! `testing/released/5f91e979/messages.txt`, which has versions 2 to 4. Later versions have their own files in `bytes`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::history::{
    Actor, Claims, ClusterEvent, EventCause, EventKind, Gap, HistoryEvent, HistoryMessage, HistoryPart,
    HistoryQuery, HistorySubject, InstanceChange, InstanceEvent, MemberEvent, Moment, ShardsChange,
    UpdateKind,
};
use coterie_common::state::election::LeaderChanges;
use coterie_common::state::program::SecretHash;
use coterie_common::state::record::{
    Record, RecordAnswer, RecordKind, RecordUpdate, Topic, TopicChanges, TopicUpdate,
};
use coterie_common::state::shard_group::{
    Candidacy, CandidateId, CandidateSummary, FailingCandidacies, Grant, GroupSummary, ShardChanges,
};
use coterie_common::wire::codec::{self, Decoded};
use coterie_common::wire::message::{
    Answer, BallotId, Capacity, Cause, CloseReason, ClusterId, CompactChange, ContentDigest, Credentials,
    DeathProposal, DeathReport, DirectoryState, Evidence, Expired, Failures, ForwardedRequest, GroupFailures,
    Head, History, HolderMessage, Inheritance, InheritedWork, Joiner, JurorVote, Lapse, LapseProposal, Lease,
    LinkMessage, Links, LogHello, LogMessage, LogPosition, MarkCount, MemberChange, MemberProgress,
    MemberReport, MeshMessage, OriginSummary, Outages, OwnAction, OwnRequest, ProbeCapacity, ProgramMessage,
    Reachability, ReachabilityProposal, RegisterProposal, Registration, Relay, Renewal, RenewalBallotMessage,
    RenewalMessage, ResourceUse, Revocation, Revoked, Roster, Rumor, RumorId, SeedChange, SeedFinding,
    SeedHello, SeedId, SeedMetrics, SeedRecord, SeedStatus, SessionMessage, SharedRoster, SilenceMessage,
    SoftState, Span, Stages, StateMessage, Subject, SyncMessage, TagUpdate, TransferMessage, ViewDigest,
    Vote, VoteReply, Waiting,
};
use coterie_common::{
    Address, Advertisement, Amounts, Build, Campaign, CampaignUpdate, CatalogUpdate, Certainty, Change,
    ConsulFields, Ended, Ending, Epoch, Event, Finding, Health, Histogram, HostEvidence, Incarnation,
    InstanceChanges, Leaders, Member, MemberId, MemberInstanceChanges, MemberInstances, Message, Past,
    Program, RejectReason, Rejection, Restriction, Rights, RunId, Scope, SecretKey, SeedKey, Service,
    ServiceInstance, ServiceUpdate, TaggedAddress, Timestamp, Token, TokenRenewals, TokenSummary, Version,
    VersionRange, Wire,
};

fn at(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

fn id(port: u16) -> MemberId {
    MemberId { address: at(port), incarnation: Incarnation(u64::from(port)) }
}

fn tags() -> BTreeMap<String, String> {
    BTreeMap::from([("zone".to_owned(), "b".to_owned())])
}

fn member() -> Arc<Member> {
    Arc::new(Member { id: id(6001), life: RunId(7), wire: Wire::Native, tags: tags(), updated: Epoch(9) })
}

fn update() -> TagUpdate {
    TagUpdate { member: id(6001), after: Epoch(9), tags: tags() }
}

fn own(action: OwnAction) -> OwnRequest {
    OwnRequest::new(&SecretKey::from_bytes([9; 32]), action)
}

fn joiner() -> Joiner {
    let token = Token::signed(&SecretKey::from_bytes([1; 32]), 9, Timestamp::from_micros(5), 3);
    let token = Some(Box::new(token));
    Joiner { wire: Wire::Json, tags: tags(), token, ..Joiner::new(at(6001), RunId(7)) }
}

fn rejection() -> Rejection {
    Rejection::new(RejectReason::NotAnswering, "silent")
}

fn report() -> DeathReport {
    DeathReport {
        dead: id(6001),
        suspected: Some(Timestamp::from_micros(1_000)),
        timestamp: Timestamp::from_micros(2_000),
        cause: Cause::ConnectionLost,
        votes: vec![JurorVote { juror: id(6002), dead: true, at: Timestamp::from_micros(1_500) }],
        undecided: false,
    }
}

fn roster() -> SharedRoster {
    Roster { epoch: Epoch(9), members: vec![(member(), 3)] }.into()
}

fn ballot() -> BallotId {
    BallotId { term: 2, number: 5 }
}

fn vote(subject: Subject) -> Vote {
    Vote {
        seed: SeedId(1),
        ballot: ballot(),
        subject,
        finding: Finding::OtherLife(RunId(8)),
        host: HostEvidence::Answers,
        signature: None,
    }
}

const CLUSTER: ClusterId = ClusterId([0xab; 16]);

fn links() -> Vec<LinkMessage> {
    let rumor = Rumor {
        id: RumorId([1; 32]),
        origin: at(6001),
        incarnation: Incarnation(3),
        sequence: 4,
        via: Some("test".to_owned()),
        content: Bytes::from_static(b"hello"),
        proof: None,
    };
    let signed = LinkMessage::Gossip(rumor.clone().signed(&SecretKey::from_bytes([1; 32])));
    vec![
        LinkMessage::Hello {
            address: at(6001),
            run_id: RunId(7),
            incarnation: Incarnation(3),
            is_repair: true,
            cluster: Some(CLUSTER),
        },
        LinkMessage::Gossip(rumor),
        signed,
        LinkMessage::Recent(vec![RumorId([2; 32])]),
        LinkMessage::Want(vec![RumorId([3; 32])]),
        LinkMessage::SuspectRequest {
            suspect: id(6001),
            cause: Cause::PingsMissed,
            requester: at(6002),
            cluster: None,
        },
        LinkMessage::SuspectResponse { suspect: id(6001), alive: false, responder: at(6003) },
        LinkMessage::SuspectUndecided { suspect: id(6001), responder: at(6003) },
        LinkMessage::RoundTripRequest(at(6001)),
        LinkMessage::RoundTrip(Some(Duration::from_micros(80))),
    ]
}

fn evidence() -> Evidence {
    Evidence {
        dead: id(6001),
        epoch: Epoch(9),
        cause: Cause::ConnectRefused,
        reporter: Some(at(6002)),
        jurors: vec![JurorVote { juror: id(6003), dead: false, at: Timestamp::from_micros(1_500) }],
        ballot: ballot(),
        seeds: vec![SeedFinding {
            seed: "s1:5001".to_owned(),
            finding: Finding::Silent,
            host: HostEvidence::Silent,
            at: Timestamp::from_micros(7),
        }],
        stages: Stages { suspected: None, reported: Some(Timestamp::from_micros(5)), ..Stages::default() },
    }
}

fn status() -> SeedStatus {
    SeedStatus {
        cluster: Some(CLUSTER),
        stale_for: Some(Duration::from_secs(4)),
        last: LogPosition { term: 2, index: 13 },
        warnings: vec![("no quorum".to_owned(), Duration::from_secs(3))],
        seed: "s1:5001".to_owned(),
        seeds: vec![("s1:5001".to_owned(), true)],
        available: 1,
        leader: None,
        term: 2,
        applied: 9,
        epoch: Epoch(9),
        members: 1,
        sessions: 2,
        suspected: vec![at(6001)],
        metrics: SeedMetrics {
            counters: vec![("hints".to_owned(), 3)],
            histograms: vec![("log_write".to_owned(), Histogram::default())],
            health_score: 2,
            probes: 1,
            clock: Timestamp::from_micros(9),
        },
    }
}

fn sessions() -> Vec<SessionMessage> {
    let time = Duration::from_millis(500);
    let voters = vec![BTreeSet::from([SeedId(1)])];
    let change = |event| Change { epoch: Epoch(9), event };
    vec![
        SessionMessage::Register(joiner()),
        SessionMessage::Registered(Registration::Admitted { incarnation: Incarnation(3), roster: roster() }),
        SessionMessage::Registered(Registration::Rejected(rejection())),
        SessionMessage::Open { member: id(6001), run_id: RunId(7), epoch: Epoch(9) },
        SessionMessage::Observe { linearizable: true },
        SessionMessage::ListRequest { requester: Some(at(6001)) },
        SessionMessage::List(roster()),
        SessionMessage::Changes {
            previous: Epoch(8),
            epoch: Epoch(9),
            changes: vec![
                change(Event::Joined(member())),
                change(Event::Replaced { old: id(6002), new: member() }),
                change(Event::Left(id(6003))),
                change(Event::Died(id(6004), Certainty::Refused)),
                change(Event::Updated(member())),
            ],
        },
        SessionMessage::ChangesSince(Epoch(8)),
        SessionMessage::Whole {
            roster: roster(),
            ended: vec![Ended { id: id(6002), epoch: Epoch(8), how: Ending::Replaced }],
        },
        SessionMessage::Hint { suspect: id(6001), cause: Cause::Asked },
        SessionMessage::Report(report()),
        SessionMessage::Rejected { dead: id(6001), rejection: rejection() },
        SessionMessage::Own(own(OwnAction::Leave(id(6001)))),
        SessionMessage::Own(own(OwnAction::Update(update()))),
        SessionMessage::TagsRejected { tags: tags(), rejection: RejectReason::Limit.into() },
        SessionMessage::Confirm(id(6001)),
        SessionMessage::Confirmed { member: id(6001), epoch: Epoch(9), is_member: true },
        SessionMessage::Neighbours(Links { number: 4, to: vec![at(6002)] }),
        SessionMessage::Dial(at(6002)),
        SessionMessage::Broadcast { content: Bytes::from_static(b"hello"), via: "test".to_owned() },
        SessionMessage::BroadcastResult(Ok(at(6001))),
        SessionMessage::BroadcastResult(Err("nobody".to_owned())),
        SessionMessage::EvidenceRequest(id(6001)),
        SessionMessage::Evidence(Some(Box::new(evidence()))),
        SessionMessage::Seeds { since: 4, seeds: vec!["s1:5001".to_owned()], keys: BTreeMap::new() },
        SessionMessage::ChangeSeeds(SeedChange::Add { address: "s4:5004".to_owned(), key: None }),
        SessionMessage::ChangeSeeds(SeedChange::Remove("s4:5004".to_owned())),
        SessionMessage::ChangeSeeds(SeedChange::Replace { address: "s4:5004".to_owned(), force: true }),
        SessionMessage::SeedsChanged(Err(rejection())),
        SessionMessage::StatusRequest,
        SessionMessage::Status(Box::new(status())),
        SessionMessage::Cluster(Some(CLUSTER)),
        SessionMessage::SilenceMax(Duration::from_millis(1_500)),
        SessionMessage::PingEvery(Duration::from_millis(2_500)),
        SessionMessage::Leads(true),
        SessionMessage::OverlayRequest,
        SessionMessage::Overlay(vec![(at(6001), vec![at(6002)])]),
        SessionMessage::ProgressRequest,
        SessionMessage::Progress(vec![MemberProgress {
            address: at(6001),
            epoch: Epoch(9),
            health_score: 2,
        }]),
        SessionMessage::HealthScore(2),
        SessionMessage::Lease(Lease { nonce: 7, time, granted: None, by: SeedId(1), voters }),
        SessionMessage::PastRequest,
        SessionMessage::Past(vec![Past {
            epoch: Epoch(8),
            at: Some(Timestamp::from_micros(9)),
            ended: vec![(Ended { id: id(6002), epoch: Epoch(8), how: Ending::Left }, tags())],
        }]),
    ]
}

/// Returns the session messages that only secure clusters use.
fn secure_sessions() -> Vec<SessionMessage> {
    vec![
        SessionMessage::Authorize(Box::new(Credentials { member: Some(at(6001)), token: None })),
        SessionMessage::Revoke(Revoked::Member(id(6001))),
        SessionMessage::Revocation(Ok(1)),
    ]
}

fn revocation() -> Revocation {
    Revocation::new(CLUSTER, &SecretKey::from_bytes([1; 32]), SeedId(3), Revoked::Member(id(6001)))
}

fn mesh() -> Vec<MeshMessage> {
    let position = |index| LogPosition { term: 2, index };
    let directory =
        DirectoryState { run: 3, process: 11, term: 2, committed: position(8), last: position(9) };
    let record = SeedRecord { address: "s1:5001".to_owned(), directory_id: Some(77), key: None };
    let hello = SeedHello {
        version: codec::VERSION,
        id: SeedId(1),
        directory_id: 77,
        address: "s1:5001".to_owned(),
        list: BTreeMap::from([("s1:5001".to_owned(), Some(SecretKey::from_bytes([1; 32]).public()))]),
        history: Some(History {
            cluster: CLUSTER,
            seeds: BTreeMap::from([(SeedId(1), record)]),
            removed: BTreeMap::from([(SeedId(0), None)]),
            predecessors: vec![ClusterId([0xcd; 16])],
        }),
        directory,
        key_changes: SeedKey::from(SecretKey::from_bytes([1; 32]))
            .rotated(SecretKey::from_bytes([2; 32]))
            .changes,
    };
    let admission = Subject::admission(&joiner(), Incarnation(2));
    let request = |forwarded| MeshMessage::Request { number: 4, forwarded };
    let reply = |answer| MeshMessage::Reply { number: 4, answer };
    let no = VoteReply { vote: vote(Subject::Death(id(6001))), rejection: Some(rejection()), age_ms: 0 };
    vec![
        MeshMessage::Hello(Box::new(hello)),
        request(ForwardedRequest::Register(joiner())),
        request(ForwardedRequest::Own(own(OwnAction::Leave(id(6001))))),
        request(ForwardedRequest::Own(own(OwnAction::Update(update())))),
        request(ForwardedRequest::Report { report: report(), reporter: id(6002) }),
        request(ForwardedRequest::Seeds {
            change: SeedChange::Remove("s4:5004".to_owned()),
            seed_id: Some(SeedId(3)),
        }),
        request(ForwardedRequest::Revoke(revocation())),
        reply(Answer::Admitted { incarnation: Incarnation(3), index: 9 }),
        reply(Answer::Recorded { index: 9 }),
        reply(Answer::Rejected(rejection())),
        MeshMessage::RegisterProposal(RegisterProposal {
            ballot: ballot(),
            joiner: joiner(),
            replaces: Incarnation(2),
            commit: 9,
        }),
        MeshMessage::DeathProposal(DeathProposal {
            ballot: ballot(),
            dead: id(6001),
            commit: 9,
            cause: Cause::ConnectionLost,
        }),
        MeshMessage::Vote(VoteReply { vote: vote(admission), rejection: None, age_ms: 12 }),
        MeshMessage::Vote(no),
        MeshMessage::Soft(SoftState {
            whole: true,
            held: vec![id(6001)],
            lost: vec![id(6002)],
            links: vec![(id(6001), Links { number: 4, to: vec![at(6002)] })],
            term: 2,
            at: Timestamp::from_micros(9),
            capacity: Some(ProbeCapacity { probes: 64, is_cut_off: true }),
        }),
        MeshMessage::Repair { member: id(6001), target: at(6002) },
        MeshMessage::LeaderGone { term: 3, last: LogPosition { term: 3, index: 9 } },
        MeshMessage::VotePending { member: id(6001), number: 4 },
        MeshMessage::NoVotePending { member: id(6001), number: 4, term: 3 },
        MeshMessage::Directory(directory),
    ]
}

fn logs() -> Vec<LogMessage> {
    vec![
        LogMessage::Hello(LogHello {
            from: SeedId(2),
            directory_id: 7,
            process: 8,
            has_history: true,
            to: 9,
        }),
        LogMessage::Request { number: 4, request: Bytes::from_static(b"asked") },
        LogMessage::Reply { number: 4, reply: Bytes::from_static(b"answered") },
    ]
}

fn reasons() -> Vec<CloseReason> {
    vec![
        CloseReason::Ended(Epoch(9)),
        CloseReason::Unknown,
        CloseReason::Full,
        CloseReason::Duplicate,
        CloseReason::ShuttingDown,
        CloseReason::Rejoining,
        CloseReason::Silent,
        CloseReason::Protocol("odd".to_owned()),
        CloseReason::Rejected("other list".to_owned()),
        CloseReason::Removed(SeedId(1)),
        CloseReason::OtherCluster(CLUSTER),
        CloseReason::Recovered(CLUSTER),
        CloseReason::Replaced(SeedId(3)),
        CloseReason::DirectoryCopy("it forgot".to_owned()),
    ]
}

/// Returns at least one message of every kind.
fn messages() -> Vec<Message> {
    let ping = [
        Message::Ping { nonce: 4 },
        Message::Pong {
            nonce: 4,
            address: at(6001),
            run_id: Some(RunId(7)),
            incarnation: Some(Incarnation(3)),
            ready: true,
        },
    ];
    let at = Some(Timestamp::from_micros(9));
    let confirmed =
        [Message::ConfirmedRequest(id(6001)), Message::ConfirmedAt { at, clock: Timestamp::from_micros(11) }];
    let close = reasons().into_iter().map(Message::Close);
    let links = links().into_iter().map(Message::Link);
    let sessions = sessions().into_iter().chain(secure_sessions()).map(Message::Session);
    ping.into_iter()
        .chain(close)
        .chain(links)
        .chain(sessions)
        .chain(mesh().into_iter().map(Message::Mesh))
        .chain(logs().into_iter().map(Message::Log))
        .chain(confirmed)
        .collect()
}

/// Returns the name of the message's kind, such as `Session.Open`.
fn kind(message: &Message) -> String {
    let outer = |name: &str, inner: String| {
        let end = inner.find(|c: char| !c.is_alphanumeric()).unwrap_or(inner.len());
        format!("{name}.{}", &inner[..end])
    };
    match message {
        Message::Ping { .. } => "Ping".to_owned(),
        Message::Pong { .. } => "Pong".to_owned(),
        Message::ConfirmedRequest(_) => "ConfirmedRequest".to_owned(),
        Message::ConfirmedAt { .. } => "ConfirmedAt".to_owned(),
        Message::Versions(_) => "Versions".to_owned(),
        Message::Close(reason) => outer("Close", format!("{reason:?}")),
        Message::Link(message) => outer("Link", format!("{message:?}")),
        Message::Session(message) => outer("Session", format!("{message:?}")),
        Message::Mesh(message) => outer("Mesh", format!("{message:?}")),
        Message::Log(message) => outer("Log", format!("{message:?}")),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

/// Returns the messages that version 2 adds.
fn second_version() -> Vec<Message> {
    let digest = ViewDigest { epoch: Epoch(9), hash: 8 };
    let build =
        Build { versions: VersionRange { min: Version(1), max: Version(2) }, release: "0.1.1".to_owned() };
    let report = MemberReport { member: id(6001), build: Some(build), digest: Some(digest) };
    let sessions = [
        SessionMessage::ClusterVersion(Version(2)),
        SessionMessage::Upgrade(Version(2)),
        SessionMessage::Upgraded(Ok(Version(2))),
        SessionMessage::ViewDigest(digest),
        SessionMessage::ReportsRequest,
        SessionMessage::Reports(vec![report]),
        SessionMessage::BackupRequest { linearizable: true },
        SessionMessage::Backup(Ok(Bytes::from_static(b"part"))),
    ];
    let request = MeshMessage::Request { number: 3, forwarded: ForwardedRequest::Upgrade(Version(2)) };
    sessions.into_iter().map(Message::Session).chain([Message::Mesh(request)]).collect()
}

/// Returns the messages that version 3 adds.
fn third_version() -> Vec<Message> {
    let leader = Campaign { member: id(6001), number: 3, token: 8 };
    let leaders = Arc::new(Leaders::new(Epoch(9), [("jobs".to_owned(), leader)].into()));
    let update = CampaignUpdate { member: id(6001), sequence: 4, campaigns: [(3, "jobs".to_owned())].into() };
    let campaigns = own(OwnAction::Campaigns(update));
    let sessions = [
        SessionMessage::Leaders { leaders, needs_lease: true },
        SessionMessage::CampaignsUpdated { sequence: 4, result: Ok(()) },
        SessionMessage::CampaignsUpdated { sequence: 4, result: Err(rejection()) },
        SessionMessage::Own(campaigns.clone()),
    ];
    let request = MeshMessage::Request { number: 3, forwarded: ForwardedRequest::Own(campaigns) };
    sessions.into_iter().map(Message::Session).chain([Message::Mesh(request)]).collect()
}

/// Returns the messages that version 4 adds.
fn fourth_version() -> Vec<Message> {
    let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
    let advertisement = Advertisement { services, is_draining: false };
    let update = ServiceUpdate::new(id(6001), 4, advertisement);
    let catalog = Arc::new(CatalogUpdate::new(Epoch(9), vec![Arc::new(update.clone())]));
    let services = own(OwnAction::Services(update));
    let forwarded = MeshMessage::Request { number: 3, forwarded: ForwardedRequest::Own(services.clone()) };
    let request = |change| Message::Link(LinkMessage::ChangeRequest(change));
    let edits = [("a".to_owned(), Some("b".to_owned())), ("c".to_owned(), None)];
    vec![
        Message::Session(SessionMessage::Revoke(Revoked::MemberOnly(id(6001)))),
        Message::Session(SessionMessage::Own(services)),
        Message::Mesh(forwarded),
        Message::Session(SessionMessage::Catalog(catalog)),
        Message::Session(SessionMessage::ServicesRejected { sequence: 4, rejection: rejection() }),
        request(MemberChange::Draining(true)),
        request(MemberChange::Tags(edits.into())),
        Message::Link(LinkMessage::ChangeResult(Ok(()))),
    ]
}

/// Pairs the messages of a version with the bytes that 5f91e979 released.
fn with_released_bytes(version: Version, messages: Vec<Message>) -> Vec<(Message, &'static str)> {
    let lines = include_str!("../../testing/released/5f91e979/messages.txt")
        .lines()
        .chain(include_str!("bytes/messages-5.txt").lines());
    let of_version = lines.filter(|line| line.starts_with(&format!("{version} ")));
    let bytes: Vec<&str> = of_version.filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(bytes.len(), messages.len(), "version {version} is released, so it gets no new message");
    messages.into_iter().zip(bytes).collect()
}

/// Returns the messages that version 5 adds.
fn fifth_version() -> Vec<Message> {
    let lapse = Lapse { member: id(6001), sequence: 4 };
    let vote = Vote::new(SeedId(1), ballot(), Subject::Lapse(lapse), Finding::CannotProbe);
    let messages = [
        MeshMessage::LapseProposal(LapseProposal { ballot: ballot(), lapse, commit: 9 }),
        MeshMessage::Vote(VoteReply { vote, rejection: None, age_ms: 0 }),
        MeshMessage::NoVotePendingAfter { member: id(6001), number: 4, term: 3, index: 9 },
    ];
    let outages =
        Outages { leaders_without_grant: vec!["a".to_owned()], lost_services: vec!["b".to_owned()] };
    let others = [
        Message::Link(LinkMessage::ChangeRequest(MemberChange::Drain { resigns: true })),
        Message::Link(LinkMessage::Campaigns([("a".to_owned(), true)].into())),
        Message::Session(SessionMessage::Outages(outages)),
    ];
    messages
        .map(Message::Mesh)
        .into_iter()
        .chain(others)
        .chain(records())
        .chain(instances())
        .chain(large_views())
        .chain(tokens())
        .chain(pushes())
        .collect()
}

fn pushes() -> [Message; 2] {
    let changes = vec![
        CompactChange::SameTags { epoch: Epoch(5), member: id(6001) },
        CompactChange::Full(Change { epoch: Epoch(6), event: Event::Left(id(6001)) }),
    ];
    [
        SessionMessage::ReadsServices(false),
        SessionMessage::CompactChanges { previous: Epoch(4), epoch: Epoch(6), changes },
    ]
    .map(Message::Session)
}

fn tokens() -> [Message; 5] {
    let scope = Arc::new(Scope {
        services: vec!["s*".into()],
        elections: vec!["e".into()],
        shard_groups: vec!["g".into()],
        fixed_tags: tags(),
        allowed_tags: vec![("k".into(), "*".into())],
        addresses: vec!["h".to_owned()],
        quotas: Amounts::default(),
    });
    let summary = TokenSummary {
        id: Token::signed(&SecretKey::from_bytes([1; 32]), 7, Timestamp::from_micros(5), 3).id(),
        signer: None,
        uses: Some(3),
        used: 1,
        restriction: Some(Arc::new(Restriction { name: Some("a".to_owned()), rights: Rights::ReadOnly })),
        is_revoked: false,
        members: vec![at(6001)],
        usage: Amounts::default(),
        last_read: Some(Timestamp::from_micros(4)),
        renewals: TokenRenewals::default(),
        is_kept: false,
    };
    [
        SessionMessage::Scope(scope),
        SessionMessage::CampaignsRefused { sequence: 4, refused: vec![(2, rejection())] },
        SessionMessage::ServicesRefused { sequence: 4, refused: vec![("s".to_owned(), rejection())] },
        SessionMessage::TokensRequest,
        SessionMessage::Tokens(vec![summary]),
    ]
    .map(Message::Session)
}

fn large_views() -> [Message; 4] {
    let resources = vec![ResourceUse { name: "m".to_owned(), used: 2, limit: 3 }];
    [
        Message::Session(SessionMessage::EnableLargeViews),
        Message::Session(SessionMessage::CapacityRequest),
        Message::Session(SessionMessage::Capacity(Capacity {
            has_large_views: true,
            resources,
            service_readers: 4,
        })),
        Message::Mesh(MeshMessage::Request { number: 3, forwarded: ForwardedRequest::LargeViews }),
    ]
}

fn instances() -> [Message; 2] {
    let instance = ServiceInstance::new("web", 80)
        .with_id("a")
        .with_address("db")
        .with_tag("t")
        .with_metadata("k", "v")
        .with_weight(3)
        .with_health(Health::Degraded);
    let committed =
        MemberInstances { member: id(6001), sequence: 5, instances: vec![Arc::new(instance.clone())] };
    let update = RecordUpdate { member: id(6001), sequence: 5, record: Record::Instances(vec![instance]) };
    let own = OwnRequest::new(&SecretKey::from_bytes([7; 32]), OwnAction::Record(update));
    [SessionMessage::Own(own), SessionMessage::Instances([Arc::new(committed)].into())].map(Message::Session)
}

fn records() -> [Message; 7] {
    let (topic, owner) = (Topic::shard_group("a"), CandidateId { member: id(6001), number: 2 });
    let candidacy = Candidacy {
        number: 2,
        group: "a".to_owned(),
        shards: 4,
        is_withdrawing: true,
        released: vec![(3, 9)],
    };
    let update = RecordUpdate { member: id(6001), sequence: 5, record: Record::ShardGroups(vec![candidacy]) };
    let own = OwnRequest::new(&SecretKey::from_bytes([7; 32]), OwnAction::Record(update));
    let answer = RecordAnswer {
        kind: RecordKind::ShardGroups,
        sequence: 5,
        result: Ok(vec![(2, RejectReason::Limit.into())]),
    };
    let grant = Grant { shard: 3, token: 9, is_release_requested: true };
    let changes = TopicChanges::ShardGroup(ShardChanges {
        shards: 4,
        owned: vec![(owner, vec![grant])],
        unowned: vec![1],
    });
    let push = TopicUpdate {
        topic: topic.clone(),
        previous: Some(Epoch(8)),
        epoch: Epoch(10),
        needs_lease: true,
        changes,
    };
    let releasing_for = Duration::from_secs(7);
    let candidate =
        CandidateSummary { id: owner, owned: 3, releasing: 2, releasing_for, is_withdrawing: true };
    let summary = GroupSummary {
        programs: [].into(),
        name: "a".to_owned(),
        epoch: Epoch(10),
        shards: 4,
        unowned: 1,
        candidates: vec![candidate],
    };
    [
        SessionMessage::Own(own),
        SessionMessage::RecordUpdated(answer),
        SessionMessage::Subscribe(topic.clone()),
        SessionMessage::Unsubscribe(topic),
        SessionMessage::Topic(Arc::new(push)),
        SessionMessage::ShardGroupsRequest,
        SessionMessage::ShardGroups(vec![summary]),
    ]
    .map(Message::Session)
}

/// Returns the messages that version 6 adds.
fn sixth_version() -> Vec<Message> {
    let (origin, span, content) = (id(6001), Span { low: 2, high: 5 }, Bytes::from_static(b"hello"));
    let rumor = Rumor {
        id: RumorId::of(origin.address, origin.incarnation, 3, &content),
        origin: origin.address,
        incarnation: origin.incarnation,
        sequence: 3,
        via: None,
        content: content.clone(),
        proof: None,
    };
    let summary = OriginSummary {
        origin,
        head: Some(Head::new(origin, Span { low: 1, high: 6 }, Some(&SecretKey::from_bytes([7; 32])))),
        held: Some(span),
        expired: Some(Expired { sequence: 1, age_ms: 9 }),
    };
    let relays = [
        Relay::Request { number: 4, content, via: "test".to_owned() },
        Relay::Answer { number: 4, is_accepted: true },
    ];
    let syncs = [
        SyncMessage::Begin,
        SyncMessage::Rumor { rumor, age_ms: 8 },
        SyncMessage::Summary(vec![summary]),
        SyncMessage::Request { origin, spans: vec![span] },
        SyncMessage::Served { origin, span },
        SyncMessage::Confirm(span),
        SyncMessage::Confirmed(5),
    ];
    let relays = relays.map(SessionMessage::Relay).map(Message::Session);
    let changed = vec![Arc::new(ServiceInstance::new("web", 80))];
    let changes = InstanceChanges { base: 4, changed, removed: vec!["db".to_owned()] };
    let update =
        RecordUpdate { member: origin, sequence: 5, record: Record::InstanceChanges(changes.clone()) };
    let instances = [
        SessionMessage::Own(OwnRequest::new(&SecretKey::from_bytes([7; 32]), OwnAction::Record(update))),
        SessionMessage::InstanceChanges(
            [MemberInstanceChanges { member: origin, sequence: 5, changes }].into(),
        ),
    ];
    let change = Reachability { member: origin, after: Epoch(8), is_reachable: true };
    let reachability = ReachabilityProposal { ballot: BallotId { term: 2, number: 3 }, change };
    relays
        .into_iter()
        .chain(syncs.map(LinkMessage::Sync).map(Message::Link))
        .chain(instances.map(Message::Session))
        .chain(failures().map(Message::Session))
        .chain([Message::Mesh(MeshMessage::ReachabilityProposal(reachability))])
        .chain(renewals())
        .chain(extensions().map(Message::Session))
        .chain(history())
        .collect()
}

/// The messages of version 6 that report failed work.
fn failures() -> [SessionMessage; 3] {
    let member = id(6001);
    let own = |action| SessionMessage::Own(OwnRequest::new(&SecretKey::from_bytes([7; 32]), action));
    let group = "jobs".to_owned();
    let candidacy = Candidacy { number: 3, group, shards: 8, is_withdrawing: false, released: vec![(6, 9)] };
    let record = Record::FailingShardGroups(Box::new(FailingCandidacies {
        candidacies: vec![candidacy],
        declined: vec![(3, vec![4, 6])],
        failed: vec![2],
    }));
    let update = CampaignUpdate { member, sequence: 5, campaigns: [(4, "cron".to_owned())].into() };
    let candidates = vec![(CandidateId { member, number: 3 }, 2)];
    let failures = Failures {
        unreachable: vec![id(6002)],
        stopped_elections: vec!["cron".to_owned()],
        shard_groups: vec![GroupFailures { name: "jobs".to_owned(), candidates, unowned: vec![6] }],
    };
    [
        own(OwnAction::Record(RecordUpdate { member, sequence: 5, record })),
        own(OwnAction::campaigns(update, vec![1, 3])),
        SessionMessage::Failures(Box::new(failures)),
    ]
}

fn renewals() -> Vec<Message> {
    let (key, member, sequence) = (SecretKey::from_bytes([7; 32]), id(6001), 2);
    let token = Token::signed(&key, 9, Timestamp::from_micros(5), 3);
    let summaries = vec![(token.id(), TokenRenewals { incoming: vec![at(6001)], outgoing: 4 })];
    let renewal = Box::new(Renewal::new(&key, member, sequence, token));
    let vote = Some(Box::new(renewal.vote(ClusterId([0xab; 16]), &key)));
    let session = [
        RenewalMessage::Present(renewal.clone()),
        RenewalMessage::Answer { sequence, result: Ok(()) },
        RenewalMessage::Summaries(summaries),
    ];
    let mesh = [
        RenewalBallotMessage::Request(renewal.clone()),
        RenewalBallotMessage::Proposal(renewal),
        RenewalBallotMessage::Vote { member, sequence, vote },
        RenewalBallotMessage::Answer { member, sequence, result: Ok(()) },
    ];
    let session = session.map(SessionMessage::Renewal).map(Message::Session);
    session.into_iter().chain(mesh.map(MeshMessage::Renewal).map(Message::Mesh)).collect()
}

/// The released messages with the fields that version 6 adds.
fn extensions() -> [SessionMessage; 2] {
    let (key, member) = (SecretKey::from_bytes([7; 32]), id(6001));
    let mut instance = ServiceInstance::new("my_web", 80).with_health(Health::Unhealthy);
    let tagged_addresses =
        [("wan".to_owned(), TaggedAddress { address: "192.0.2.1".to_owned(), port: 81 })].into();
    let fields =
        ConsulFields { spelling: Some("My_Web".to_owned()), enable_tag_override: true, tagged_addresses };
    (instance.consul, instance.reason) = (Some(fields.into()), Some("status 503".to_owned()));
    let record =
        OwnAction::Record(RecordUpdate { member, sequence: 5, record: Record::Instances(vec![instance]) });
    let services = [("web".to_owned(), Service { port: 80, is_healthy: false })].into();
    let mut update = ServiceUpdate::new(member, 5, Advertisement { services, is_draining: true });
    update.reasons.insert("web".to_owned(), "timed out".to_owned());
    [
        SessionMessage::Own(OwnRequest::new(&key, record)),
        SessionMessage::Own(OwnRequest::with_claims(
            &key,
            OwnAction::Services(update),
            Claims::single("", "why"),
        )),
    ]
}

/// The messages about the history. The seeds also store the events in this form.
fn history() -> Vec<Message> {
    let (member, name) = (id(6001), || "a".to_owned());
    let key = Some(SecretKey::from_bytes([7; 32]).public());
    let actor = Box::new(Actor { address: Some(name()), key, seed: Some(name()), token: Some(name()) });
    let instance = InstanceEvent {
        change: InstanceChange::Health,
        service: name(),
        member,
        id: "b".to_owned(),
        host: None,
        port: 80,
        health: Health::Degraded,
        reason: Some("c".to_owned()),
        is_draining: true,
    };
    let died = MemberEvent::Died(Cause::PingsMissed, Certainty::Silent);
    let moment = Moment { epoch: Epoch(9), at: Timestamp::from_micros(5) };
    let events = [
        (EventKind::Cluster(ClusterEvent::SeedRemoved(name())), EventCause::Operator),
        (EventKind::Member(member, died), EventCause::Seeds),
        (EventKind::Instance(instance), EventCause::Own),
        (
            EventKind::Leader { election: name(), leader: Some((member, 4)), former: None },
            EventCause::Member(member, died),
        ),
        (
            EventKind::Shards { group: name(), change: ShardsChange::Granted(member), shards: vec![7] },
            EventCause::Update(member, UpdateKind::ReleasedOnRequest(Epoch(3))),
        ),
    ];
    let event = |(kind, cause)| {
        (moment, HistoryEvent { kind, cause, claim: Some(name()), actor: None, program: None })
    };
    let gaps = vec![Gap { subject: name(), until: moment }];
    let part = HistoryPart {
        starts: Some(moment),
        gaps,
        has_more: true,
        holder: Some((member, 4)),
        events: events.map(event).into(),
    };
    let subject = HistorySubject::Shards(name(), Some(7));
    let query = HistoryQuery { subject, since: Some(moment.at), until: None, limit: Some(2) };
    vec![
        Message::Session(SessionMessage::History(HistoryMessage::Request(query.into()))),
        Message::Session(SessionMessage::History(HistoryMessage::Answer(part.into()))),
        Message::Session(SessionMessage::SeedsRequest),
        Message::Mesh(MeshMessage::Actor { number: 3, actor }),
    ]
}

#[test]
fn sixth_version_matches_recorded_bytes() {
    let mut lines = String::new();
    for message in sixth_version() {
        let frames = codec::encode(&message, Wire::Native, at(1));
        writeln!(lines, "6 {} {}", kind(&message), hex(&frames[4..])).unwrap();
        assert_eq!(codec::decode(&frames[4..]).unwrap().message, Some(message));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bytes/messages-6.txt");
    assert!(std::fs::read_to_string(path).unwrap() == lines, "the encodings are now:\n{lines}");
}

/// Returns each transfer message with the bytes that follow its outer variants.
fn transfer_messages() -> [(Message, &'static str); 6] {
    let digest = || ContentDigest { epoch: Epoch(9), hash: 7, extensions: Default::default() };
    [
        (TransferMessage::Hold, "00"),
        (TransferMessage::Offer, "01"),
        (TransferMessage::Fetch(Some(Epoch(8))), "020108"),
        (TransferMessage::Resumed(Incarnation(3), digest()), "0303090700"),
        (TransferMessage::DigestRequest, "04"),
        (TransferMessage::Digest(digest()), "05090700"),
    ]
    .map(|(message, bytes)| (Message::Session(SessionMessage::Transfer(message)), bytes))
}

#[test]
fn transfer_messages_keep_their_bytes() {
    for (message, bytes) in transfer_messages() {
        assert_eq!(hex(&codec::encode(&message, Wire::Native, at(1))[4..]), format!("05044e{bytes}"));
    }
}

fn state_messages() -> [Message; 2] {
    let request = StateMessage::Request { index: 9, extensions: Default::default() };
    let digest = StateMessage::Digest { index: 9, hash: [0xab; 32], extensions: Default::default() };
    [request, digest].map(|message| Message::Session(SessionMessage::State(message)))
}

fn silence_messages() -> [Message; 4] {
    let member = MemberId { address: at(1), incarnation: Incarnation(3) };
    let session = |message| Message::Session(SessionMessage::Silence(message));
    [
        session(SilenceMessage::TolerancesRequest(None)),
        session(SilenceMessage::Tolerances([(member, Duration::from_secs(6))].into())),
        session(SilenceMessage::Marks(MarkCount {
            epoch: Epoch(9),
            members: 4,
            includes_receiver: true,
            ..MarkCount::default()
        })),
        Message::Mesh(MeshMessage::MemberReturned(member)),
    ]
}

#[test]
fn silence_messages_keep_their_bytes() {
    let encoded = silence_messages().map(|message| hex(&codec::encode(&message, Wire::Native, at(1))[4..]));
    assert_eq!(
        encoded,
        ["0504500000", "0504500101007f00000101030600", "0504500209040100", "050511007f0000010103"]
    );
    assert_eq!(hex(&codec::to_bytes(&Record::PauseTolerance(6_000))), "04fb7017");
}

fn operator_messages() -> [Message; 6] {
    use coterie_common::wire::message::{
        ChangeMessage, DrainCause, MonitorMessage, Note, OperatorMessage, ProblemMessage,
    };
    let member = MemberId { address: at(1), incarnation: Incarnation(3) };
    let note = Box::new(Note::Backup(Actor::default()));
    [
        Message::Link(LinkMessage::Change(ChangeMessage::Challenge(9))),
        Message::Link(LinkMessage::Change(ChangeMessage::Request(Box::new(
            MemberChange::Draining(true).into(),
        )))),
        Message::Session(SessionMessage::Operator(OperatorMessage::Drains(
            [(member, DrainCause::default())].into(),
        ))),
        Message::Mesh(MeshMessage::Request { number: 3, forwarded: ForwardedRequest::Note(note) }),
        Message::Session(SessionMessage::Problems(ProblemMessage::Warnings(vec!["a".to_owned()]))),
        Message::Mesh(MeshMessage::Monitor(MonitorMessage::Report(Box::default()))),
    ]
}

#[test]
fn operator_messages_keep_their_bytes() {
    let encoded = operator_messages().map(|message| hex(&codec::encode(&message, Wire::Native, at(1))[4..]));
    assert_eq!(
        encoded,
        [
            "05030d0109",
            "05030d02000100000000",
            "0504510301007f0000010103000000",
            "05050103070000000000",
            "05045200010161",
            "05051200000000000000000000"
        ]
    );
    let rights =
        coterie_common::OperatorRights { may_back_up: false, may_drain: true, team: Some("a".to_owned()) };
    assert_eq!(hex(&codec::to_bytes(&Rights::Operator(rights))), "020001010161");
}

#[test]
fn state_messages_keep_their_bytes() {
    let encoded = state_messages().map(|message| hex(&codec::encode(&message, Wire::Native, at(1))[4..]));
    assert_eq!(encoded, ["05044f000900".to_owned(), format!("05044f0109{}00", "ab".repeat(32))]);
}

/// Returns the nested kinds of version 7 that the tests above lack, with a value in every field.
fn seventh_version() -> Vec<Message> {
    use coterie_common::wire::message::{
        Affected, ChangeMessage, ChangeRequest, DrainCause, MonitorMessage, OperatorMessage, Permit,
        PermitSubject, Problem, ProblemList, ProblemMessage, SeedReport, Severity,
    };
    let (key, member, moment) = (SecretKey::from_bytes([7; 32]), id(6001), Timestamp::from_micros(5));
    let rights = coterie_common::OperatorRights { may_back_up: false, may_drain: true, team: None };
    let restriction = Restriction { name: Some("alice".to_owned()), rights: Rights::Operator(rights) };
    let token = Token::signed(&key, 9, moment, 1).restricted(&key, restriction);
    let subject = PermitSubject { member, run_id: RunId(7), nonce: 8, action: "drain".to_owned() };
    let permit = Permit::new(&key, &token, &subject);
    let request = ChangeRequest {
        reason: "a".to_owned(),
        persists: true,
        permit: Some(permit.clone()),
        ..MemberChange::Drain { resigns: true }.into()
    };
    let affected = || Affected { count: 9, first: vec![at(6001)] };
    let problem = |severity| Problem {
        kind: "a".to_owned(),
        key: "b".to_owned(),
        severity,
        since: Some(moment),
        subject: "c".to_owned(),
        names: vec!["d".to_owned()],
        count: 2,
        summary: "e".to_owned(),
        detail: "f".to_owned(),
        next_step: "g".to_owned(),
        extensions: Default::default(),
    };
    let list = ProblemList {
        seed: Some("s".to_owned()),
        problems: [Severity::Outage, Severity::Warning, Severity::Note].map(problem).into(),
        omitted: [("a".to_owned(), 3)].into(),
        extensions: Default::default(),
    };
    let report = SeedReport {
        settings: [("a".to_owned(), "b".to_owned())].into(),
        warnings: vec!["c".to_owned()],
        member_warnings: [("d".to_owned(), affected())].into(),
        former_warnings: [("e".to_owned(), affected())].into(),
        failing_joins: [("f".to_owned(), ("g".to_owned(), affected()))].into(),
        losses: [("h".to_owned(), (4, moment))].into(),
        leaders_without_grant: vec!["i".to_owned()],
        lost_services: vec!["j".to_owned()],
        extensions: Default::default(),
    };
    let drain = DrainCause { since: moment, claim: "a: b".to_owned(), extensions: Default::default() };
    let changes = [
        ChangeMessage::ChallengeRequest,
        ChangeMessage::Request(Box::new(request)),
        ChangeMessage::NotSaved("a".to_owned()),
    ];
    let of_operators = [
        OperatorMessage::PermitRequest(Box::new((token, subject))),
        OperatorMessage::Permit(Ok(Box::new(permit))),
        OperatorMessage::Permit(Err(Rejection::new(RejectReason::PauseTolerance, "a"))),
        OperatorMessage::DrainsRequest,
        OperatorMessage::Drains([(member, drain)].into()),
        OperatorMessage::QueuesRequest,
        OperatorMessage::Queues([("a".to_owned(), affected())].into()),
    ];
    let problems = [ProblemMessage::Request, ProblemMessage::List(Box::new(list))];
    let duration = Duration::from_secs(17);
    let of_monitors = [
        MonitorMessage::Report(Box::new(report)),
        MonitorMessage::GapRequest(3),
        MonitorMessage::Gap { number: 3, duration, has_restarted: true, has_stalled: false },
    ];
    let sessions =
        of_operators.map(SessionMessage::Operator).into_iter().chain(problems.map(SessionMessage::Problems));
    let links = changes.map(|it| Message::Link(LinkMessage::Change(it)));
    let mesh = of_monitors.map(|it| Message::Mesh(MeshMessage::Monitor(it)));
    links.into_iter().chain(sessions.map(Message::Session)).chain(mesh).collect()
}

#[test]
fn seventh_version_matches_recorded_bytes() {
    let mut lines = String::new();
    let earlier = transfer_messages().map(|(message, _)| message).into_iter().chain(state_messages());
    for message in earlier.chain(silence_messages()).chain(operator_messages()).chain(seventh_version()) {
        let frames = codec::encode(&message, Wire::Native, at(1));
        writeln!(lines, "7 {} {}", kind(&message), hex(&frames[4..])).unwrap();
        assert_eq!(codec::decode(&frames[4..]).unwrap().message, Some(message));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bytes/messages-7.txt");
    assert!(std::fs::read_to_string(path).unwrap() == lines, "the encodings are now:\n{lines}");
}

fn eighth_version() -> Vec<Message> {
    use coterie_common::wire::message::{ExitMessage, ExitReport, ExitStatement, Witness};

    let member = MemberId { address: at(2), incarnation: Incarnation(3) };
    let statement = ExitStatement::new(ClusterId([7; 16]), member, &SecretKey::from_bytes([1; 32]));
    let report = |witness| Box::new(ExitReport::new(statement.clone(), witness));
    let sessions = [
        ExitMessage::Report(report(Witness::Supervisor)),
        ExitMessage::WitnessRequest(member),
        ExitMessage::Witness(Some(Witness::Peer(at(4)))),
    ];
    let mesh = Message::Mesh(MeshMessage::Exit(report(Witness::Successor(at(2)))));
    let exits = sessions.map(|it| Message::Session(SessionMessage::Exit(it)));
    exits.into_iter().chain([mesh]).chain(token_record_messages()).chain(extended_messages()).collect()
}

/// Returns the messages of version 7 to which release 0.5.0 adds extensions. A reader ignores one that it cannot decode,
/// so only these bytes would show a change.
fn extended_messages() -> [Message; 2] {
    use coterie_common::wire::message::{
        Affected, IdleShards, LateGrant, MonitorMessage, Observations, Problem, ProblemList, ProblemMessage,
        SeedReport, Severity, Verdicts,
    };

    let (member, moment) =
        (MemberId { address: at(2), incarnation: Incarnation(3) }, Timestamp::from_micros(4));
    let mut problem = Problem {
        kind: "a".to_owned(),
        key: "b".to_owned(),
        severity: Severity::Note,
        since: None,
        subject: String::new(),
        names: Vec::new(),
        count: 0,
        summary: String::new(),
        detail: String::new(),
        next_step: String::new(),
        extensions: Default::default(),
    };
    problem.set_cause("c");
    let mut list = ProblemList { problems: vec![problem], ..ProblemList::default() };
    let idle = IdleShards {
        without_lease: 5,
        owners: Affected { count: 6, first: vec![at(7)] },
        failing: 8,
        first_failing: vec![9],
        extensions: Default::default(),
    };
    list.set_verdicts(&Verdicts {
        failing_elections: ["d".to_owned()].into(),
        idle_shards: [("e".to_owned(), idle)].into(),
        stops: [("f".to_owned(), Some("g".to_owned())), ("h".to_owned(), None)].into(),
        last_backup: Some(moment),
        extensions: Default::default(),
    });
    let ended = LateGrant { has_ended: true, is_heard: false, is_stalled: false };
    let heard = LateGrant { has_ended: false, is_heard: true, is_stalled: false };
    let mut report = SeedReport::default();
    report.set_observations(&Observations {
        is_ready: true,
        is_steady: false,
        reaches: [SeedId(10)].into(),
        late: [(member, ended), (MemberId { address: at(11), ..member }, heard)].into(),
        omits_holders: true,
        unstarted: vec![member],
        lost_at: vec![moment],
        extensions: Default::default(),
    });
    [
        Message::Session(SessionMessage::Problems(ProblemMessage::List(Box::new(list)))),
        Message::Mesh(MeshMessage::Monitor(MonitorMessage::Report(Box::new(report)))),
    ]
}

fn token_record_messages() -> [Message; 5] {
    use coterie_common::wire::message::{Note, TokenRecordMessage};

    let token = Token::signed(&SecretKey::from_bytes([1; 32]), 7, Timestamp::from_micros(5), 3);
    let note = ForwardedRequest::Note(Box::new(Note::of_token(token.id(), token.record())));
    let session = |it| Message::Session(SessionMessage::TokenRecord(it));
    [
        session(TokenRecordMessage::Kept(vec![token.id()])),
        session(TokenRecordMessage::Request(Box::new(token))),
        session(TokenRecordMessage::Answer(Ok(()))),
        Message::Session(SessionMessage::ChangeSeeds(SeedChange::RemoveKeepingTokens("s1:5001".to_owned()))),
        Message::Mesh(MeshMessage::Request { number: 1, forwarded: note }),
    ]
}

#[test]
fn eighth_version_matches_recorded_bytes() {
    let mut lines = String::new();
    for message in eighth_version() {
        let frames = codec::encode(&message, Wire::Native, at(1));
        // Version 8 only adds optional fields to these two.
        let version = if ["Session.Problems", "Mesh.Monitor"].contains(&&*kind(&message)) { 7 } else { 8 };
        writeln!(lines, "{version} {} {}", kind(&message), hex(&frames[4..])).unwrap();
        assert_eq!(codec::decode(&frames[4..]).unwrap().message, Some(message));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bytes/messages-8.txt");
    assert!(std::fs::read_to_string(path).unwrap() == lines, "the encodings are now:\n{lines}");
}

fn ninth_version() -> Vec<Message> {
    let (member, time) =
        (MemberId { address: at(2), incarnation: Incarnation(3) }, Duration::from_millis(500));
    let sessions = [
        HolderMessage::Request { time, extensions: Default::default() },
        HolderMessage::ListRequest,
        HolderMessage::List([(member, time)].into()),
    ];
    let sessions = sessions.map(|it| Message::Session(SessionMessage::Holder(it)));
    let holders = sessions.into_iter().chain([Message::Mesh(MeshMessage::HolderRequest { member, time })]);
    let program = Program::new("api".to_owned(), Some("db:80".to_owned())).unwrap();
    let leader = ("a".to_owned(), Campaign { member, number: 1, token: 4 }, Some(program.clone()));
    let changes = LeaderChanges {
        previous: Some(Epoch(3)),
        epoch: Epoch(4),
        vacated: vec!["b".to_owned()],
        elected: vec![leader],
    };
    let work = InheritedWork {
        number: 1,
        name: "a".to_owned(),
        shards: 2,
        is_withdrawing: false,
        holdings: vec![(1, 4)],
        secret: Some(SecretHash::of("secret")),
        renewal: time,
    };
    let inheritance = Inheritance {
        lease: time,
        campaigns: vec![],
        candidacies: vec![work],
        extensions: Default::default(),
    };
    let programs = [
        ProgramMessage::Leaders(Arc::new(changes)),
        ProgramMessage::OfCandidacies([(CandidateId { member, number: 1 }, program.clone())].into()),
        ProgramMessage::WaitingRequest(Some("a".to_owned())),
        ProgramMessage::Waiting(
            [("a".to_owned(), Waiting { count: 2, first: vec![(at(2), Some(program))] })].into(),
        ),
        ProgramMessage::InheritanceRequest(5),
        ProgramMessage::Inheritance(5, Some(Box::new(inheritance))),
    ];
    holders.chain(programs.map(|it| Message::Session(SessionMessage::Program(it)))).collect()
}

#[test]
fn ninth_version_keeps_its_bytes() {
    let mut lines = String::new();
    for message in ninth_version() {
        let frames = codec::encode(&message, Wire::Native, at(1));
        writeln!(lines, "9 {} {}", kind(&message), hex(&frames[4..])).unwrap();
        assert_eq!(codec::decode(&frames[4..]).unwrap().message, Some(message));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bytes/messages-9.txt");
    assert!(std::fs::read_to_string(path).unwrap() == lines, "the encodings are now:\n{lines}");
}

/// Another version of the library may compress differently, so this test fixes only what a receiver must accept.
#[test]
fn recorded_compressed_payload_expands() {
    let payload = Bytes::from_static(b"\xfd\x00\x00\x00\x0e\x02ab\x4b\x4e\x49\x4d\x86\x21\x00");
    assert_eq!(coterie_common::wire::compression::expand(payload).unwrap(), &b"abcdecdecdecde"[..]);
}

#[test]
fn later_messages_keep_their_bytes() {
    let encoded = |(message, _): &(Message, &str)| hex(&codec::encode(message, Wire::Native, at(1))[4..]);
    for (version, messages) in
        (2..).zip([second_version(), third_version(), fourth_version(), fifth_version()])
    {
        let added = with_released_bytes(Version(version), messages);
        let recorded: Vec<&str> = added.iter().map(|(_, bytes)| *bytes).collect();
        assert_eq!(added.iter().map(encoded).collect::<Vec<_>>(), recorded);
    }
}

#[test]
fn encodings_match_released_bytes() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bytes/messages.txt");
    let released = std::fs::read_to_string(path).unwrap();
    assert_eq!(messages().len(), released.lines().count());
    for (message, line) in messages().iter().zip(released.lines()) {
        // The name is only a label: renaming a variant does not change the protocol.
        let (name, released_bytes) = line.split_once(' ').unwrap();
        let frames = codec::encode(message, Wire::Native, at(1));
        assert_eq!(hex(&frames[4..]), released_bytes, "the released encoding of {name} has changed");
        let Decoded { wire, message: decoded } = codec::decode(&frames[4..]).unwrap();
        assert_eq!((wire, decoded.as_ref()), (Wire::Native, Some(message)), "the message must round-trip");
    }
}

/// A new kind of message changes the protocol, so it must not be added without recorded bytes.
#[test]
fn every_message_kind_is_covered() {
    let count = |prefix: &str| {
        let later = second_version()
            .into_iter()
            .chain(third_version())
            .chain(fourth_version())
            .chain(fifth_version())
            .chain(sixth_version())
            .chain(state_messages())
            .chain(silence_messages())
            .chain(operator_messages())
            .chain(eighth_version())
            .chain(ninth_version())
            .chain(transfer_messages().map(|(message, _)| message));
        let kinds: BTreeSet<String> =
            messages().into_iter().chain(later).map(|message| kind(&message)).collect();
        kinds.iter().filter(|kind| kind.starts_with(prefix)).count()
    };
    // The decoding error for an unknown variant states the number of variants.
    let known = |bytes: &[u8]| -> usize {
        let error = codec::decode(bytes).unwrap_err().to_string();
        let (_, count) = error.rsplit_once("i < ").unwrap();
        count.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
    };
    assert_eq!(known(&[codec::VERSION, 250]), 9, "Ping, Pong, two Confirmed messages and five groups");
    for (outer, prefix) in [(2, "Close."), (3, "Link."), (4, "Session."), (5, "Mesh."), (6, "Log.")] {
        assert_eq!(count(prefix), known(&[codec::VERSION, outer, 250]), "{prefix}");
    }
}
