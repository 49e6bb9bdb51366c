//! The frequent core operations that `benchmark instructions` counts.

use std::sync::Arc;

use bytes::Bytes;
use clap::ValueEnum;
use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::message::{
    BallotId, ClusterId, Joiner, LinkMessage, Registration, Roster, Rumor, RumorId, SeedId, SeedRecord,
    SessionMessage, Subject, Vote,
};
use coterie_common::{
    Address, Build, Epoch, Finding, Incarnation, Instant, Member, MemberId, Message, RunId, Tags, Version,
    Wire,
};
use coterie_peer::core::{Config, ConnectionId, Input, Peer, SeedSlot};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Registry};

/// The number of members in the measured peer's view, and in the view that is encoded and decoded.
const MEMBERS: u32 = 100;

/// The number of neighbours of the measured peer.
const NEIGHBOURS: u32 = 5;

/// An operation whose instructions are counted.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Operation {
    /// A peer answers a neighbour's ping.
    Ping,
    /// A peer receives a new message and forwards it to its neighbours.
    Gossip,
    /// The registry applies one join.
    Join,
    /// A view is encoded. Its members are encoded once and reused for all recipients.
    Encode,
    /// A view is decoded.
    Decode,
}

impl Operation {
    /// Runs the operation `times` times.
    pub(super) fn run(self, times: usize) {
        match self {
            Operation::Ping => {
                let mut peer = linked_peer();
                (0..times as u64).for_each(|nonce| deliver(&mut peer, Message::Ping { nonce }));
            }
            Operation::Gossip => {
                let mut peer = linked_peer();
                (1..=times as u64).for_each(|number| deliver(&mut peer, rumor(number)));
            }
            Operation::Join => join(times),
            Operation::Encode => {
                let view = view(RunId::NONE);
                (0..times).for_each(|_| drop(encode(&view, Wire::Native, id(0).address)));
            }
            Operation::Decode => {
                let frame = encode(&view(RunId::NONE), Wire::Native, id(0).address);
                (0..times).for_each(|_| drop(decode(&frame[4..])));
            }
        }
    }
}

fn id(number: u32) -> MemberId {
    let [_, high, middle, low] = number.to_be_bytes();
    let address = Address::new([10, high, middle, low].into(), 7_000);
    MemberId { address, incarnation: Incarnation(u64::from(number) + 1) }
}

/// Builds the message that admits member 0 with `run_id`.
fn view(run_id: RunId) -> Message {
    let member = |number| Member {
        id: id(number),
        life: if number == 0 { run_id } else { RunId(u64::from(number)) },
        wire: Wire::Native,
        tags: Tags::new(),
        updated: Epoch(id(number).incarnation.0),
    };
    let members = (0..MEMBERS).map(|number| (Arc::new(member(number)), 0)).collect();
    let roster = Roster { epoch: Epoch(u64::from(MEMBERS)), members };
    let admitted = Registration::Admitted { incarnation: id(0).incarnation, roster: roster.into() };
    Message::Session(SessionMessage::Registered(admitted))
}

/// Builds the core of member 0, admitted and linked to its neighbours.
fn linked_peer() -> Peer {
    let config =
        Config { seeds: vec!["seed".to_owned()], max_neighbours: NEIGHBOURS as usize, ..Config::default() };
    let mut peer = Peer::new(id(0).address, config, [7; 32]);
    let seed = SeedSlot(0);
    let handshake = Message::Session(SessionMessage::Cluster(Some(ClusterId([1; 16]))));
    let admitted = view(peer.run_id());
    let inputs = [
        Input::Start,
        Input::SessionUp { seed },
        Input::Session { seed, message: handshake },
        Input::Session { seed, message: Message::Session(SessionMessage::ClusterVersion(Version::LATEST)) },
        Input::Session { seed, message: admitted },
    ];
    inputs.into_iter().for_each(|input| drop(peer.step(Instant::START, input)));
    for number in 1..=NEIGHBOURS {
        let MemberId { address, incarnation } = id(number);
        let run_id = RunId(u64::from(number));
        let cluster = Some(ClusterId([1; 16]));
        let hello = LinkMessage::Hello { address, run_id, incarnation, is_repair: false, cluster };
        let connection = ConnectionId(u64::from(number));
        for message in [Message::Versions(Build::own(Version::LATEST)), Message::Link(hello)] {
            peer.step(Instant::START, Input::Frame { connection, wire: Wire::Native, message });
        }
    }
    assert_eq!(peer.neighbours().len(), NEIGHBOURS as usize, "the peer did not accept every link");
    peer
}

/// Delivers `message` from the first neighbour. The peer must answer or forward it.
fn deliver(peer: &mut Peer, message: Message) {
    let input = Input::Frame { connection: ConnectionId(1), wire: Wire::Native, message };
    let effects = peer.step(Instant::START, input);
    assert!(!effects.is_empty(), "the message had no effect");
}

fn rumor(sequence: u64) -> Message {
    let MemberId { address: origin, incarnation } = id(1);
    let content = Bytes::from_static(b"example gossip payload");
    let id = RumorId::of(origin, incarnation, sequence, &content);
    let rumor = Rumor { id, origin, incarnation, sequence, via: None, content, proof: None };
    Message::Link(LinkMessage::Gossip(rumor))
}

/// Applies `times` joins to the registry of a cluster with one seed.
fn join(times: usize) {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
    let seed_record = SeedRecord { address: "10.0.0.1:5011".to_owned(), directory_id: Some(77), key: None };
    let bootstrap = Body::Bootstrap { cluster: ClusterId([3; 16]), seeds: [(SeedId(0), seed_record)].into() };
    registry.apply(1, &Entry { version: Version::LATEST, ..Entry::new(bootstrap) });
    for number in 1..=times {
        let ballot = BallotId { term: 1, number: number as u64 };
        let replaces = Incarnation::NONE;
        let joiner = Joiner::new(id(number as u32).address, RunId(number as u64));
        let subject = Subject::admission(&joiner, replaces);
        let votes = vec![Vote::new(SeedId(0), ballot, subject, Finding::Alive)];
        let entry = Entry::new(Body::Join { ballot, joiner, replaces, votes });
        registry.apply(number as u64 + 1, &entry);
    }
    assert_eq!(registry.members().len(), times, "the registry did not apply every join");
}
