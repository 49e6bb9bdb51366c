//! Fuzzes the peer's core with arbitrary input. It must not panic, busy-loop or exceed its limits. Its catalog must list
//! only members of its view.
//!
//! The peer starts as a member. If the first byte is `RESUMING`, it starts with a saved view and an offered admission.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::{LINKS_MAX, SUSPICIONS_MAX};
use coterie_common::wire::codec::{decode, from_bytes};
use coterie_common::wire::message::{
    ClusterId, ContentDigest, Registration, Roster, SessionMessage, TransferMessage,
};
use coterie_common::{
    Address, Build, Catalog, CatalogUpdate, Epoch, Finding, HostEvidence, Incarnation, Instant, Member,
    MemberId, Message, RunId, Tags, Version, View, Wire,
};
use coterie_peer::core::{
    CampaignId, Config, ConnectionId, DialFailure, Effect, Input, Peer, SavedView, SeedSlot,
};

use crate::stream::Stream;
use crate::{eighth_version, elections, scopes, services, shard_groups, versions};

/// The number of consecutive wake-ups at one instant that counts as a busy loop.
const WAKES_MAX: usize = 100;

/// The first byte of an input whose peer has a saved view.
const RESUMING: u8 = 0xff;

const CLUSTER: ClusterId = ClusterId([1; 16]);

fn address(number: u64) -> Address {
    Address::new([10, 0, 0, number as u8].into(), 7_000)
}

fn id(number: u64) -> MemberId {
    MemberId { address: address(number), incarnation: Incarnation(number + 1) }
}

/// Returns peer number 0 with its sessions open, and the view of its cluster of seven members.
fn joiner() -> (Peer, Roster) {
    let seeds = vec!["10.1.0.1:1".to_owned(), "10.1.0.2:1".to_owned(), "10.1.0.3:1".to_owned()];
    let mut peer = Peer::new(address(0), Config { seeds, ..Config::default() }, [7; 32]);
    let opened = peer.step(Instant::START, Input::Start);
    for effect in opened {
        if let Effect::OpenSession { seed, .. } = effect {
            peer.step(Instant::START, Input::SessionUp { seed });
            for message in
                [SessionMessage::Cluster(Some(CLUSTER)), SessionMessage::ClusterVersion(Version::LATEST)]
            {
                peer.step(Instant::START, Input::Session { seed, message: Message::Session(message) });
            }
        }
    }
    let member = |number: u64| Member {
        id: id(number),
        life: if number == 0 { peer.run_id() } else { RunId(number) },
        wire: if number == 6 { Wire::Json } else { Wire::Native },
        tags: Tags::new(),
        updated: Epoch(id(number).incarnation.0),
    };
    let roster =
        Roster { epoch: Epoch(7), members: (0..7).map(|number| (Arc::new(member(number)), 0)).collect() };
    (peer, roster)
}

/// Admits `peer`, or gives it `roster` as its saved view and offers the admission.
fn admit(peer: &mut Peer, roster: Roster, is_resuming: bool) {
    let answer = if is_resuming {
        peer.resume_from(SavedView::new(CLUSTER, &roster, &CatalogUpdate::default()));
        SessionMessage::Transfer(TransferMessage::Offer)
    } else {
        SessionMessage::Registered(Registration::Admitted {
            incarnation: id(0).incarnation,
            roster: roster.into(),
        })
    };
    for seed in (0..3).map(SeedSlot) {
        peer.step(Instant::START, Input::Session { seed, message: Message::Session(answer.clone()) });
    }
}

/// Decodes an arbitrary message, which need not be one that a node would send. Bytes that do not decode
/// choose a message about versions.
fn message(stream: &mut Stream<'_>) -> Option<Message> {
    let bytes = stream.slice();
    from_bytes::<Message>(bytes).ok().or_else(|| match decode(bytes) {
        Ok(decoded) => decoded.message,
        Err(_) => Some(versions::message(&mut Stream::new(bytes))),
    })
}

/// Allocates connection IDs as a shell does: no ID is reused, and each dial gets a new one.
#[derive(Default)]
struct Connections {
    last: u64,
}

impl Connections {
    fn allocate(&mut self) -> ConnectionId {
        self.last += 1;
        ConnectionId(self.last)
    }

    /// Returns a recent connection or a new one.
    fn any(&mut self, stream: &mut Stream<'_>) -> ConnectionId {
        match stream.below(12) {
            0 => self.allocate(),
            _ if self.last == 0 => self.allocate(),
            back => ConnectionId(self.last.saturating_sub(back - 1).max(1)),
        }
    }
}

