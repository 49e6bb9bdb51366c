//! A program written against the `coterie` crate of 0.5.0, with all features. It uses every documented public item.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie::evidence::{
    BallotId, Cause, Evidence, Finding, HostEvidence, JurorVote, SeedFinding, Stages, Timestamp,
};
use coterie::testing::TestCluster;
use coterie::{
    Address, Advertisement, Assignment, Candidacy, Catalog, CatalogChanges, Certainty, ChangeSource, Changes,
    ClusterId, DeathEvent, Deaths, Delivery, DiscoverEndpoints, Election, Endpoint, Epoch, Error, Health,
    Incarnation, InvalidServiceName, InvalidShardCount, Join, Leader, LeaderChanges, Leadership, LocalMember,
    LocalSeed, LossReason, Member, MemberId, Messages, Metrics, MissCause, Missed, NetworkKind, OwnerChanges,
    RunId, Sample, Service, ServiceInstance, Shard, ShardEvent, ShardEvents, ShardGroup, ShardOwner,
    ShardOwners, Shards, StartSeed, Tags, View, ViewChange, ViewEvent, Wire, check_service_name,
};
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tower::discover::Change;

/// Compiles only if each type implements all of the traits.
macro_rules! implement {
    ($($type:ty),+ => $($bounds:tt)+) => {
        const _: fn() = || {
            fn check<T: $($bounds)+>() {}
            $(check::<$type>();)+
        };
    };
}

type Endpoints = DiscoverEndpoints<fn(Endpoint) -> String>;

