//! Tests of the peer's limits. Input beyond a limit is rejected or counted, and affects nothing else.

use std::sync::Arc;

use bytes::Bytes;
use coterie_common::base::limits::{
    CONTENT_BYTES_MAX, HELD_BYTES_MAX, HELD_MAX, HELLO_WAIT_MAX, LINKS_MAX, PROBES_MAX, SUSPICIONS_MAX,
    VIA_BYTES_MAX,
};
use coterie_common::wire::message::{
    Cause, CloseReason, ClusterId, LinkMessage, Registration, Relay, Roster, Rumor, RumorId, SessionMessage,
};
use coterie_common::{
    Address, Build, Change, Epoch, Event, Finding, HostEvidence, Incarnation, Instant, Member, MemberId,
    Message, RunId, Tags, Version, Wire,
};
use coterie_peer::core::{Config, ConnectionId, Effect, Input, Peer, SeedSlot};

/// The maximum number of vote requests that one probe answers.
const REQUESTERS_MAX: usize = 64;

fn id(number: usize) -> MemberId {
    let [_, _, middle, low] = (number as u32).to_be_bytes();
    let address = Address::new([10, 0, middle, low].into(), 7_000);
    MemberId { address, incarnation: Incarnation(number as u64 + 1) }
}

/// Returns peer number 0, admitted to a cluster with `count` JSON members.
fn member_among(count: usize) -> Peer {
    let config = Config { seeds: vec!["seed".to_owned()], max_neighbours: 1, ..Config::default() };
    let mut peer = Peer::new(id(0).address, config, [7; 32]);
    let seed = SeedSlot(0);
    peer.step(Instant::START, Input::Start);
    peer.step(Instant::START, Input::SessionUp { seed });
    for message in [
        Message::Versions(Build::own(Version::LATEST)),
        Message::Session(SessionMessage::Cluster(Some(ClusterId([1; 16])))),
        Message::Session(SessionMessage::ClusterVersion(Version::LATEST)),
    ] {
        peer.step(Instant::START, Input::Session { seed, message });
    }
    let member = |number| Member {
        id: id(number),
        life: if number == 0 { peer.run_id() } else { RunId::NONE },
        wire: if number == 0 { Wire::Native } else { Wire::Json },
        tags: Tags::new(),
        updated: Epoch(id(number).incarnation.0),
    };
    let members = (0..=count).map(|number| (Arc::new(member(number)), 0)).collect();
    let roster = Roster { epoch: Epoch(count as u64 + 1), members };
    let admitted = Registration::Admitted { incarnation: id(0).incarnation, roster: roster.into() };
    let message = Message::Session(SessionMessage::Registered(admitted));
    peer.step(Instant::START, Input::Session { seed, message });
    assert_eq!(peer.view().len(), count + 1);
    peer
}

fn hello(peer: &mut Peer, number: usize) -> Vec<Effect> {
    let MemberId { address, .. } = id(number);
    let hello = LinkMessage::Hello {
        address,
        run_id: RunId::NONE,
        incarnation: Incarnation::NONE,
        is_repair: false,
        cluster: None,
    };
    let connection = ConnectionId(number as u64);
    peer.step(Instant::START, Input::Frame { connection, wire: Wire::Json, message: Message::Link(hello) })
}

#[test]
fn link_over_limit_is_closed() {
    let mut peer = member_among(LINKS_MAX + 1);
    (1..=LINKS_MAX).for_each(|number| drop(hello(&mut peer, number)));
    assert_eq!(peer.neighbours().len(), LINKS_MAX);
    let effects = hello(&mut peer, LINKS_MAX + 1);
    let to = ConnectionId(LINKS_MAX as u64 + 1);
    assert!(
        effects.contains(&Effect::Send { to, message: Message::Close(CloseReason::Full) }),
        "{effects:?}"
    );
    assert_eq!(peer.neighbours().len(), LINKS_MAX);
}

