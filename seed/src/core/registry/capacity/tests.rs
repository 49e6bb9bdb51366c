//! Tests of the limits on the size of the view and the catalog.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use coterie_common::base::limits::{
    BACKUP_BYTES_MAX, LARGE_ALL_INSTANCE_BYTES_MAX, LARGE_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX,
    OUTBOX_BYTES_MAX, SERVICE_NAME_BYTES_MAX, TAG_BYTES_MAX, TOMBSTONES_KEPT, VIEW_BYTES_MAX,
};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::codec::{decode, encode, from_large_bytes, from_trusted_bytes, to_bytes};
use coterie_common::wire::message::{
    Joiner, OwnAction, OwnRequest, Roster, SeedId, SeedRecord, SessionMessage, Subject, TagUpdate, Vote,
};
use coterie_common::{
    Advertisement, Certainty, Ended, Ending, Epoch, Finding, Incarnation, MemberId, MemberInstances, Message,
    RunId, SecretKey, Service, ServiceInstance, ServiceUpdate, Timestamp, Version, Wire,
};

use super::*;
use crate::core::entry::{Applied, Body, Entry};
use crate::core::registry::test_cluster::BALLOT;
use crate::core::registry::tests::bootstrapped;
use crate::core::registry::{restored_from, successor_of};

fn ipv4(number: usize) -> Address {
    Address::new(IpAddr::from([10, 0, 0, 1]), 1_000 + number as u16)
}

fn ipv6(number: usize) -> Address {
    Address::new(Ipv6Addr::from([0x2001; 8]).into(), 1_000 + number as u16)
}

fn tags(bytes: usize) -> Tags {
    (bytes > 0).then(|| ("t".to_owned(), "x".repeat(bytes - 3))).into_iter().collect()
}

/// Returns an empty cluster without large views, whose indexes have the longest encoding.
fn cluster() -> Registry {
    let mut registry = bootstrapped(1);
    registry.apply(1 << 40, &Entry::new(Body::Upgrade(Version::LATEST)));
    registry
}

fn apply(registry: &mut Registry, body: Body) -> Result<(), Rejection> {
    match registry.apply(registry.applied() + 1, &Entry::new(body)).applied {
        Applied::Rejected(rejection) => Err(rejection),
        _ => Ok(()),
    }
}

fn join(registry: &mut Registry, address: Address, bytes: usize) -> Result<(), Rejection> {
    let joiner = Joiner { tags: tags(bytes), ..Joiner::new(address, RunId(registry.applied())) };
    let replaces = registry.at(address).map_or(Incarnation::NONE, |member| member.id.incarnation);
    let votes = vec![Vote::new(SeedId(0), BALLOT, Subject::admission(&joiner, replaces), Finding::Alive)];
    apply(registry, Body::Join { ballot: BALLOT, joiner, replaces, votes })
}

fn request(registry: &mut Registry, action: OwnAction) -> Result<(), Rejection> {
    apply(registry, Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), action)))
}

fn set_tags(registry: &mut Registry, address: Address, bytes: usize) -> Result<(), Rejection> {
    let member = registry.at(address).unwrap();
    let update = TagUpdate { member: member.id, after: member.updated, tags: tags(bytes) };
    request(registry, OwnAction::Update(update))
}

/// Admits members until one is rejected or the cluster has `MEMBERS_MAX`. Returns their number.
fn fill(registry: &mut Registry, address: fn(usize) -> Address, bytes: usize) -> usize {
    (registry.members.len()..MEMBERS_MAX).take_while(|n| join(registry, address(*n), bytes).is_ok()).count()
}

fn fill_pool(registry: &mut Registry, address: fn(usize) -> Address) {
    assert_eq!(fill(registry, address, TAG_BYTES_MAX), 32);
    let rest = TAG_POOL_BYTES - registry.view_size.pooled;
    join(registry, address(32), TAG_ALLOWANCE_BYTES + rest).unwrap();
}

#[track_caller]
fn assert_limit(result: Result<(), Rejection>, named: impl ToString + Copy) {
    let rejection = result.unwrap_err();
    assert_eq!(rejection.reason, RejectReason::Limit);
    assert!(rejection.detail.contains(&named.to_string()), "{rejection}");
}

