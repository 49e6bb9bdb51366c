//! Decodes a seed's messages for a light member.
//!
//! The start of 10,000 members delivers hundreds of millions of tags and service names, and allocating them would take
//! most of a run. The types here have the encoding of the views and the pushes, but borrow their text. A seed sends the
//! same push to many members, so the members of one thread expand and decode it once.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::error::Error;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use coterie_common::wire::codec::{self, VERSION, from_borrowed_bytes};
use coterie_common::wire::compression::expand;
use coterie_common::{Certainty, Epoch, Incarnation, MemberId, Message, RunId, Service, Wire};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

// The indexes of the variants that are decoded here.
const SESSION: u8 = 4;
const REGISTERED: u8 = 1;
const ADMITTED: u8 = 0;
const CHANGES: u8 = 6;
const CATALOG: u8 = 52;
const COMPACT_CHANGES: u8 = 68;

/// What a message means for one member.
#[derive(Debug, PartialEq)]
pub(crate) enum Received {
    Admitted(Incarnation, Epoch),
    /// The sequence number of the member's own services, if the catalog has them.
    Catalog(Option<u64>),
    Changes {
        previous: Epoch,
        epoch: Epoch,
        /// Whether the changes include the leave or the death of the member.
        has_left: bool,
    },
    Other(Option<Box<Message>>),
}

/// The parts of a push that can concern a member.
enum Push {
    Catalog { sequences: Vec<(MemberId, u64)> },
    Changes { previous: Epoch, epoch: Epoch, removed: Vec<MemberId> },
}

impl Push {
    fn received_by(&self, own: MemberId) -> Received {
        match *self {
            Push::Catalog { ref sequences } => {
                Received::Catalog(sequences.iter().find(|(member, _)| *member == own).map(|it| it.1))
            }
            Push::Changes { previous, epoch, ref removed } => {
                Received::Changes { previous, epoch, has_left: removed.contains(&own) }
            }
        }
    }
}

/// The number of pushes that a thread keeps. It covers a catalog and the changes for each turn of three seeds' round.
const RECENT_PUSHES_MAX: usize = 192;

thread_local! {
    /// The payloads of the last pushes with their content, newest first.
    static RECENT_PUSHES: RefCell<VecDeque<(Bytes, Push)>> = RefCell::default();
}