/// A repair dial may exceed the desired number of neighbours, but not `LINKS_MAX`.
#[test]
fn repair_dial_respects_hard_link_limit() {
    let mut peer = member_among(LINKS_MAX + 1);
    (1..=LINKS_MAX).for_each(|number| drop(hello(&mut peer, number)));
    let address = id(LINKS_MAX + 1).address;
    let order = Message::Session(SessionMessage::Dial(address));
    let effects = peer.step(Instant::START, Input::Session { seed: SeedSlot(0), message: order });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Dial { .. })), "{effects:?}");
    let connection = ConnectionId(LINKS_MAX as u64 + 1);
    let effects = peer.step(Instant::START, Input::Dialled { address, connection });
    let full = Effect::Send { to: connection, message: Message::Close(CloseReason::Full) };
    assert!(effects.contains(&full), "{effects:?}");
    assert_eq!(peer.neighbours().len(), LINKS_MAX);
    peer.verify();
}

/// After the core has exited, it must ignore any input that the shell still delivers.
#[test]
fn admission_after_exit_is_ignored() {
    let config = Config { seeds: vec!["seed".to_owned()], ..Config::default() };
    let mut peer = Peer::new(id(0).address, config, [7; 32]);
    let seed = SeedSlot(0);
    for input in [Input::Start, Input::SessionUp { seed }, Input::Stop] {
        peer.step(Instant::START, input);
    }
    let admitted =
        Registration::Admitted { incarnation: id(0).incarnation, roster: Roster::default().into() };
    let message = Message::Session(SessionMessage::Registered(admitted));
    peer.step(Instant::START, Input::Session { seed, message });
    peer.verify();
    assert!(peer.view().is_empty());
}

#[test]
fn suspicions_over_limit_are_counted() {
    let mut peer = member_among(SUSPICIONS_MAX.get() + 10);
    for number in 1..=SUSPICIONS_MAX.get() + 10 {
        hello(&mut peer, number);
        peer.step(Instant::START, Input::ConnectionEnded { connection: ConnectionId(number as u64) });
    }
    assert_eq!(peer.counters().get("suspicions_over_limit"), Some(&10));
}

#[test]
fn requesters_per_probe_are_limited() {
    let mut peer = member_among(3);
    for number in 0..REQUESTERS_MAX + 1 {
        let request = LinkMessage::SuspectRequest {
            suspect: id(2),
            cause: Cause::Asked,
            requester: id(3).address,
            cluster: None,
        };
        let connection = ConnectionId(1_000 + number as u64);
        let message = Message::Link(request);
        peer.step(Instant::START, Input::Frame { connection, wire: Wire::Native, message });
    }
    let finding = Finding::Refused;
    let host = HostEvidence::Unknown;
    let effects =
        peer.step(Instant::START, Input::Probed { target: id(2), finding, host, connect_time: None });
    let is_answer = |e: &&Effect| {
        matches!(
            e,
            Effect::Send { message: Message::Link(LinkMessage::SuspectResponse { alive: false, .. }), .. }
        )
    };
    assert_eq!(effects.iter().filter(is_answer).count(), REQUESTERS_MAX);
    assert_eq!(peer.counters().get("suspect_requests_over_limit"), Some(&1));
}

fn gossip(peer: &mut Peer, connection: u64, content: Bytes) -> Vec<Effect> {
    let rumor = Rumor {
        id: RumorId::of_content(&content),
        origin: id(connection as usize).address,
        incarnation: Incarnation::NONE,
        sequence: 0,
        via: None,
        content,
        proof: None,
    };
    let connection = ConnectionId(connection);
    let wire = Wire::Json;
    let message = Message::Link(LinkMessage::Gossip(rumor));
    peer.step(Instant::START, Input::Frame { connection, wire, message })
}

#[test]
fn oversized_message_is_not_sent_or_forwarded() {
    let mut peer = member_among(3);
    hello(&mut peer, 1);
    hello(&mut peer, 2);
    let long = Bytes::from(vec![b'x'; CONTENT_BYTES_MAX + 1]);
    let effects = peer.step(Instant::START, Input::Broadcast(long.clone()));
    let expected = format!("cannot broadcast {} bytes; the limit is {CONTENT_BYTES_MAX} bytes", long.len());
    assert_eq!(effects, [Effect::Warn(expected)]);
    assert_eq!(gossip(&mut peer, 1, long.clone()), []);
    assert_eq!(peer.counters().get("gossip_unsound"), Some(&1));
    let effects = gossip(&mut peer, 1, long.slice(1..));
    assert!(
        effects.iter().any(|e| matches!(e, Effect::SendMany { .. })),
        "a rumor of the maximum size is forwarded"
    );
}