/// Returns the whole view with the longest degrees and tombstones.
fn whole(registry: &Registry) -> SessionMessage {
    let id = MemberId { address: ipv6(0), incarnation: Incarnation(u64::MAX) };
    let ended = Ended { id, epoch: Epoch(u64::MAX), how: Ending::Died(Certainty::Silent) };
    let members = registry.members().map(|member| (Arc::clone(member), u32::MAX)).collect();
    let roster = Roster { epoch: registry.epoch(), members }.into();
    SessionMessage::Whole { roster, ended: vec![ended; TOMBSTONES_KEPT] }
}

/// Returns the size of `message` on the wire, and checks that it can be decoded.
fn wire_bytes(message: SessionMessage) -> usize {
    let message = Message::Session(message);
    let frame = encode(&message, Wire::Native, ipv4(0));
    // `assert_eq!` would print megabytes on failure.
    assert!(decode(&frame[4..]).unwrap().message == Some(message));
    frame.len()
}

#[test]
fn counted_size_is_the_longest_encoding() {
    let many = |count: usize| (0..count).map(|n| (n.to_string(), String::new())).collect();
    let long_key = [("k".repeat(251), "v".repeat(251))].into();
    for tags in [tags(0), tags(253), tags(254), tags(TAG_BYTES_MAX), many(250), many(251), long_key] {
        for address in [ipv4(0), ipv6(0)] {
            let member = Member {
                id: MemberId { address, incarnation: Incarnation(u64::MAX) },
                life: RunId(u64::MAX),
                wire: Wire::Json,
                tags: tags.clone(),
                updated: Epoch(u64::MAX),
            };
            assert_eq!(ViewSize::of(address, &tags).encoded, to_bytes(&(member, u32::MAX)).len());
        }
    }
}

#[test]
fn full_pool_admits_tags_within_the_allowance() {
    let registry = &mut cluster();
    fill_pool(registry, ipv4);
    assert_limit(join(registry, ipv4(50), TAG_ALLOWANCE_BYTES + 1), TAG_POOL_BYTES);
    join(registry, ipv4(50), TAG_ALLOWANCE_BYTES).unwrap();
    assert_limit(set_tags(registry, ipv4(50), TAG_ALLOWANCE_BYTES + 1), TAG_POOL_BYTES);
    join(registry, ipv4(0), TAG_BYTES_MAX).expect("a restarted member keeps its share");
    set_tags(registry, ipv4(0), TAG_BYTES_MAX - 1).unwrap();
    set_tags(registry, ipv4(50), TAG_ALLOWANCE_BYTES + 1).unwrap();
    let leaver = registry.at(ipv4(1)).unwrap().id;
    request(registry, OwnAction::Leave(leaver)).unwrap();
    join(registry, ipv4(51), TAG_BYTES_MAX).unwrap();
    registry.verify();
    assert!(from_trusted_bytes::<Registry>(&to_bytes(registry)).unwrap() == *registry);
}

#[test]
fn full_pool_fits_beside_the_most_members() {
    let registry = &mut cluster();
    fill_pool(registry, ipv6);
    fill(registry, ipv6, 0);
    assert!(registry.members.len() == MEMBERS_MAX && registry.tag_bytes >= ALL_TAGS_BYTES_MAX);
}

#[test]
fn full_view_fits_a_released_message() {
    for (address, is_pool_full, expected) in
        [(ipv4 as fn(usize) -> Address, false, 11_342), (ipv6, false, 10_807), (ipv4, true, 9_135)]
    {
        let registry = &mut cluster();
        if is_pool_full {
            fill_pool(registry, address);
        }
        assert_eq!(fill(registry, address, 200), expected);
        fill(registry, address, 0);
        assert_limit(join(registry, address(MEMBERS_MAX), 0), VIEW_BYTES_MAX);
        assert_limit(set_tags(registry, address(100), TAG_ALLOWANCE_BYTES), VIEW_BYTES_MAX);
        join(registry, address(100), 200).expect("a restarted member keeps its share");
        assert!(wire_bytes(whole(registry)) <= MESSAGE_BYTES_MAX);
        assert_limit(join(registry, address(MEMBERS_MAX), 200), VIEW_BYTES_MAX);
        apply(registry, Body::LargeViews).unwrap();
        join(registry, address(MEMBERS_MAX), 200).unwrap();
    }
}

#[test]
fn cost_of_a_view_counts_tags() {
    let registry = &mut cluster();
    join(registry, ipv4(0), 550).unwrap();
    assert_eq!(registry.whole_view_cost(), 11);
}

fn large_cluster() -> Registry {
    let mut registry = cluster();
    apply(&mut registry, Body::LargeViews).unwrap();
    registry
}