/// Generates one input, or a few that belong together. `campaigns` counts the campaigns and candidacies so far,
/// because a shell reuses no ID.
fn inputs(
    stream: &mut Stream<'_>,
    view: &View,
    connections: &mut Connections,
    campaigns: &mut u64,
) -> Option<Vec<Input>> {
    let connection = connections.any(stream);
    let seed = SeedSlot(stream.below(3) as usize);
    let other = id(stream.below(8));
    // The twelve oldest kinds keep most of their byte values, so that the corpus keeps its meaning.
    let kind = match stream.byte() {
        byte @ ..192 => byte % 12,
        192..198 => 17,
        198..202 => 18,
        202..216 => {
            let input = |message| Input::Session { seed, message: Message::Session(message) };
            return Some(services::messages(stream, view, other).into_iter().map(input).collect());
        }
        228..232 => 19,
        232..236 => 20,
        236.. => return Some(shard_groups::inputs(stream, seed, campaigns)),
        byte => 12 + byte % 5,
    };
    let input = match kind {
        0 => Input::Wake,
        1 => Input::Dialled { address: other.address, connection: connections.allocate() },
        2 => Input::DialFailed { address: other.address, failure: DialFailure::Refused },
        3 => Input::DialFailed { address: other.address, failure: DialFailure::Other },
        4 => {
            // A native `HELLO` counts only after a statement of versions.
            let messages = [Message::Versions(Build::own(Version::LATEST)), message(stream)?];
            return Some(
                messages.map(|message| Input::Frame { connection, wire: Wire::Native, message }).into(),
            );
        }
        5 => Input::Frame { connection, wire: Wire::Json, message: message(stream)? },
        6 => Input::ConnectionEnded { connection },
        7 => Input::Session { seed, message: message(stream)? },
        8 => Input::SessionDown { seed, reason: "is gone".to_owned() },
        9 => {
            let findings = [Finding::Alive, Finding::Refused, Finding::Silent, Finding::CannotProbe];
            let finding = findings[stream.below(4) as usize];
            Input::Probed { target: other, finding, host: HostEvidence::Unknown, connect_time: None }
        }
        10 => Input::Broadcast(Bytes::copy_from_slice(stream.slice())),
        11 => Input::Console(String::from_utf8_lossy(stream.slice()).into_owned()),
        12 => {
            *campaigns += 1;
            Input::Campaign(CampaignId(*campaigns), elections::name(stream))
        }
        13 => Input::Resign(CampaignId(campaigns.saturating_sub(stream.below(4)))),
        14 => {
            let stated = Message::Session(SessionMessage::ClusterVersion(Version::LATEST));
            let messages = [Message::Versions(Build::own(Version::LATEST)), stated];
            return Some(messages.map(|message| Input::Session { seed, message }).into());
        }
        // The shell passes only valid advertisements.
        17 if stream.below(4) == 0 => Input::PauseCampaigns,
        17 if stream.below(3) == 0 => Input::SetInstances(
            Some(services::instances(stream))
                .filter(|it| coterie_common::check_instances(it).is_ok())?
                .into_iter()
                .map(Into::into)
                .collect(),
            Default::default(),
        ),
        17 => Input::SetServices(
            Some(services::advertisement(stream)).filter(|it| it.check().is_ok())?,
            Default::default(),
        ),
        18 => Input::Session { seed, message: Message::Session(scopes::message(stream)) },
        19 => {
            let digest = ContentDigest::of(view, &Catalog::default());
            let resumed = SessionMessage::Transfer(TransferMessage::Resumed(id(0).incarnation, digest));
            Input::Session { seed, message: Message::Session(resumed) }
        }
        20 => Input::ExitProved(eighth_version::report(stream, other)),
        _ => Input::Session { seed, message: Message::Session(elections::message(stream)) },
    };
    Some(vec![input])
}

pub(crate) fn target(bytes: &[u8]) {
    peer_after(bytes);
}

/// Runs the `peer` target, and returns the resulting peer.
pub fn peer_after(bytes: &[u8]) -> Peer {
    let resuming = bytes.strip_prefix(&[RESUMING]);
    let mut stream = Stream::new(resuming.unwrap_or(bytes));
    let (mut peer, roster) = joiner();
    let saved = roster.view();
    admit(&mut peer, roster, resuming.is_some());
    let mut connections = Connections::default();
    let mut campaigns = 0;
    let mut now = Instant::START + Duration::from_secs(1);
    while !stream.is_empty() {
        now = now + Duration::from_millis(u64::from(stream.byte()) * 8);
        let view = if peer.view().is_empty() { &saved } else { peer.view() };
        for input in inputs(&mut stream, view, &mut connections, &mut campaigns).unwrap_or_default() {
            let effects = peer.step(now, input);
            peer.verify();
            for member in peer.catalog().iter().flat_map(|catalog| services::check_catalog(catalog)) {
                assert!(peer.view().get(member).is_some(), "{member} is in the catalog but not in the view");
            }
            if effects.iter().any(|effect| matches!(effect, Effect::Exit(_))) {
                return peer;
            }
        }
        let mut wakes = 0;
        while peer.next_deadline() <= now {
            peer.step(now, Input::Wake);
            wakes += 1;
            assert!(wakes < WAKES_MAX, "the deadline does not advance");
        }
        assert!(peer.neighbours().len() <= LINKS_MAX && peer.suspicions().len() <= SUSPICIONS_MAX.get());
    }
    peer
}
