//! Tests that the messages of a cluster of the maximum size fit their limits.

use std::net::Ipv6Addr;
use std::sync::Arc;

use coterie_common::base::limits::{
    ALL_TAGS_BYTES_MAX, FRAME_BYTES_MAX, JSON_PEER_LIST_MAX, MEMBERS_MAX, MESSAGE_BYTES_MAX, TAG_BYTES_MAX,
    TOMBSTONES_KEPT,
};
use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::message::{Roster, SessionMessage, SharedRoster};
use coterie_common::{
    Address, Certainty, Ended, Ending, Epoch, Incarnation, Member, MemberId, Message, RunId, Tags, Wire,
    tag_bytes,
};

/// Returns a member ID with the longest encoding: an IPv6 address and large numbers.
fn id(number: usize) -> MemberId {
    let number = number as u64;
    let address = Address::new(Ipv6Addr::from(u128::MAX - u128::from(number)).into(), 60_000);
    MemberId { address, incarnation: Incarnation(u64::MAX - number) }
}

/// Returns a roster of `members` members whose tags together reach `ALL_TAGS_BYTES_MAX`.
fn roster(members: usize) -> SharedRoster {
    let mut bytes_left = ALL_TAGS_BYTES_MAX;
    let mut member = |number: usize| {
        let tag = Tags::from([("t".to_owned(), "x".repeat(TAG_BYTES_MAX - 3))]);
        let tags = if bytes_left >= tag_bytes(&tag) { tag } else { Tags::new() };
        bytes_left -= tag_bytes(&tags);
        let member = Member {
            id: id(number),
            life: RunId(u64::MAX),
            wire: Wire::Native,
            tags,
            updated: Epoch(u64::MAX),
        };
        (Arc::new(member), u32::MAX)
    };
    Roster { epoch: Epoch(u64::MAX), members: (0..members).map(&mut member).collect() }.into()
}

#[test]
fn largest_view_fits_message_and_round_trips() {
    let ended = |number: usize| Ended {
        id: id(number),
        epoch: Epoch(u64::MAX),
        how: Ending::Died(Certainty::Silent),
    };
    let ended = (MEMBERS_MAX..MEMBERS_MAX + TOMBSTONES_KEPT).map(ended).collect();
    let whole = Message::Session(SessionMessage::Whole { roster: roster(MEMBERS_MAX), ended });
    let frames = encode(&whole, Wire::Native, id(0).address);
    assert!(
        frames.len() <= MESSAGE_BYTES_MAX,
        "{} bytes exceed the message limit of {MESSAGE_BYTES_MAX}",
        frames.len()
    );
    // `assert_eq!` would print 2 MB on failure.
    assert!(decode(&frames[4..]).unwrap().message == Some(whole));
}

#[test]
fn longest_json_list_fits_frame() {
    let list = Message::Session(SessionMessage::List(roster(JSON_PEER_LIST_MAX)));
    let frames = encode(&list, Wire::Json, id(0).address);
    assert!(
        frames.len() <= FRAME_BYTES_MAX,
        "{} bytes exceed the frame limit of {FRAME_BYTES_MAX}",
        frames.len()
    );
    let text = std::str::from_utf8(&frames[4..]).unwrap();
    assert_eq!(text.matches("\"degree\"").count(), JSON_PEER_LIST_MAX);
}
