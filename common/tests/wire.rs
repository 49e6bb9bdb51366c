//! Round trips and malformed input for the binary and JSON encodings.

use std::sync::Arc;

use bytes::Bytes;
use coterie_common::wire::codec::{CodecError, Decoded, Decoder, VERSION, decode, encode};
use coterie_common::wire::message::{
    Cause, CloseReason, ClusterId, DeathReport, Joiner, JurorVote, LinkMessage, Registration, Roster, Rumor,
    RumorId, SessionMessage,
};
use coterie_common::{
    Address, Certainty, Change, Ended, Ending, Epoch, Event, Incarnation, Member, MemberId, Message,
    RejectReason, Rejection, RunId, Tags, Timestamp, Wire,
};
use proptest::prelude::*;

fn address() -> impl Strategy<Value = Address> {
    prop_oneof![
        (any::<[u8; 4]>(), any::<u16>()).prop_map(|(ip, port)| Address::new(ip.into(), port)),
        (any::<[u8; 16]>(), any::<u16>()).prop_map(|(ip, port)| Address::new(ip.into(), port)),
    ]
}

fn member_id() -> impl Strategy<Value = MemberId> {
    (address(), any::<u64>()).prop_map(|(address, i)| MemberId { address, incarnation: Incarnation(i) })
}

fn member() -> impl Strategy<Value = Arc<Member>> {
    let tags = prop::collection::btree_map("[a-z]{0,8}", ".{0,8}", 0..3);
    (member_id(), any::<u64>(), any::<bool>(), tags).prop_map(|(id, run_id, json, tags)| {
        let wire = if json { Wire::Json } else { Wire::Native };
        Arc::new(Member { id, life: RunId(run_id), wire, tags, updated: Epoch(run_id) })
    })
}

fn rumor() -> impl Strategy<Value = Rumor> {
    let content = prop::collection::vec(any::<u8>(), 0..64).prop_map(Bytes::from);
    (address(), any::<u64>(), 1_u64.., content).prop_map(|(origin, i, sequence, content)| {
        let incarnation = Incarnation(i);
        let id = RumorId::of(origin, incarnation, sequence, &content);
        Rumor { id, origin, incarnation, sequence, via: None, content, proof: None }
    })
}

fn cause() -> impl Strategy<Value = Cause> {
    prop_oneof![
        Just(Cause::ConnectionLost),
        Just(Cause::PingsMissed),
        Just(Cause::ConnectRefused),
        Just(Cause::Asked),
        Just(Cause::Absent),
        Just(Cause::Deaf),
        Just(Cause::Complaint),
        Just(Cause::Lapsing)
    ]
}

fn change() -> impl Strategy<Value = Change> {
    let event = prop_oneof![
        member().prop_map(Event::Joined),
        (member_id(), member()).prop_map(|(old, new)| Event::Replaced { old, new }),
        member_id().prop_map(Event::Left),
        member_id().prop_map(|id| Event::Died(id, Certainty::Silent)),
    ];
    (any::<u64>(), event).prop_map(|(epoch, event)| Change { epoch: Epoch(epoch), event })
}

fn report() -> impl Strategy<Value = DeathReport> {
    let vote = (member_id(), any::<bool>(), any::<u64>());
    let vote = vote.prop_map(|(juror, dead, at)| JurorVote { juror, dead, at: Timestamp::from_micros(at) });
    (member_id(), any::<u64>(), cause(), prop::collection::vec(vote, 0..7), any::<bool>()).prop_map(
        |(dead, at, cause, votes, undecided)| DeathReport {
            dead,
            suspected: undecided.then(|| Timestamp::from_micros(at / 2)),
            timestamp: Timestamp::from_micros(at),
            cause,
            votes,
            undecided,
        },
    )
}

fn roster() -> impl Strategy<Value = Roster> {
    (any::<u64>(), prop::collection::vec((member(), any::<u32>()), 0..4))
        .prop_map(|(epoch, members)| Roster { epoch: Epoch(epoch), members })
}

