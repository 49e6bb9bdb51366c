//! The history of events, within a limit in bytes. `derive` turns each entry into events, and `query` selects them.
//!
//! Each *class* of events has its own limit, so a flapping instance cannot push out an operator's action. Within a class,
//! each service, election or group has a *stream* with a quarter of that limit, so it cannot push out the others either.
//! The limits are rules of the registry: changing one needs a new cluster version.

mod derive;
mod feed;
mod lapses;
mod outages;
mod query;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::OccupiedEntry;

use coterie_common::history::{
    Actor, ClusterEvent, EventCause, EventKind, HistoryEvent, InstanceChange, InstanceEvent, MemberEvent,
    Moment,
};
use coterie_common::wire::codec::append_bytes;
use serde::{Deserialize, Serialize};

/// What an event takes beside its encoding, and a stream beside its name and its events, in bytes.
const EVENT_BYTES: usize = 24;
const STREAM_BYTES: usize = 192;

/// The name of the stream that has the backups.
const BACKUPS: &str = "backups and requests";

/// The name of the stream of the seeds' outages.
const OUTAGES: &str = "the seeds' outages and leaders";

/// A part of the history with its own limit. The events of one entry are shown in this order, so causes come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Cluster,
    Members,
    /// The maintenance modes of members and of single instances.
    Drains,
    Instances,
    Elections,
    Shards,
}

impl Class {
    const ALL: [Class; 6] =
        [Class::Cluster, Class::Members, Class::Drains, Class::Instances, Class::Elections, Class::Shards];

    fn bytes_max(self) -> usize {
        match self {
            Class::Cluster => 128 << 10,
            Class::Drains | Class::Elections => 256 << 10,
            Class::Members | Class::Shards => 512 << 10,
            Class::Instances => 1 << 20,
        }
    }

    fn stream_bytes_max(self, name: &str) -> usize {
        if matches!(self, Class::Cluster | Class::Members) && name.is_empty() {
            self.bytes_max()
        } else {
            self.bytes_max() / 4
        }
    }
}

/// Returns the class of `event` and the name of its stream.
fn place_of(event: &HistoryEvent) -> (Class, &str) {
    match &event.kind {
        // A single seed can add these, so they must not push out the decisions.
        EventKind::Cluster(ClusterEvent::BackedUp | ClusterEvent::UpgradeRequested(_)) => {
            (Class::Cluster, BACKUPS)
        }
        EventKind::Cluster(
            ClusterEvent::SeedLeader(..)
            | ClusterEvent::Outage(_)
            | ClusterEvent::LeasesStopped(_)
            | ClusterEvent::LeasesResumed,
        ) => (Class::Cluster, OUTAGES),
        EventKind::Cluster(_) => (Class::Cluster, ""),
        EventKind::Member(_, MemberEvent::Retagged) => (Class::Members, "tag changes"),
        EventKind::Member(_, MemberEvent::Drained | MemberEvent::Undrained) => (Class::Drains, ""),
        EventKind::Member(..) => (Class::Members, ""),
        EventKind::Instance(InstanceEvent { change: InstanceChange::Drain, service, .. })
            if matches!(event.cause, EventCause::Update(..)) =>
        {
            (Class::Drains, service)
        }
        EventKind::Instance(instance) => (Class::Instances, &instance.service),
        EventKind::Leader { election, .. } => (Class::Elections, election),
        EventKind::Shards { group, .. } => (Class::Shards, group),
    }
}

/// The replicated history. It is empty below cluster version 6.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    starts: Option<Moment>,
    /// The origin of the next entry, if the last one has named it.
    next_actor: Option<Box<Actor>>,
    /// One for each class, in their order.
    logs: [Log; 6],
}

/// The events of one class.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Log {
    /// No stream is empty.
    streams: BTreeMap<String, Stream>,
    /// The size of the streams with their names.
    bytes: usize,
    /// The newest event that the limit of the class has dropped.
    dropped: Option<Moment>,
}

/// The events of one subject, oldest first. They stay encoded, which takes a quarter of the memory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Stream {
    /// The moment of each event, and the length of its encoding.
    index: Vec<(Moment, usize)>,
    encoded: Vec<u8>,
    /// The newest event that the limit of the stream has dropped.
    dropped: Option<Moment>,
}

