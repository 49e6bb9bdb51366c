//! A program written against the `coterie` crate of 5f91e979, with all features. It uses every public item that
//! ca2e877 lacked.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coterie::evidence::Evidence;
use coterie::{
    Advertisement, Assignment, Catalog, CatalogChanges, ClusterId, DeathEvent, Deaths, Discover, Election,
    Epoch, Error, Incarnation, Instance, InvalidServiceName, InvalidShardCount, Join, Leader, LeaderChanges,
    Leadership, Life, LocalMember, LocalSeed, LossReason, Member, MemberId, Metrics, RunId, Sample, Service,
    ShardEvent, ShardEvents, Shards, StartSeed, Tags, View, ViewEvent, Wire, check_service_name,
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

type Endpoints = Discover<fn(Instance) -> String>;

implement!(
    Advertisement, Assignment, Catalog, ClusterId, DeathEvent, Election, Instance, InvalidServiceName,
    InvalidShardCount, Leader, LossReason, Metrics, RunId, Sample, Service, ShardEvent, Shards
    => Clone + Debug + Send + Sync + 'static
);
implement!(CatalogChanges, Deaths, Endpoints, LeaderChanges, Leadership, ShardEvents => Debug + Send + Unpin + 'static);
implement!(Leadership, ShardEvents => Sync);
implement!(CatalogChanges => Stream<Item = Arc<Catalog>>);
implement!(Deaths => Stream<Item = DeathEvent>);
implement!(Endpoints => Stream<Item = Result<Change<MemberId, String>, Error>>);
implement!(LeaderChanges => Stream<Item = Option<Leader>>);
implement!(ShardEvents => Stream<Item = ShardEvent>);
implement!(Instance, InvalidShardCount, Leader, LossReason, Service, ShardEvent => Copy + Eq);
implement!(Advertisement, Catalog, InvalidServiceName, Shards => Eq);
implement!(Metrics, Sample => PartialEq);
implement!(ClusterId, RunId => Copy + Ord + Hash + Display + Serialize + DeserializeOwned);
implement!(Advertisement, Service => Ord + Serialize + DeserializeOwned);
implement!(Advertisement, Catalog => Default);
implement!(Advertisement, LossReason, Metrics => Display);
implement!(InvalidServiceName, InvalidShardCount => std::error::Error);
implement!(Error => From<InvalidShardCount>);

fn sendable<F: Future + Send>(future: F) -> F {
    future
}

fn detached<F: Future + Send + 'static>(future: F) -> F {
    future
}

async fn start_nodes(listen: SocketAddr, time: Duration) -> Result<(), Error> {
    let start: StartSeed = coterie::seed("10.0.0.1:5011").first_epoch(Epoch(1_000)).listen(listen).timeout(time);
    let seed: LocalSeed = start.await?;
    let _: Metrics = sendable(seed.metrics()).await?;
    let _: Join = coterie::join("10.0.0.7:6001").token_file(PathBuf::from("join.token")).failure_timeout(time);
    Ok(())
}

async fn use_member(member: LocalMember) -> Result<(), Error> {
    let () = sendable(member.inactive()).await;
    let metrics: Metrics = sendable(member.metrics()).await?;
    let _: [&str; 2] = [Metrics::CONTENT_TYPE, Metrics::OPEN_METRICS_CONTENT_TYPE];
    let _: (Option<f64>, String) = (metrics.get("coterie_members"), metrics.to_open_metrics());
    for Sample { name, labels, value, .. } in metrics.samples() {
        let _: (String, Vec<(&'static str, String)>, f64) = (name, labels, value);
    }
    let mut deaths: Deaths = member.deaths();
    let _: Option<DeathEvent> = sendable(deaths.next()).await;
    Ok(())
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
    Ok(())
}

async fn use_services(member: LocalMember, id: MemberId) -> Result<(), Error> {
    let _: Result<(), InvalidServiceName> = check_service_name("web");
    let () = sendable(member.advertise("web", 8_080_u16)).await?;
    let () = sendable(member.set_healthy("web", false)).await?;
    let () = sendable(member.set_draining(true)).await?;
    let () = sendable(member.withdraw("web")).await?;
    let mut changes: CatalogChanges = member.catalog_changes();
    let _: Option<Arc<Catalog>> = sendable(changes.next()).await;
    let _: Discover<_> = member.discover("web", |instance: Instance| instance.address())?;

    let catalog: Arc<Catalog> = member.catalog();
    let _: Epoch = catalog.epoch;
    let _: Vec<&str> = catalog.names().collect();
    let _: Vec<Instance> = catalog.instances("web").collect();
    let _: &[Instance] = catalog.available("web");
    let _: Option<&Advertisement> = catalog.of(id);
    let instance = Instance { member: id, port: 8_080_u16, is_healthy: true, is_draining: false };
    let _: (SocketAddr, bool) = (instance.address(), instance.is_available());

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

fn use_view(view: View) {
    let cluster = ClusterId([0_u8; 16]);
    let _: (String, [u8; 16]) = (cluster.to_hex(), cluster.0);
    let _: [ClusterId; 2] = [ClusterId::of(&BTreeMap::from([("a:1", 1_u64)])), ClusterId::successor(cluster, 1_u64)];
    let view: View = view.with_cluster(Some(cluster));
    let _: (Option<ClusterId>, String) = (view.cluster(), view.digest());
    let _: bool = view.is_consistent_with(&View::default(), &[]);
    let _: [Life; 2] = [RunId(1_u64), RunId::NONE];
}

fn build_events(member: MemberId, cluster: ClusterId, evidence: Evidence) {
    let _ = [ViewEvent::EpochsReset, ViewEvent::ClusterChanged { from: cluster, to: cluster }];
    let _ = [DeathEvent::Died { member, evidence: Some(Box::new(evidence)) }, DeathEvent::Gap { after: Epoch(1) }];
    let _ = [Error::Limit(String::new()), Error::NeedsUpgrade(String::new())];
}

fn advertisement() -> Advertisement {
    let services = BTreeMap::from([(String::from("web"), Service { port: 80_u16, is_healthy: true })]);
    Advertisement { services, is_draining: false }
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
    let expected =
        serde_json::json!({ "services": { "web": { "port": 80, "is_healthy": true } }, "is_draining": false });
    assert_eq!(serde_json::to_value(advertisement()).unwrap(), expected);
}

/// Members of two releases must choose the same shard for a key, and the same owner for a shard.
#[test]
fn shards_keep_their_keys_and_owners() {
    let member = |port: u16, tags: Tags| {
        let id = MemberId { address: format!("10.0.0.7:{port}").parse().unwrap(), incarnation: Incarnation(4) };
        Arc::new(Member { id, life: RunId(7), wire: Wire::Native, tags, updated: Epoch(4) })
    };
    let named = Tags::from([("name".to_owned(), "cache-1".to_owned())]);
    let view = View::new(Epoch(4), [member(1, Tags::new()), member(2, Tags::new()), member(3, named)]);
    let shards = Shards::new(12).unwrap();
    assert_eq!(["", "user:42", "zürich"].map(|key| shards.shard_of(key)), [3, 10, 1]);
    let assignment = shards.assign(&view);
    let owners: Vec<u16> = (0..12).map(|shard| assignment.shard_owner(shard).unwrap().id.address.port()).collect();
    assert_eq!(owners, [1, 1, 1, 3, 2, 1, 3, 1, 3, 1, 2, 1]);
}