/// Decodes the payload of a message to the member `own`. The payload may be compressed.
pub(super) fn decode(payload: Bytes, own: MemberId) -> Result<Received, Box<dyn Error>> {
    let known = RECENT_PUSHES.with_borrow(|recent| {
        recent.iter().find(|(known, _)| *known == payload).map(|(_, push)| push.received_by(own))
    });
    if let Some(received) = known {
        return Ok(received);
    }
    let removal = |(_, event): &Change<'_>| match event {
        Event::Left(id) | Event::Died(id, _) => Some(*id),
        Event::Joined(_) | Event::Replaced(..) | Event::Updated(_) => None,
    };
    let push = match &expand(payload.clone())?[..] {
        [VERSION, SESSION, REGISTERED, ADMITTED, body @ ..] => {
            let (incarnation, roster): (_, &[u8]) = from_borrowed_bytes(body)?;
            let (epoch, _): (_, Discarded<(Member<'_>, u32)>) = from_borrowed_bytes(roster)?;
            return Ok(Received::Admitted(incarnation, epoch));
        }
        [VERSION, SESSION, CATALOG, body @ ..] => {
            let (_, updates): (Epoch, Vec<ServiceUpdate<'_>>) = from_borrowed_bytes(body)?;
            Push::Catalog {
                sequences: updates.iter().map(|(member, sequence, ..)| (*member, *sequence)).collect(),
            }
        }
        [VERSION, SESSION, CHANGES, body @ ..] => {
            let (previous, epoch, changes): (_, _, Vec<Change<'_>>) = from_borrowed_bytes(body)?;
            Push::Changes { previous, epoch, removed: changes.iter().filter_map(removal).collect() }
        }
        [VERSION, SESSION, COMPACT_CHANGES, body @ ..] => {
            let (previous, epoch, changes): (_, _, Vec<CompactChange<'_>>) = from_borrowed_bytes(body)?;
            let removed = changes.iter().filter_map(|change| match change {
                CompactChange::Full(change) => removal(change),
                CompactChange::SameTags(..) => None,
            });
            Push::Changes { previous, epoch, removed: removed.collect() }
        }
        other => return Ok(Received::Other(codec::decode(other)?.message.map(Box::new))),
    };
    let received = push.received_by(own);
    RECENT_PUSHES.with_borrow_mut(|recent| {
        recent.truncate(RECENT_PUSHES_MAX - 1);
        recent.push_front((payload, push));
    });
    Ok(received)
}

type Member<'a> = (MemberId, RunId, Wire, Discarded<(&'a str, &'a str)>, Epoch);
type ServiceUpdate<'a> = (MemberId, u64, Discarded<(&'a str, Service)>, bool);
type Change<'a> = (Epoch, Event<'a>);

#[derive(Deserialize, PartialEq)]
enum Event<'a> {
    Joined(#[serde(borrow)] Member<'a>),
    Replaced(MemberId, #[serde(borrow)] Member<'a>),
    Left(MemberId),
    Died(MemberId, Certainty),
    Updated(#[serde(borrow)] Member<'a>),
}

#[derive(Deserialize, PartialEq)]
enum CompactChange<'a> {
    Full(#[serde(borrow)] Change<'a>),
    SameTags(Epoch, MemberId),
}

/// A list or a map whose items are decoded and dropped.
#[derive(PartialEq)]
struct Discarded<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Discarded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Discarded(PhantomData))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Discarded<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<T>()?.is_some() {}
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coterie_common::wire::compression::Compressor;
    use coterie_common::wire::message::{CompactChange, Registration, Roster, SessionMessage};
    use coterie_common::{Advertisement, CatalogUpdate, Change, Event, Member, ServiceUpdate};

    use super::*;

    #[test]
    fn borrowed_types_match_the_protocol() {
        let id = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(3) };
        let (previous, epoch) = (Epoch(4), Epoch(900));
        let tags = [("role".to_owned(), "web".to_owned()), ("build".to_owned(), "1".repeat(200))].into();
        let member = Arc::new(Member { id, life: RunId(7), wire: Wire::Native, tags, updated: epoch });
        let events = [
            Event::Joined(member.clone()),
            Event::Replaced { old: id, new: member.clone() },
            Event::Updated(member.clone()),
            Event::Died(id, Certainty::Forgotten),
            Event::Left(id),
        ];
        let changes = events.map(|event| Change { epoch, event }).to_vec();
        let compact =
            vec![CompactChange::SameTags { epoch, member: id }, CompactChange::Full(changes[0].clone())];
        let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
        let advertisement = Advertisement { services, is_draining: false };
        let updates = vec![Arc::new(ServiceUpdate::new(id, 8, advertisement))];
        let roster = Roster { epoch, members: vec![(member, 2)] }.into();
        for (message, expected) in [
            (
                SessionMessage::Registered(Registration::Admitted { incarnation: id.incarnation, roster }),
                Received::Admitted(id.incarnation, epoch),
            ),
            (
                SessionMessage::Catalog(Arc::new(CatalogUpdate::new(epoch, updates))),
                Received::Catalog(Some(8)),
            ),
            (
                SessionMessage::Changes { previous, epoch, changes },
                Received::Changes { previous, epoch, has_left: true },
            ),
            (
                SessionMessage::CompactChanges { previous, epoch, changes: compact },
                Received::Changes { previous, epoch, has_left: false },
            ),
        ] {
            let frame = codec::encode(&Message::Session(message), Wire::Native, id.address);
            assert_eq!(decode(frame.slice(4..), id).unwrap(), expected);
            assert!(decode(frame.slice(4..frame.len() - 1), id).is_err(), "{expected:?}");
        }
    }

    #[test]
    fn shared_push_has_its_own_meaning_for_each_member() {
        let id =
            |number| MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(number) };
        let (previous, epoch) = (Epoch(4), Epoch(900));
        let changes = (1..=200).map(|number| Change { epoch, event: Event::Left(id(number)) }).collect();
        let message = Message::Session(SessionMessage::Changes { previous, epoch, changes });
        let plain = codec::encode(&message, Wire::Native, id(1).address);
        let frame = Compressor::default().compress(plain.clone());
        assert!(frame.len() < plain.len());
        for (number, has_left) in [(1, true), (201, false), (200, true)] {
            assert_eq!(
                decode(frame.slice(4..), id(number)).unwrap(),
                Received::Changes { previous, epoch, has_left }
            );
        }
        assert_eq!(RECENT_PUSHES.with_borrow(VecDeque::len), 1);
    }
}