impl Stream {
    fn bytes(&self) -> usize {
        self.encoded.len() + EVENT_BYTES * self.index.len()
    }

    /// Returns the moment and the encoding of each event.
    fn events(&self) -> impl Iterator<Item = (Moment, &[u8])> {
        self.index.iter().scan(self.encoded.as_slice(), |rest, (moment, length)| {
            let (event, later) = rest.split_at_checked(*length)?;
            *rest = later;
            Some((*moment, event))
        })
    }

    fn drop_oldest(&mut self, count: usize) {
        let length: usize = self.index.drain(..count).map(|(_, length)| length).sum();
        self.encoded.drain(..length);
        self.index.shrink_to_fit();
        self.encoded.shrink_to_fit();
    }

    /// Drops the oldest events until an eighth of `bytes_max` is free, so that this runs rarely. The newest one stays.
    fn trim(&mut self, bytes_max: usize) {
        let (mut bytes, mut count) = (self.bytes(), 0);
        while bytes > bytes_max - bytes_max / 8 && count + 1 < self.index.len() {
            let (moment, length) = self.index[count];
            (self.dropped, bytes, count) = (Some(moment), bytes - length - EVENT_BYTES, count + 1);
        }
        self.drop_oldest(count);
    }
}

impl Log {
    fn push(&mut self, class: Class, name: &str, moment: Moment, event: &HistoryEvent) {
        // Every join and removal goes to the unnamed stream. It sorts first, so it needs no search.
        let existing = if name.is_empty() {
            self.streams.first_entry().filter(|it| it.key().is_empty()).map(OccupiedEntry::into_mut)
        } else {
            self.streams.get_mut(name)
        };
        let stream = match existing {
            Some(stream) => stream,
            None => {
                self.bytes += STREAM_BYTES + name.len();
                self.streams.entry(name.to_owned()).or_default()
            }
        };
        let (before, start) = (stream.bytes(), stream.encoded.len());
        append_bytes(event, &mut stream.encoded);
        stream.index.push((moment, stream.encoded.len() - start));
        if stream.bytes() > class.stream_bytes_max(name) {
            stream.trim(class.stream_bytes_max(name));
        }
        self.bytes = self.bytes + stream.bytes() - before;
        while self.bytes > class.bytes_max() {
            self.drop_oldest_eighth();
        }
    }

    fn drop_oldest_eighth(&mut self) {
        let mut moments: Vec<Moment> =
            self.streams.values().flat_map(|it| &it.index).map(|it| it.0).collect();
        let position = moments.len() / 8;
        let last = *moments.select_nth_unstable(position).1;
        self.streams.retain(|_, stream| {
            stream.drop_oldest(stream.index.partition_point(|(moment, _)| *moment <= last));
            !stream.index.is_empty()
        });
        (self.dropped, self.bytes) = (Some(last), self.count_bytes());
    }

    fn count_bytes(&self) -> usize {
        self.streams.iter().map(|(name, stream)| STREAM_BYTES + name.len() + stream.bytes()).sum()
    }
}

impl History {
    /// The name of the snapshot's section.
    pub(super) const SECTION: &str = "history";

    fn push(&mut self, moment: Moment, event: &HistoryEvent) {
        let (class, name) = place_of(event);
        self.logs[class as usize].push(class, name, moment, event);
    }

    /// Checks what later events rely on. A query skips an event that it cannot decode.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_sound = |stream: &Stream| {
            let length = stream.index.iter().fold(0_usize, |sum, (_, length)| sum.saturating_add(*length));
            !stream.index.is_empty()
                && stream.index.is_sorted_by_key(|it| it.0)
                && length == stream.encoded.len()
        };
        let is_valid = |(class, log): (&Class, &Log)| {
            log.streams.values().all(is_sound)
                && log.bytes == log.count_bytes()
                && log.bytes <= class.bytes_max()
        };
        if Class::ALL.iter().zip(&self.logs).all(is_valid) {
            Ok(())
        } else {
            Err("the history is inconsistent".to_owned())
        }
    }
}