fn cluster() -> impl Strategy<Value = Option<ClusterId>> {
    any::<Option<[u8; 16]>>().prop_map(|bytes| bytes.map(ClusterId))
}

fn message() -> impl Strategy<Value = Message> {
    let ended =
        (member_id(), any::<u64>()).prop_map(|(id, e)| Ended { id, epoch: Epoch(e), how: Ending::Replaced });
    prop_oneof![
        any::<u64>().prop_map(|nonce| Message::Ping { nonce }),
        (any::<u64>(), address(), any::<Option<u64>>(), any::<Option<u64>>(), any::<bool>()).prop_map(
            |(nonce, address, run_id, incarnation, ready)| Message::Pong {
                nonce,
                address,
                run_id: run_id.map(RunId),
                incarnation: incarnation.map(Incarnation),
                ready,
            }
        ),
        any::<u64>().prop_map(|epoch| Message::Close(CloseReason::Ended(Epoch(epoch)))),
        rumor().prop_map(|rumor| Message::Link(LinkMessage::Gossip(rumor))),
        (member_id(), cause(), address(), cluster()).prop_map(|(suspect, cause, requester, cluster)| {
            Message::Link(LinkMessage::SuspectRequest { suspect, cause, requester, cluster })
        }),
        (address(), any::<u64>(), any::<bool>(), cluster()).prop_map(
            |(address, number, is_repair, cluster)| {
                let run_id = RunId(number);
                let incarnation = Incarnation(number / 2);
                Message::Link(LinkMessage::Hello { address, run_id, incarnation, is_repair, cluster })
            }
        ),
        cluster().prop_map(|cluster| Message::Session(SessionMessage::Cluster(cluster))),
        (any::<u64>(), any::<u64>(), prop::collection::vec(change(), 0..4)).prop_map(
            |(previous, epoch, changes)| {
                let previous = Epoch(previous);
                let epoch = Epoch(epoch);
                Message::Session(SessionMessage::Changes { previous, epoch, changes })
            }
        ),
        (any::<u64>(), roster()).prop_map(|(i, roster)| {
            let admitted = Registration::Admitted { incarnation: Incarnation(i), roster: roster.into() };
            Message::Session(SessionMessage::Registered(admitted))
        }),
        (roster(), prop::collection::vec(ended, 0..4)).prop_map(|(roster, ended)| Message::Session(
            SessionMessage::Whole { roster: roster.into(), ended }
        )),
        ".{0,20}".prop_map(|detail| {
            let rejection = Rejection::new(RejectReason::Limit, detail);
            Message::Session(SessionMessage::Registered(Registration::Rejected(rejection)))
        }),
        report().prop_map(|report| Message::Session(SessionMessage::Report(report))),
    ]
}

fn me() -> Address {
    "127.0.0.1:6001".parse().unwrap()
}

/// Encodes `message` as one frame and returns its payload.
fn payload(message: &Message, wire: Wire) -> Bytes {
    let frame = encode(message, wire, me());
    assert_eq!(u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize, frame.len() - 4);
    frame.slice(4..)
}

proptest! {
    #[test]
    fn binary_messages_round_trip(message in message()) {
        let decoded = decode(&payload(&message, Wire::Native)).unwrap();
        prop_assert_eq!(decoded, Decoded { wire: Wire::Native, message: Some(message) });
    }

    #[test]
    fn truncated_or_padded_message_is_rejected(message in message()) {
        let whole = payload(&message, Wire::Native);
        for cut in 0..whole.len() {
            prop_assert!(decode(&whole[..cut]).is_err(), "cut at {} of {}", cut, whole.len());
        }
        let mut longer = whole.to_vec();
        longer.push(0);
        prop_assert!(decode(&longer).is_err(), "one byte too many");
    }

    #[test]
    fn decoding_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode(&bytes);
        let _ = decode(&[&[VERSION][..], &bytes].concat());
        let _ = decode(&[&b"{\"type\":\"GOSSIP\","[..], &bytes].concat());
    }

    #[test]
    fn text_gossip_round_trips_in_json(rumor in rumor(), text in ".{0,40}") {
        let content = Bytes::from(text);
        let id = RumorId::of(rumor.origin, rumor.incarnation, rumor.sequence, &content);
        let sent = Message::Link(LinkMessage::Gossip(Rumor { id, content, ..rumor }));
        let decoded = decode(&payload(&sent, Wire::Json)).unwrap();
        prop_assert_eq!(decoded, Decoded { wire: Wire::Json, message: Some(sent) });
    }
}

