//! Tests of registered instances: their limits, urgency and snapshots, and what older clients get.

use std::net::Ipv6Addr;

use coterie_common::Health;
use coterie_common::base::limits::{ALL_INSTANCE_BYTES_MAX, INSTANCES_MAX, MEMBERS_MAX, MESSAGE_BYTES_MAX};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::codec::from_bytes;
use coterie_common::wire::message::{OwnAction, OwnRequest, SeedRecord, SessionMessage};
use coterie_common::{
    Address, Advertisement, Incarnation, Message, SecretKey, Service, ServiceUpdate, Timestamp, Version,
};

use super::*;
use crate::core::entry::{Applied, Body, Entry};
use crate::core::registry::tests::{bootstrapped, id, join};
use crate::core::registry::{Registry, restored_from, successor_of};

const BUDGET: Usage = Usage { count: INSTANCES_MAX, bytes: ALL_INSTANCE_BYTES_MAX };

fn web(id: &str, port: u16) -> ServiceInstance {
    ServiceInstance::new("web", port).with_id(id)
}

fn with_member() -> (Registry, MemberId) {
    let mut registry = bootstrapped(1);
    registry.apply(2, &Entry::new(Body::Upgrade(Version::LATEST)));
    registry.apply(3, &join(1, 10, 0, &[0]));
    (registry, id(1, 3))
}

fn apply(registry: &mut Registry, action: OwnAction) -> Applied {
    let entry = Entry::new(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), action)));
    let applied = registry.apply(registry.applied() + 1, &entry).applied;
    registry.verify();
    applied
}

fn register(registry: &mut Registry, member: MemberId, instances: &[ServiceInstance]) -> Applied {
    let (sequence, record) = (registry.applied(), Record::Instances(instances.to_vec()));
    apply(registry, OwnAction::Record(RecordUpdate { member, sequence, record }))
}

fn advertise(registry: &mut Registry, member: MemberId, advertisement: Advertisement) -> Applied {
    apply(registry, OwnAction::Services(ServiceUpdate::new(member, registry.applied(), advertisement)))
}

fn api() -> Advertisement {
    Advertisement {
        services: [("api".to_owned(), Service { port: 70, is_healthy: true })].into(),
        is_draining: false,
    }
}

#[test]
fn instances_need_a_valid_newer_record() {
    let (mut registry, member) = with_member();
    std::assert_matches!(
        register(&mut registry, member, &[web("b", 80), web("a", 81)]),
        Applied::Rejected(_)
    );
    assert_eq!(registry.whole_catalog(), None);
    register(&mut registry, member, &[web("a", 80)]);
    let epoch = registry.epoch();
    apply(
        &mut registry,
        OwnAction::Record(RecordUpdate { member, sequence: 1, record: Record::Instances(Vec::new()) }),
    );
    assert_eq!((registry.epoch(), registry.registered_by(member).len()), (epoch, 1));
    assert_eq!(registry.lapse_sequence(member), None, "changes of health must not delay a lapse");
}

fn change(
    registry: &mut Registry,
    member: MemberId,
    base: u64,
    changed: &[ServiceInstance],
    removed: &[&str],
) -> Option<RejectReason> {
    let changed = changed.iter().cloned().map(Arc::new).collect();
    let removed = removed.iter().map(ToString::to_string).collect();
    let record = Record::InstanceChanges(InstanceChanges { base, changed, removed });
    let applied = apply(registry, OwnAction::Record(RecordUpdate { member, sequence: 100, record }));
    if let Applied::Rejected(rejection) = applied { Some(rejection.reason) } else { None }
}

#[test]
fn changes_need_the_last_record_as_their_base() {
    let (mut registry, member) = with_member();
    let base = registry.applied();
    register(&mut registry, member, &[web("a", 80), web("b", 81), web("d", 82)]);
    let before = registry.registered_by(member).to_vec();
    let changed = [web("b", 81).with_health(Health::Unhealthy), web("c", 83)];
    for wrong in [0, base - 1, base + 1] {
        assert_eq!(change(&mut registry, member, wrong, &changed, &["a"]), Some(RejectReason::Superseded));
    }
    assert_eq!(registry.registered_by(member), before);
    assert_eq!(change(&mut registry, member, base, &changed, &["a"]), None);
    let after = registry.registered_by(member);
    assert_eq!(after[..2], changed.map(Arc::new));
    assert!(Arc::ptr_eq(&after[2], &before[2]));
    assert_eq!(registry.last_withdrawal(), registry.epoch());
}

#[test]
fn changes_cannot_exceed_the_limits_of_a_member() {
    for (count, tag_bytes) in [(128, 1), (8, 8_000)] {
        let (mut registry, member) = with_member();
        let instance = |n: usize| web(&format!("{n:03}"), 80).with_tag("x".repeat(tag_bytes));
        let base = registry.applied();
        register(&mut registry, member, &(0..count).map(instance).collect::<Vec<_>>());
        assert_eq!(
            change(&mut registry, member, base, &[instance(count)], &[]),
            Some(RejectReason::BadRequest)
        );
        assert_eq!(change(&mut registry, member, base, &[instance(count)], &["000"]), None);
    }
}

