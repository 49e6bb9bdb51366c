//! Tests of the limits on the size of the view.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use coterie_common::codec::{decode, encode, from_trusted_bytes, to_bytes};
use coterie_common::limits::{MESSAGE_BYTES_MAX, TAG_BYTES_MAX, TOMBSTONES_KEPT};
use coterie_common::message::{
    Candidate, OwnAction, OwnRequest, Roster, SeedId, SessionMessage, Subject, TagUpdate, Vote,
};
use coterie_common::{
    Certainty, Ended, Ending, Epoch, Finding, Incarnation, MemberId, Message, RunId, SecretKey, Wire,
};

use super::*;
use crate::core::entry::{Applied, Body, Entry};
use crate::core::registry::test_cluster::BALLOT;
use crate::core::registry::tests::bootstrapped;

fn ipv4(number: usize) -> Address {
    Address::new(IpAddr::from([10, 0, 0, 1]), 1_000 + number as u16)
}

fn ipv6(number: usize) -> Address {
    Address::new(Ipv6Addr::from([0x2001; 8]).into(), 1_000 + number as u16)
}

fn tags(bytes: usize) -> Tags {
    (bytes > 0).then(|| ("t".to_owned(), "x".repeat(bytes - 3))).into_iter().collect()
}

/// Returns an empty cluster whose indexes have the longest encoding.
fn cluster(version: Version) -> Registry {
    let mut registry = bootstrapped(1);
    registry.apply(1 << 40, &Entry::new(Body::Upgrade(version)));
    registry
}

fn apply(registry: &mut Registry, body: Body) -> Result<(), Rejection> {
    match registry.apply(registry.applied() + 1, &Entry::new(body)).applied {
        Applied::Rejected(rejection) => Err(rejection),
        _ => Ok(()),
    }
}

fn join(registry: &mut Registry, address: Address, bytes: usize) -> Result<(), Rejection> {
    let candidate = Candidate { tags: tags(bytes), ..Candidate::new(address, RunId(registry.applied())) };
    let replaces = registry.at(address).map_or(Incarnation::NONE, |member| member.id.incarnation);
    let votes = vec![Vote::new(SeedId(0), BALLOT, Subject::admission(&candidate, replaces), Finding::Alive)];
    apply(registry, Body::Join { ballot: BALLOT, candidate, replaces, votes })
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
fn assert_limit(result: Result<(), Rejection>, named: impl ToString) {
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
    let registry = &mut cluster(Version::FIFTH);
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
fn fourth_version_keeps_its_rules_until_the_upgrade() {
    let registry = &mut cluster(Version::FOURTH);
    // Only the voters check the tags of a joiner at this version.
    (0..40).for_each(|n| join(registry, ipv4(n), TAG_BYTES_MAX).unwrap());
    join(registry, ipv4(40), 0).unwrap();
    assert_limit(set_tags(registry, ipv4(40), 10), ALL_TAGS_BYTES_MAX);
    apply(registry, Body::Upgrade(Version::FIFTH)).unwrap();
    set_tags(registry, ipv4(40), 10).unwrap();
    set_tags(registry, ipv4(0), TAG_BYTES_MAX - 1).unwrap();
    assert_limit(set_tags(registry, ipv4(0), TAG_BYTES_MAX), TAG_POOL_BYTES);
    registry.verify();
}

#[test]
fn largest_view_of_the_fourth_version_fits() {
    let registry = &mut cluster(Version::FIFTH);
    fill_pool(registry, ipv6);
    fill(registry, ipv6, 0);
    assert!(registry.members.len() == MEMBERS_MAX && registry.tag_bytes >= ALL_TAGS_BYTES_MAX);
}

#[test]
fn full_view_fits_a_released_message() {
    for (address, is_pool_full, expected) in
        [(ipv4 as fn(usize) -> Address, false, 11_342), (ipv6, false, 10_807), (ipv4, true, 9_135)]
    {
        let registry = &mut cluster(Version::FIFTH);
        if is_pool_full {
            fill_pool(registry, address);
        }
        assert_eq!(fill(registry, address, 200), expected);
        fill(registry, address, 0);
        assert_limit(join(registry, address(MEMBERS_MAX), 0), VIEW_BYTES_MAX);
        assert_limit(set_tags(registry, address(100), TAG_ALLOWANCE_BYTES), VIEW_BYTES_MAX);
        join(registry, address(100), 200).expect("a restarted member keeps its share");
        assert!(wire_bytes(whole(registry)) <= MESSAGE_BYTES_MAX);
    }
}

#[test]
fn cost_of_a_view_counts_tags() {
    let registry = &mut cluster(Version::FIFTH);
    join(registry, ipv4(0), 550).unwrap();
    assert_eq!(registry.whole_view_cost(), 11);
}
