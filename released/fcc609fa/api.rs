//! A program written against the `coterie` crate of fcc609fa, with all features. It uses every documented public item
//! that 5f91e979 lacked.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coterie::{
    Candidacy, Catalog, DiscoverEndpoints, Endpoint, Epoch, Error, Health, Join, LocalMember, LossReason,
    MemberId, OwnerChanges, ServiceInstance, Shard, ShardGroup, ShardOwner, ShardOwners,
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

fn sendable<F: Future + Send>(future: F) -> F {
    future
}

fn detached<F: Future + Send + 'static>(future: F) -> F {
    future
}

fn use_join(join: Join) -> Join {
    join.hand_over_timeout(Duration::from_secs(5))
}

fn use_variants(health: Health) -> (Error, LossReason) {
    match health {
        Health::Healthy | Health::Degraded | Health::Unhealthy => {}
    }
    (Error::NotAllowed(String::new()), LossReason::Drained)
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
    let _: [&[Endpoint]; 3] = [catalog.endpoints("web"), catalog.available_endpoints("web"), catalog.endpoints_of(id)];
}

fn use_endpoint(endpoint: Endpoint) -> (MemberId, Arc<ServiceInstance>, bool) {
    let _: (String, Option<IpAddr>, String) = (endpoint.host(), endpoint.ip(), endpoint.authority());
    let _: [bool; 2] = [endpoint.is_draining(), endpoint.is_available()];
    let Endpoint { member, instance, is_member_draining, .. } = endpoint;
    (member, instance, is_member_draining)
}

fn use_instance(instance: ServiceInstance) {
    let _: (bool, usize) = (instance.is_available(), instance.size());
    let _: Result<(), String> = instance.check().map_err(|error| error.to_string());
    let ServiceInstance { id, service, port, address, tags, metadata, weight, health, is_draining, .. } = instance;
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