#[test]
fn only_the_loss_of_an_available_target_is_urgent() {
    let (mut registry, member) = with_member();
    let mut in_maintenance = web("a", 81);
    in_maintenance.is_draining = true;
    for (instances, is_urgent) in [
        (vec![web("a", 80)], false),
        (vec![web("a", 80).with_tag("new").with_health(Health::Degraded)], false),
        (vec![web("a", 81)], true),
        (vec![in_maintenance], true),
        (vec![web("a", 81)], false),
        (vec![web("a", 81).with_health(Health::Unhealthy)], true),
        (vec![web("b", 82)], false),
    ] {
        register(&mut registry, member, &instances);
        assert_eq!(registry.last_withdrawal() == registry.epoch(), is_urgent, "{instances:?}");
    }
    advertise(&mut registry, member, Advertisement { is_draining: true, ..Advertisement::default() });
    assert_eq!(registry.last_withdrawal(), registry.epoch());
}

#[test]
fn full_cluster_refuses_growth_and_accepts_health() {
    let mut store = Instances::default();
    let large = |name: &str| web(name, 80).with_tag("x".repeat(7_984));
    assert_eq!(large("a").size() * 250, ALL_INSTANCE_BYTES_MAX);
    for port in 1..=125 {
        store.update(1, id(port, 1), 1, &[large("a"), large("b")], BUDGET, None);
    }
    let member = id(1, 1);
    let moved = ServiceInstance::new("web", 81).with_id("b").with_tag("x".repeat(7_985));
    let wanted = [large("a").with_tag("more").with_health(Health::Degraded), moved, web("c", 80)];
    store.update(2, member, 2, &wanted, BUDGET, None);
    let refusals = store.refusals(member, &wanted, None, Limits::STANDARD);
    assert_eq!(refusals.iter().map(|(position, _)| *position).collect::<Vec<_>>(), [0, 1, 2]);
    assert_eq!(refusals[0].1.detail, "the cluster would exceed the limit of 2000000 bytes for all instances");
    let kept = [large("a").with_health(Health::Degraded), large("b").with_health(Health::Unhealthy)];
    assert_eq!(store.of(member).unwrap().1.instances, kept.map(Arc::new));

    store.remove_member(3, id(2, 1), false);
    store.update(4, member, 3, &wanted, BUDGET, None);
    assert_eq!(
        (store.refusals(member, &wanted, None, Limits::STANDARD), store.check(&|_| true)),
        (Vec::new(), Ok(()))
    );
}

#[test]
fn advertised_and_registered_instances_share_one_limit() {
    let (mut registry, member) = with_member();
    advertise(&mut registry, member, api());
    let many: Vec<_> = (0..INSTANCES_PER_MEMBER_MAX).map(|n| web(&format!("{n:03}"), 80)).collect();
    let mut last = member;
    for port in (2..).take(INSTANCES_MAX.div_ceil(many.len())) {
        last = id(port, registry.applied() + 1);
        registry.apply(last.incarnation.0, &join(port, 10, 0, &[0]));
        let update = RecordUpdate { member: last, sequence: 1, record: Record::Instances(many.clone()) };
        let member = registry.member(last).cloned().unwrap();
        // This skips the signature and the check of the registry, which would dominate the test's run time.
        registry.update_instances(last.incarnation.0, &member, &update, &mut Vec::new()).unwrap();
    }
    assert_eq!(registry.records.instances().count(), INSTANCES_MAX - 1);
    let refusals = registry.records.instances().refusals(last, &many, None, Limits::STANDARD);
    assert_eq!(refusals.last().map(|(position, _)| *position), Some(127));
    std::assert_matches!(advertise(&mut registry, last, api()), Applied::Rejected(_));
}

#[test]
fn largest_list_of_instances_fits_one_message() {
    let address = Address::new(Ipv6Addr::from([0x2001; 8]).into(), u16::MAX);
    let instance = web("a", 80).with_tag("x".repeat(66));
    assert_eq!(instance.size() * MEMBERS_MAX, ALL_INSTANCE_BYTES_MAX);
    let member = MemberId { address, incarnation: Incarnation(u64::MAX) };
    let record =
        Arc::new(MemberInstances { member, sequence: u64::MAX, instances: vec![Arc::new(instance)] });
    let bytes =
        to_bytes(&Message::Session(SessionMessage::Instances(vec![record; MEMBERS_MAX].into()))).len();
    assert!(bytes < MESSAGE_BYTES_MAX, "{bytes}");
}

#[test]
fn snapshot_and_successor_keep_instances_and_restore_drops_them() {
    let (mut registry, member) = with_member();
    register(&mut registry, member, &[web("a", 80).with_metadata("k", "v")]);
    assert_eq!(from_bytes::<Registry>(&to_bytes(&registry)).unwrap(), registry);
    let seed = SeedRecord { address: "s9:1".to_owned(), directory_id: Some(9), key: None };
    let successor =
        successor_of(registry.clone(), seed.clone(), 100, Timestamp::default()).whole_catalog().unwrap();
    assert_eq!((successor.epoch, successor.instances[0].instances.len()), (Epoch(100), 1));
    let restored = restored_from(registry, seed, 100, Timestamp::default());
    assert_eq!(restored.whole_catalog().unwrap().instances, []);
}