#[test]
fn large_views_survive_every_recovery() {
    let registry: Registry = from_trusted_bytes(&to_bytes(&large_cluster())).unwrap();
    let seed = SeedRecord { address: "s9:1".to_owned(), directory_id: Some(9), key: None };
    assert!(successor_of(registry.clone(), seed.clone(), 1 << 41, Timestamp::default()).has_large_views());
    assert!(restored_from(registry, seed, 1 << 41, Timestamp::default()).has_large_views());
}

/// Advertises `count` services with the longest names. It skips the signature, which would dominate the run time.
fn advertise(registry: &mut Registry, member: &Member, count: usize) -> Applied {
    let service = |n| (format!("{n:0SERVICE_NAME_BYTES_MAX$}"), Service { port: u16::MAX, is_healthy: true });
    let advertisement = Advertisement { services: (0..count).map(service).collect(), is_draining: false };
    let update = ServiceUpdate::new(member.id, (1 << 40) + count as u64, advertisement);
    registry.update_services(registry.applied(), member, &update, &mut Vec::new())
}

#[test]
fn largest_cluster_fits_messages_outbox_and_backup() {
    let registry = &mut large_cluster();
    fill_pool(registry, ipv6);
    fill(registry, ipv6, TAG_ALLOWANCE_BYTES);
    let members: Vec<_> = registry.members().cloned().collect();
    assert_eq!(members.len(), MEMBERS_MAX);
    for member in &members {
        assert_eq!(advertise(registry, member, 4), Applied::Updated);
    }
    let full =
        Rejection::new(RejectReason::Limit, "the cluster would exceed the limit of 100000 service instances");
    assert_eq!(advertise(registry, &members[0], 5), Applied::Rejected(full));

    let messages = [whole(registry), SessionMessage::Catalog(Arc::new(registry.whole_catalog().unwrap()))];
    let sizes = messages.map(wire_bytes);
    assert!(
        sizes.iter().all(|size| (MESSAGE_BYTES_MAX..LARGE_MESSAGE_BYTES_MAX).contains(size)),
        "{sizes:?}"
    );
    assert!(sizes.iter().sum::<usize>() < OUTBOX_BYTES_MAX, "{sizes:?}");
    let snapshot = to_bytes(registry);
    assert!(snapshot.len() + LARGE_MESSAGE_BYTES_MAX < BACKUP_BYTES_MAX / 2, "{}", snapshot.len());
    assert_eq!(from_large_bytes::<Registry>(&snapshot).unwrap().check(), Ok(()));
}

#[test]
fn large_views_raise_the_limit_of_instance_bytes() {
    let registry = &mut large_cluster();
    let instance = |n: u8| ServiceInstance::new("web", 80).with_id(n.to_string()).with_tag("x".repeat(7_984));
    let record = Record::Instances((0..8).map(instance).collect());
    for number in 0..=125 {
        join(registry, ipv4(number), 0).unwrap();
        let update = RecordUpdate {
            member: registry.at(ipv4(number)).unwrap().id,
            sequence: 1,
            record: record.clone(),
        };
        request(registry, OwnAction::Record(update.clone())).unwrap();
        assert_eq!(registry.refusals(&update).len(), if number < 125 { 0 } else { 8 });
    }
    assert_eq!(registry.records.instances().bytes(), LARGE_ALL_INSTANCE_BYTES_MAX);
    registry.verify();
    registry.has_large_views = false;
    assert!(registry.check().is_err_and(|error| error.contains("exceed the limit")));
}

/// bincode counts eight bytes for the length of each short tag, which exceeds the limit for ordinary messages.
#[test]
fn largest_instances_with_short_tags_can_be_decoded() {
    let mut instance = ServiceInstance::new("web", 80);
    while instance.size() < LARGE_ALL_INSTANCE_BYTES_MAX / MEMBERS_MAX {
        instance.tags.push("t".to_owned());
    }
    let member = MemberId { address: ipv6(0), incarnation: Incarnation(u64::MAX) };
    let record =
        Arc::new(MemberInstances { member, sequence: u64::MAX, instances: vec![Arc::new(instance)] });
    let frame = encode(
        &Message::Session(SessionMessage::Instances(vec![record; MEMBERS_MAX].into())),
        Wire::Native,
        ipv4(0),
    );
    assert!(frame.len() < LARGE_MESSAGE_BYTES_MAX && decode(&frame[4..]).is_ok());
}