#[test]
fn frames_held_during_handshake_are_limited() {
    let mut peer = member_among(3);
    hello(&mut peer, 100);
    for number in 0..=HELD_MAX.get() {
        assert_eq!(gossip(&mut peer, 100, Bytes::from(format!("word {number}"))), []);
    }
    assert_eq!(peer.counters().get("gossip_held_over_limit"), Some(&1), "one frame exceeds the count limit");
    hello(&mut peer, 101);
    let long = Bytes::from(vec![b'x'; CONTENT_BYTES_MAX]);
    (0..=HELD_BYTES_MAX.get() / CONTENT_BYTES_MAX).for_each(|_| drop(gossip(&mut peer, 101, long.clone())));
    assert_eq!(
        peer.counters().get("gossip_held_over_limit"),
        Some(&3),
        "two more frames exceed the byte limit"
    );
}

/// A HELLO that precedes its member's join is accepted when the join arrives, however many other HELLOs are waiting.
#[test]
fn early_hello_survives_thousands_of_unknown_hellos() {
    let mut peer = member_among(3);
    for number in 100..5_000 {
        assert_eq!(hello(&mut peer, number), []);
    }
    peer.verify();
    let member =
        Member { id: id(3_000), life: RunId::NONE, wire: Wire::Json, tags: Tags::new(), updated: Epoch(1) };
    let epoch = Epoch(member.id.incarnation.0);
    let changes = vec![Change { epoch, event: Event::Joined(Arc::new(member)) }];
    let push = SessionMessage::Changes { previous: peer.view().epoch, epoch, changes };
    peer.step(Instant::START, Input::Session { seed: SeedSlot(0), message: Message::Session(push) });
    peer.verify();
    assert!(peer.neighbours().any(|neighbour| neighbour == id(3_000)));
    let effects = peer.step(Instant::START + HELLO_WAIT_MAX.get(), Input::Wake);
    let closed = effects.iter().filter(|effect| matches!(effect, Effect::Close(_))).count();
    assert_eq!(closed, 4_899, "the other handshakes time out together");
}

#[test]
fn oversized_via_name_is_dropped() {
    let mut peer = member_among(3);
    hello(&mut peer, 1);
    hello(&mut peer, 100);
    let content = Bytes::from_static(b"short");
    let rumor = Rumor {
        id: RumorId::of_content(&content),
        origin: id(1).address,
        incarnation: Incarnation::NONE,
        sequence: 0,
        via: Some("x".repeat(VIA_BYTES_MAX + 1)),
        content,
        proof: None,
    };
    for (connection, counter) in [(1, "gossip_unsound"), (100, "gossip_held_over_limit")] {
        let message = Message::Link(LinkMessage::Gossip(rumor.clone()));
        let connection = ConnectionId(connection);
        peer.step(Instant::START, Input::Frame { connection, wire: Wire::Native, message });
        assert_eq!(peer.counters().get(counter), Some(&1), "{counter}");
    }
    let say = SessionMessage::Relay(Relay::Request {
        number: 1,
        content: rumor.content,
        via: rumor.via.unwrap_or_default(),
    });
    let seed = SeedSlot(0);
    let effects = peer.step(Instant::START, Input::Session { seed, message: Message::Session(say) });
    assert!(effects.len() == 1 && format!("{effects:?}").contains("is_accepted: false"), "{effects:?}");
    assert_eq!(peer.counters().get("messages_unfit"), Some(&1));
}

#[test]
fn concurrent_juror_probes_are_limited() {
    let mut peer = member_among(PROBES_MAX.get() + 1);
    let mut probes = 0;
    for number in 1..=PROBES_MAX.get() + 1 {
        let request = LinkMessage::SuspectRequest {
            suspect: id(number),
            cause: Cause::Asked,
            requester: id(1).address,
            cluster: None,
        };
        let message = Message::Link(request);
        let connection = ConnectionId(1_000);
        let effects = peer.step(Instant::START, Input::Frame { connection, wire: Wire::Native, message });
        probes += effects.iter().filter(|e| matches!(e, Effect::Probe { .. })).count();
    }
    assert_eq!(probes, PROBES_MAX.get());
    assert_eq!(peer.counters().get("probes_over_limit"), Some(&1));
    assert_eq!(
        peer.counters().get("votes_undecided"),
        Some(&1),
        "the juror abstains, so that the reporter asks another"
    );
}