#[test]
fn unknown_version_is_rejected() {
    std::assert_matches!(decode(&[9, 1, 2]), Err(CodecError::Version(9)));
    std::assert_matches!(decode(&[]), Err(CodecError::Empty));
}

#[test]
fn json_ignores_unknowns_and_rejects_malformed() {
    let message = |text: &str| decode(text.as_bytes()).map(|decoded| decoded.message);
    assert_eq!(message(r#"{"type":"DANCE","how":"wildly"}"#).unwrap(), None);
    assert_eq!(
        message(r#"{"type":"PING","from_ip":"127.0.0.1","from_port":1,"mood":"good"}"#).unwrap(),
        Some(Message::Ping { nonce: 0 })
    );
    assert!(message(r#"{"type":"HELLO","ip":"127.0.0.1","port":"six"}"#).is_err());
    assert!(message(r#"{"type":"HELLO","ip":"nowhere","port":6}"#).is_err());
    assert!(message(&format!("{{\"type\":{}1{}}}", "[".repeat(10_000), "]".repeat(10_000))).is_err());
}

#[test]
fn ping_after_the_old_extension_is_a_registration_only_at_a_seed() {
    let ping = br#"{"type":"PING","from_ip":"127.0.0.1","from_port":1,"nonce":7}"#;
    let joiner = Joiner { wire: Wire::Json, ..Joiner::new("127.0.0.1:1".parse().unwrap(), RunId::NONE) };
    let registration = Message::Session(SessionMessage::Register(joiner));
    for (is_at_seed, expected) in [(true, registration), (false, Message::Ping { nonce: 7 })] {
        let mut decoder = Decoder::new(is_at_seed);
        assert_eq!(decoder.decode(ping).unwrap().message, Some(Message::Ping { nonce: 7 }));
        decoder.decode(br#"{"type":"COTERIE_EXTEND","version":7,"release":"python-0.5.0"}"#).unwrap();
        assert_eq!(decoder.decode(br#"{"type":"COTERIE_CLUSTER","cluster":null}"#).unwrap().message, None);
        assert_eq!(decoder.decode(ping).unwrap().message, Some(expected));
    }
}

#[test]
fn gossip_with_wrong_hash_is_rejected() {
    let gossip = |hash: &str| {
        let text = format!(
            r#"{{"type":"GOSSIP","content":"hi","hash":"{hash}","origin_ip":"127.0.0.1","origin_port":1}}"#
        );
        decode(text.as_bytes()).map(|decoded| decoded.message)
    };
    let right = RumorId::of_content(b"hi").to_string();
    std::assert_matches!(
        gossip(&right),
        Ok(Some(Message::Link(LinkMessage::Gossip(rumor)))) if rumor.has_valid_id()
    );
    assert!(gossip(&"0".repeat(64)).is_err());
}

#[test]
fn json_clients_receive_only_deaths() {
    let id = MemberId { address: me(), incarnation: Incarnation(4) };
    let member =
        Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) });
    let change = |event| Change { epoch: Epoch(5), event };
    let changes = vec![
        change(Event::Left(id)),
        change(Event::Died(id, Certainty::Refused)),
        change(Event::Joined(member)),
    ];
    let message = SessionMessage::Changes { previous: Epoch(4), epoch: Epoch(5), changes };
    let sent = payload(&Message::Session(message), Wire::Json);
    let expected = br#"{"type":"DEAD_CONFIRMED","dead_ip":"127.0.0.1","dead_port":6001}"#;
    assert_eq!(&sent[..], &expected[..]);
}
