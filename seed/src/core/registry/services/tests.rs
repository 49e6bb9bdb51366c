//! Tests of the limits of services, and of recoveries.

use std::net::Ipv6Addr;

use coterie_common::base::limits::{
    INSTANCES_MAX, MEMBERS_MAX, MESSAGE_BYTES_MAX, SERVICE_NAME_BYTES_MAX, SERVICES_PER_MEMBER_MAX,
};
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::{OwnAction, OwnRequest, SeedRecord, SessionMessage};
use coterie_common::{Address, Advertisement, Incarnation, Message, SecretKey, Service, Timestamp, Version};

use super::*;
use crate::core::entry::{Body, Entry};
use crate::core::registry::tests::{bootstrapped, id, join};
use crate::core::registry::{restored_from, successor_of};

fn advertisement(count: usize, is_healthy: bool) -> Advertisement {
    let service = |n| (format!("{n:0SERVICE_NAME_BYTES_MAX$}"), Service { port: u16::MAX, is_healthy });
    Advertisement { services: (0..count).map(service).collect(), is_draining: false }
}

fn advertise(
    registry: &mut Registry,
    member: MemberId,
    sequence: u64,
    advertisement: Advertisement,
) -> Applied {
    let action = OwnAction::Services(ServiceUpdate::new(member, sequence, advertisement));
    let entry = Entry::new(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), action)));
    registry.apply(registry.applied() + 1, &entry).applied
}

/// Returns a registry whose one member advertises a service.
fn with_service() -> (Registry, MemberId) {
    let mut registry = bootstrapped(1);
    registry.apply(2, &Entry::new(Body::Upgrade(Version::LATEST)));
    registry.apply(3, &join(1, 10, 0, &[0]));
    assert_eq!(advertise(&mut registry, id(1, 3), 1, advertisement(1, true)), Applied::Updated);
    (registry, id(1, 3))
}

#[test]
fn services_need_a_valid_update() {
    let (mut registry, member) = with_service();
    let applied = advertise(&mut registry, member, 2, advertisement(SERVICES_PER_MEMBER_MAX + 1, true));
    std::assert_matches!(applied, Applied::Rejected(_));
    assert_eq!(registry.epoch(), Epoch(4));
}

#[test]
fn full_cluster_rejects_new_instances_but_accepts_health_changes() {
    let (mut registry, member) = with_service();
    let mut last = member;
    for (port, first) in (2..).zip((1..INSTANCES_MAX).step_by(SERVICES_PER_MEMBER_MAX)) {
        last = id(port, registry.applied() + 1);
        registry.apply(last.incarnation.0, &join(port, 10, 0, &[0]));
        let update = ServiceUpdate::new(
            last,
            1,
            advertisement(SERVICES_PER_MEMBER_MAX.min(INSTANCES_MAX - first), true),
        );
        // This skips the signature, which would dominate the test's run time.
        registry
            .services
            .replace(last.incarnation.0, update, &Instances::default(), Limits::STANDARD)
            .unwrap();
    }
    let applied = advertise(&mut registry, member, 2, advertisement(2, true));
    assert!(
        matches!(applied, Applied::Rejected(Rejection { reason: RejectReason::Limit, .. })),
        "{applied:?}"
    );
    assert_eq!(advertise(&mut registry, member, 3, advertisement(1, false)), Applied::Updated);
    assert_eq!(advertise(&mut registry, last, 2, Advertisement::default()), Applied::Updated);
    assert_eq!(advertise(&mut registry, member, 4, advertisement(2, true)), Applied::Updated);
    registry.verify();
}

#[test]
fn largest_catalog_fits_one_message() {
    let address = Address::new(Ipv6Addr::from([0x2001; 8]).into(), u16::MAX);
    let update = Arc::new(ServiceUpdate::new(
        MemberId { address, incarnation: Incarnation(u64::MAX) },
        u64::MAX,
        advertisement(INSTANCES_MAX.div_ceil(MEMBERS_MAX), true),
    ));
    let whole = CatalogUpdate::new(Epoch(u64::MAX), vec![update; MEMBERS_MAX]);
    let bytes = to_bytes(&Message::Session(SessionMessage::Catalog(Arc::new(whole)))).len();
    assert!(bytes < MESSAGE_BYTES_MAX, "{bytes}");
}

#[test]
fn snapshot_and_successor_keep_services_and_restore_drops_them() {
    let (registry, member) = with_service();
    let members = registry.whole_catalog().unwrap().members;
    assert_eq!(members[0].member, member);
    assert_eq!(from_bytes::<Registry>(&to_bytes(&registry)).unwrap(), registry);
    let seed = SeedRecord { address: "s9:1".to_owned(), directory_id: Some(9), key: None };
    let successor = successor_of(registry.clone(), seed.clone(), 100, Timestamp::default());
    assert_eq!(successor.whole_catalog(), Some(CatalogUpdate::new(Epoch(100), members)));
    let restored = restored_from(registry, seed, 100, Timestamp::default());
    assert_eq!(restored.whole_catalog(), Some(CatalogUpdate::new(Epoch(100), Vec::new())));
}

#[test]
fn inconsistent_services_fail_the_snapshot_check() {
    let damages: [fn(&mut Registry); 3] = [
        |registry| registry.members.clear(),
        |registry| registry.services.instances = 0,
        |registry| registry.services.epoch = Epoch(9),
    ];
    for damage in damages {
        let (mut registry, ..) = with_service();
        assert_eq!(registry.check(), Ok(()));
        damage(&mut registry);
        assert!(registry.check().is_err_and(|error| error.contains("service")));
    }
}