implement!(Join, StartSeed, LocalMember, LocalSeed, ViewChange, Delivery => Clone + Debug + Send + Sync + 'static);
implement!(Changes, Messages, TestCluster => Debug + Send + Sync + Unpin + 'static);
implement!(Changes => Stream<Item = ViewChange>);
implement!(Messages => Stream<Item = Delivery>);
implement!(Join => IntoFuture<Output = Result<LocalMember, Error>, IntoFuture: Send>);
implement!(StartSeed => IntoFuture<Output = Result<LocalSeed, Error>, IntoFuture: Send>);
implement!(Error => std::error::Error + Clone + Eq + Send + Sync + 'static);
implement!(ViewEvent => Clone + Debug + Eq + Send + Sync);
implement!(NetworkKind => Copy + Debug + Default + Eq + Send + Sync);
implement!(Address, RunId, Incarnation, Epoch, MemberId, BallotId, Timestamp => Copy + Ord + Hash + Display);
implement!(Wire, Certainty, Finding, HostEvidence, Cause, Stages => Copy + Eq);
implement!(Wire, Certainty, Finding, HostEvidence, Cause => Ord);
implement!(Member, View, SeedFinding, JurorVote => Eq);
implement!(Member, View, ViewChange => Display);
implement!(Incarnation, Epoch, View, Stages, Timestamp => Default);
implement!(Address => From<SocketAddr> + std::str::FromStr<Err: std::error::Error>);
implement!(
    Address, RunId, Incarnation, Epoch, MemberId, Member, View, Wire, Certainty, BallotId, Cause, Evidence,
    Finding, HostEvidence, JurorVote, SeedFinding, Stages, Timestamp
    => Clone + Debug + PartialEq + Send + Sync + Serialize + DeserializeOwned
);
implement!(
    Advertisement, Assignment, Catalog, ClusterId, DeathEvent, Election, InvalidServiceName,
    InvalidShardCount, Leader, LossReason, Metrics, RunId, Sample, Service, ShardEvent, Shards
    => Clone + Debug + Send + Sync + 'static
);
implement!(CatalogChanges, Deaths, LeaderChanges, Leadership, ShardEvents => Debug + Send + Unpin + 'static);
implement!(Leadership, ShardEvents => Sync);
implement!(CatalogChanges => Stream<Item = Arc<Catalog>>);
implement!(Deaths => Stream<Item = DeathEvent>);
implement!(LeaderChanges => Stream<Item = Option<Leader>>);
implement!(ShardEvents => Stream<Item = ShardEvent>);
implement!(InvalidShardCount, Leader, LossReason, Service, ShardEvent => Copy + Eq);
implement!(Advertisement, Catalog, InvalidServiceName, Shards => Eq);
implement!(Metrics, Sample => PartialEq);
implement!(ClusterId, RunId => Copy + Ord + Hash + Display + Serialize + DeserializeOwned);
implement!(Advertisement, Service => Ord + Serialize + DeserializeOwned);
implement!(Advertisement, Catalog => Default);
implement!(Advertisement, LossReason, Metrics => Display);
implement!(InvalidServiceName, InvalidShardCount => std::error::Error);
implement!(Error => From<InvalidShardCount>);
implement!(
    Endpoint, Health, ServiceInstance, ShardGroup, ShardOwner, ShardOwners => Clone + Debug + Send + Sync + 'static
);
implement!(Candidacy, Endpoints, OwnerChanges, Shard => Debug + Send + Unpin + 'static);
implement!(Candidacy, OwnerChanges, Shard => Sync);
implement!(Candidacy => Stream<Item = Shard>);
implement!(Endpoints => Stream<Item = Result<Change<(MemberId, String), String>, Error>>);
implement!(Health, ShardOwner => Copy + Eq);
implement!(Endpoint => Eq);
implement!(Health, ServiceInstance => Ord + Serialize + DeserializeOwned);
implement!(Health => Default + Display + From<bool>);
implement!(ChangeSource, MissCause, Missed => Copy + Debug + Eq + Send + Sync + Unpin + 'static);
implement!(ChangeSource => Default);
implement!(MissCause => Display);

fn sendable<F: Future + Send>(future: F) -> F {
    future
}

fn detached<F: Future + Send + 'static>(future: F) -> F {
    future
}

async fn start_nodes(listen: SocketAddr, time: Duration) -> Result<(), Error> {
    let start: StartSeed = coterie::seed(String::from("10.0.0.1:5011"))
        .seeds(["10.0.0.1:5011"])
        .seed_list("config.csv")
        .data_dir(PathBuf::from("data"))
        .key_file("seed.key")
        .lease(time)
        .first_epoch(Epoch(1_000))
        .listen(listen)
        .timeout(time)
        .network(NetworkKind::Lan)
        .log_file("seed.log");
    let seed: LocalSeed = start.await?;
    let _: Address = seed.address();
    let _: Metrics = sendable(seed.metrics()).await?;
    let () = sendable(seed.stop()).await;

    let join: Join = coterie::join("10.0.0.7:6001")
        .seeds(vec![String::from("10.0.0.1:5011")])
        .seed_list(PathBuf::from("config.csv"))
        .tag("role", String::from("cache"))
        .token("token")
        .listen(listen)
        .timeout(time)
        .network(NetworkKind::Wan)
        .failure_timeout(time)
        .token_file(PathBuf::from("join.token"))
        .hand_over_timeout(time)
        .accept_changes_from(ChangeSource::Anywhere)
        .pause_tolerance(time)
        .witness(PathBuf::from("peer.sock"))
        .log_file("peer.log");
    let _: LocalMember = join.await?;

    let _: TestCluster = sendable(TestCluster::start(3_usize)).await?;
    let cluster: TestCluster = sendable(TestCluster::start_with_leases(3_usize, time)).await?;
    let _: Join = cluster.join();
    let _: Vec<LocalSeed> = cluster.seeds;
    Ok(())
}

async fn use_member(member: LocalMember, other: MemberId) -> Result<(), Error> {
    let _: Address = member.address();
    let _: Option<MemberId> = member.id();
    let _: bool = member.is_active();
    let _: Option<(MemberId, Duration)> = member.active_until();
    let _: Arc<View> = member.view();
    let mut changes: Changes = member.changes();
    let _: Option<ViewChange> = sendable(changes.next()).await;
    let mut messages: Messages = member.messages();
    let _: Option<Delivery> = sendable(messages.next()).await;
    let _: Option<Result<Delivery, Missed>> = sendable(messages.next_or_missed()).await;
    let () = sendable(member.broadcast("text")).await?;
    let () = member.broadcast(vec![0_u8]).await?;
    let _: bool = sendable(member.confirm(other)).await?;
    let _: Option<Evidence> = sendable(member.evidence(other)).await?;
    let () = sendable(member.report(other, "it answers no query")).await?;
    let _: Epoch = sendable(member.set_tags([("role", "cache")])).await?;
    let _: Epoch = member.set_tags(Tags::new()).await?;
    let () = sendable(member.on_death(|_: MemberId, _: Option<Evidence>| async {})).await;
    let () = sendable(member.inactive()).await;
    let metrics: Metrics = sendable(member.metrics()).await?;
    let _: [&str; 2] = [Metrics::CONTENT_TYPE, Metrics::OPEN_METRICS_CONTENT_TYPE];
    let _: (Option<f64>, String) = (metrics.get("coterie_members"), metrics.to_open_metrics());
    for Sample { name, labels, value, .. } in metrics.samples() {
        let _: (String, Vec<(&'static str, String)>, f64) = (name, labels, value);
    }
    let mut deaths: Deaths = member.deaths();
    let _: Option<DeathEvent> = sendable(deaths.next()).await;
    let () = sendable(member.leave()).await;
    Ok(())
}

fn use_view(ip: IpAddr) {
    let address: Address = Address::new(ip, 6001_u16);
    let _: (IpAddr, u16, SocketAddr) = (address.ip(), address.port(), address.socket());
    let _: bool = address.is_reachable_in_principle();
    let _: [RunId; 2] = [RunId(1_u64), RunId::NONE];
    let _: [Incarnation; 2] = [Incarnation(1_u64), Incarnation::NONE];
    let id = MemberId { address, incarnation: Incarnation(1) };
    let tags: Tags = BTreeMap::<String, String>::new();
    let member = Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1_u64) };
    let _: (u64, u64, u64) = (member.life.0, member.id.incarnation.0, member.updated.0);
    match member.wire {
        Wire::Native | Wire::Json => {}
    }

    let mut view = View::new(Epoch(1), [Arc::new(member)]);
    let _: Epoch = view.epoch;
    let _: [Option<&Member>; 2] = [view.at(address), view.get(id)];
    let _: usize = view.members().len();
    let _: Option<&Arc<Member>> = view.members().next();
    let _: (usize, bool) = (view.len(), view.is_empty());
    let difference = view.difference(&View::default(), &[]);
    let _: Vec<ViewEvent> = view.apply(Epoch(2), difference).into_iter().map(|it| it.event.into()).collect();
    #[allow(clippy::default_trait_access, reason = "the crate does not export the argument's type")]
    let _: String = view.line(Default::default()).body();

    let _ = ViewChange { epoch: Epoch(2), event: ViewEvent::Missed, view: Arc::new(view) };
    let _ = Delivery { origin: id, sequence: 1_u64, content: Bytes::new(), missed: 0_u64 };
    let _ = Missed { origin: Some(id), count: 1_u64, cause: MissCause::Overflow };
}

fn use_cluster_id(view: View) {
    let cluster = ClusterId([0_u8; 16]);
    let _: (String, [u8; 16]) = (cluster.to_hex(), cluster.0);
    let _: [ClusterId; 2] =
        [ClusterId::of(&BTreeMap::from([("a:1", 1_u64)])), ClusterId::successor(cluster, 1_u64)];
    let view: View = view.with_cluster(Some(cluster));
    let _: (Option<ClusterId>, String) = (view.cluster(), view.digest());
    let _: bool = view.is_consistent_with(&View::default(), &[]);
}

fn build_stream_events(member: MemberId, cluster: ClusterId, evidence: Evidence) {
    let _ = [ViewEvent::EpochsReset, ViewEvent::ClusterChanged { from: cluster, to: cluster }];
    let _ = [
        DeathEvent::Died { member, evidence: Some(Box::new(evidence)) },
        DeathEvent::Gap { after: Epoch(1) },
    ];
}

fn use_network_kind(kind: NetworkKind) {
    let _: (Duration, u32) = (kind.ping_interval(), kind.ping_misses());
    let _ = kind.patience();
    match kind {
        NetworkKind::Default | NetworkKind::Lan | NetworkKind::Wan => {}
    }
}

fn build_events(id: MemberId, member: &Arc<Member>) -> [ViewEvent; 6] {
    [
        ViewEvent::Joined(Arc::clone(member)),
        ViewEvent::Left(id),
        ViewEvent::Died(id, Certainty::Refused),
        ViewEvent::Replaced { old: id, new: Arc::clone(member) },
        ViewEvent::Updated(Arc::clone(member)),
        ViewEvent::Missed,
    ]
}

fn build_errors(id: MemberId) -> [Error; 12] {
    [
        Error::Usage(String::new()),
        Error::System(String::new()),
        Error::NotAdmitted(String::new()),
        Error::TooLong { what: "tags", bytes: 2_usize, most: 1_usize },
        Error::Refused(String::new()),
        Error::Unsure(String::new()),
        Error::Away,
        Error::NotMember(id),
        Error::Ended,
        Error::Limit(String::new()),
        Error::NeedsUpgrade(String::new()),
        Error::NotAllowed(String::new()),
    ]
}

fn build_evidence(id: MemberId) -> Evidence {
    const AT: Timestamp = Timestamp::from_micros(1_u64);
    let _: (Duration, u64, f64) = (AT.since(AT), AT.as_micros(), AT.as_secs_f64());
    let _: Timestamp = AT.after(Duration::ZERO);
    let _: Option<bool> = Finding::Alive.is_dead();
    let _: Certainty = Certainty::of([Finding::Silent]);
    let _: [bool; 2] = [Cause::Asked.is_break(), Cause::Asked.is_silence()];
    Evidence {
        dead: id,
        epoch: Epoch(1),
        cause: Cause::Absent,
        reporter: Some(id.address),
        jurors: vec![JurorVote { juror: id, dead: true, at: AT }],
        ballot: BallotId { term: 1_u64, number: 1_u64 },
        seeds: vec![SeedFinding {
            seed: String::new(),
            finding: Finding::Silent,
            host: HostEvidence::Unknown,
            at: AT,
        }],
        stages: Stages { suspected: Some(AT), reported: Some(AT), opened: AT, carried: AT, proposed: AT },
    }
}

async fn use_election(member: LocalMember) -> Result<(), Error> {
    let election: Election = member.election(String::from("scheduler"));
    let _: &str = election.name();
    let _: Option<Leader> = election.leader();
    let mut leaders: LeaderChanges = election.watch();
    let _: Option<Option<Leader>> = sendable(leaders.next()).await;
    let leadership: Leadership = detached(election.campaign()).await?;
    let _ = Leader { id: leadership.id(), token: leadership.token() };
    let _: (u64, bool) = (leadership.token(), leadership.is_leader());
    let _: LossReason = sendable(leadership.lost()).await;
    let () = sendable(leadership.resign()).await?;
    let () = election.campaign().await?.fail();
    Ok(())
}

async fn use_services(member: LocalMember, id: MemberId) -> Result<(), Error> {
    let _: Result<(), InvalidServiceName> = check_service_name("web");
    let () = sendable(member.set_draining(true)).await?;
    let mut changes: CatalogChanges = member.catalog_changes();
    let _: Option<Arc<Catalog>> = sendable(changes.next()).await;

    let catalog: Arc<Catalog> = member.catalog();
    let _: Epoch = catalog.epoch;

    let advertisement = advertisement();
    let _: (bool, bool) = (advertisement.is_empty(), advertisement.check().is_ok());
    let _: Vec<(&str, u16)> = advertisement.available().collect();
    let mut own = Catalog::default();
    let () = own.set(id, Some(advertisement));
    #[allow(clippy::default_trait_access, reason = "the crate does not export the argument's type")]
    let () = own.apply(&Default::default(), &View::default());
    Ok(())
}

async fn use_shards(member: LocalMember, id: MemberId) -> Result<(), InvalidShardCount> {
    let shards: Shards = Shards::new(256_u32)?.tag("role", String::from("cache"));
    let view = member.view();
    let _: [u32; 3] = [shards.count(), shards.shard_of("key"), shards.shard_of([0_u8])];
    let _: Option<&Member> = shards.owner(&view, "key");
    let mut assignment: Assignment = shards.assign(&view);
    let () = assignment.update(&view);
    let _: Epoch = assignment.epoch();
    let _: [Option<&Member>; 2] = [assignment.owner("key"), assignment.shard_owner(7_u32)];
    let _: Vec<u32> = assignment.shards_of(id);
    let mut events: ShardEvents = member.shards(&shards);
    match sendable(events.next()).await {
        Some(ShardEvent::Gained { shard, token } | ShardEvent::Lost { shard, token }) => {
            let _: u64 = token;
            let () = events.renew(shard);
        }
        None => {}
    }
    Ok(())
}

fn advertisement() -> Advertisement {
    let services = BTreeMap::from([(String::from("web"), Service { port: 80_u16, is_healthy: true })]);
    Advertisement { services, is_draining: false }
}

async fn use_instances(member: &LocalMember, make: fn(Endpoint) -> String) -> Result<(), Error> {
    let () = sendable(member.register(ServiceInstance::new(String::from("web"), 80_u16))).await?;
    let () = sendable(member.set_instance_health("web", Health::Degraded)).await?;
    let () = sendable(member.set_instance_draining("web", true)).await?;
    let _: Endpoints = member.discover_endpoints("web", make)?;
    sendable(member.deregister("web")).await
}

fn use_catalog(catalog: &Catalog, id: MemberId) {
    let _: Vec<&str> = catalog.endpoint_names().collect();
    let _: [&[Endpoint]; 3] =
        [catalog.endpoints("web"), catalog.available_endpoints("web"), catalog.endpoints_of(id)];
}

fn use_endpoint(endpoint: Endpoint) -> (MemberId, Arc<ServiceInstance>, bool) {
    let _: (String, Option<IpAddr>, String) = (endpoint.host(), endpoint.ip(), endpoint.authority());
    let _: [bool; 2] = [endpoint.is_draining(), endpoint.is_available()];
    let Endpoint { member, instance, is_member_draining, .. } = endpoint;
    (member, instance, is_member_draining)
}

fn use_instance(instance: ServiceInstance) {
    let _: &Option<String> = &instance.reason;
    match instance.health {
        Health::Healthy | Health::Degraded | Health::Unhealthy => {}
    }
    let _: (bool, usize) = (instance.is_available(), instance.size());
    let _: Result<(), String> = instance.check().map_err(|error| error.to_string());
    let ServiceInstance { id, service, port, address, tags, metadata, weight, health, is_draining, .. } =
        instance;
    let _: (String, String, u16, Option<String>) = (id, service, port, address);
    let _: (Vec<String>, BTreeMap<String, String>) = (tags, metadata);
    let _: (u16, Health, bool) = (weight, health, is_draining);
}

async fn use_candidacy(member: &LocalMember) -> Result<(), Error> {
    let group: ShardGroup = member.shard_group("jobs", 12_u32);
    let _: &str = group.name();
    let mut candidacy: Candidacy = detached(group.join()).await?;
    let shard: Option<Shard> = sendable(candidacy.next()).await;
    if let Some(shard) = shard {
        let _: (u32, u64, MemberId) = (shard.index(), shard.token(), shard.id());
        let _: [bool; 2] = [shard.is_owner(), shard.is_release_requested()];
        let () = sendable(shard.release_requested()).await;
        let _: LossReason = sendable(shard.lost()).await;
        let () = shard.fail();
    }
    detached(candidacy.withdraw()).await
}

async fn use_owners(group: &ShardGroup) -> Result<(), Error> {
    let mut changes: OwnerChanges = detached(group.watch()).await?;
    let _: Option<ShardOwners> = sendable(changes.next()).await;
    let owners: ShardOwners = changes.current();
    let _: (Epoch, u32, Option<ShardOwner>) = (owners.epoch(), owners.shard_of("key"), owners.owner(b"key"));
    if let Some(ShardOwner { id, token, is_releasing, .. }) = owners.shard_owner(0_u32) {
        let _: (MemberId, u64, bool, Vec<u32>) = (id, token, is_releasing, owners.shards_of(id));
    }
    Ok(())
}

/// Checks the text of every variant, which logs and HTTP responses also use. The `match` has no wildcard arm, because
/// the released enums were exhaustive.
macro_rules! assert_displayed {
    ($($variant:path $(, $payload:expr)? => $text:literal;)+) => {
        for value in [$($variant $(($payload))?),+] {
            let text = match value {
                $($variant { .. } => $text,)+
            };
            assert_eq!(value.to_string(), text);
        }
    };
}

#[test]
fn enums_keep_their_variants_and_their_text() {
    assert_displayed! {
        Certainty::Refused => "refused";
        Certainty::OtherLife => "other_life";
        Certainty::Silent => "silent";
        Certainty::Forgotten => "forgotten";
    }
    assert_displayed! {
        Finding::Alive => "answered";
        Finding::Refused => "refused";
        Finding::OtherLife, RunId(1) => "other_life";
        Finding::Silent => "silent";
        Finding::CannotProbe => "cannot_probe";
    }
    assert_displayed! {
        HostEvidence::Answers => "answers";
        HostEvidence::Silent => "silent";
        HostEvidence::Unknown => "unknown";
    }
    assert_displayed! {
        Cause::ConnectionLost => "connection_lost";
        Cause::PingsMissed => "pings_missed";
        Cause::ConnectRefused => "connect_refused";
        Cause::Asked => "asked";
        Cause::Absent => "absent";
        Cause::Deaf => "deaf";
        Cause::Complaint => "complaint";
        Cause::Lapsing => "lapsing";
    }
}

/// Programs can store these types with serde, so the names of fields and variants are released too.
#[test]
fn serialized_values_keep_their_shape() {
    let id = MemberId { address: "10.0.0.7:6001".parse().unwrap(), incarnation: Incarnation(4) };
    let member = Member { id, life: RunId(7), wire: Wire::Native, tags: Tags::new(), updated: Epoch(4) };
    let id_json = serde_json::json!({ "address": "10.0.0.7:6001", "incarnation": 4 });
    let member_json =
        serde_json::json!({ "id": id_json, "life": 7, "wire": "Native", "tags": {}, "updated": 4 });
    let view = serde_json::json!({ "epoch": 4, "members": { "10.0.0.7:6001": member_json } });
    assert_eq!(serde_json::to_value(View::new(Epoch(4), [Arc::new(member)])).unwrap(), view);
    let evidence = serde_json::json!({
        "dead": id_json,
        "epoch": 1,
        "cause": "Absent",
        "reporter": "10.0.0.7:6001",
        "jurors": [{ "juror": id_json, "dead": true, "at": 1 }],
        "ballot": { "term": 1, "number": 1 },
        "seeds": [{ "seed": "", "finding": "Silent", "host": "Unknown", "at": 1 }],
        "stages": { "suspected": 1, "reported": 1, "opened": 1, "carried": 1, "proposed": 1 },
    });
    assert_eq!(serde_json::to_value(build_evidence(id)).unwrap(), evidence);
}

#[test]
fn loss_reasons_keep_their_text() {
    use LossReason::{ClusterChanged, LeaseLapsed, Left, Removed, Resigned};
    let texts = [Resigned, Left, Removed, LeaseLapsed, ClusterChanged].map(|reason| reason.to_string());
    assert_eq!(texts, ["resigned", "left", "removed", "lease_lapsed", "cluster_changed"]);
}

/// Programs can store these types with serde, so the names of fields are released too.
#[test]
fn serialized_services_keep_their_shape() {
    let expected = serde_json::json!({ "services": { "web": { "port": 80, "is_healthy": true } }, "is_draining": false });
    assert_eq!(serde_json::to_value(advertisement()).unwrap(), expected);
}

/// Members of two releases must choose the same shard for a key, and the same owner for a shard.
#[test]
fn shards_keep_their_keys_and_owners() {
    let member = |port: u16, tags: Tags| {
        let id =
            MemberId { address: format!("10.0.0.7:{port}").parse().unwrap(), incarnation: Incarnation(4) };
        Arc::new(Member { id, life: RunId(7), wire: Wire::Native, tags, updated: Epoch(4) })
    };
    let named = Tags::from([("name".to_owned(), "cache-1".to_owned())]);
    let view = View::new(Epoch(4), [member(1, Tags::new()), member(2, Tags::new()), member(3, named)]);
    let shards = Shards::new(12).unwrap();
    assert_eq!(["", "user:42", "zürich"].map(|key| shards.shard_of(key)), [3, 10, 1]);
    let assignment = shards.assign(&view);
    let owners: Vec<u16> =
        (0..12).map(|shard| assignment.shard_owner(shard).unwrap().id.address.port()).collect();
    assert_eq!(owners, [1, 1, 1, 3, 2, 1, 3, 1, 3, 1, 2, 1]);
}

#[test]
fn serialized_instance_is_read() {
    let instance = ServiceInstance::new("web", 8001)
        .with_id("web-1")
        .with_address("web.invalid")
        .with_tag("canary")
        .with_metadata("version", "2")
        .with_weight(5_u16)
        .with_health(Health::Degraded);
    let json = r#"{"id": "web-1", "service": "web", "port": 8001, "address": "web.invalid", "tags": ["canary"],
        "metadata": {"version": "2"}, "weight": 5, "health": "degraded", "is_draining": false}"#;
    assert_eq!(serde_json::from_str::<ServiceInstance>(json).unwrap(), instance);
}

#[test]
fn variants_keep_their_names() {
    assert_eq!(LossReason::Drained.to_string(), "drained");
    let names = [Health::Healthy, Health::Degraded, Health::Unhealthy].map(|health| health.to_string());
    assert_eq!(names, ["healthy", "degraded", "unhealthy"]);
}

#[test]
fn causes_of_notices_keep_their_names() {
    let causes = [MissCause::Unrepaired, MissCause::Rejoined, MissCause::Unverifiable, MissCause::Overflow];
    assert_eq!(causes.map(|it| it.to_string()), ["unrepaired", "rejoined", "unverifiable", "overflow"]);
}

#[test]
fn default_source_of_changes_is_the_host() {
    assert_eq!(ChangeSource::default(), ChangeSource::Host);
}

#[tokio::test]
async fn excessive_pause_tolerance_is_a_usage_error() {
    let join = coterie::join("127.0.0.1:0").seeds(["127.0.0.1:1"]).timeout(Duration::from_secs(1));
    let result =
        join.accept_changes_from(ChangeSource::Nowhere).pause_tolerance(Duration::from_secs(61)).await;
    assert!(matches!(result, Err(Error::Usage(_))));
}
