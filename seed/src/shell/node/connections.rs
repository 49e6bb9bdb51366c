//! The connections of a seed, and what each is for.

use std::collections::BTreeMap;
use std::net::IpAddr;

use coterie_common::limits::INBOX_FRAMES_MAX;
use coterie_common::message::{Pass, SeedId};
use coterie_common::net::connection::{Handover, Inbox};
use coterie_common::net::visitors::{Admission, Visitors, host_of};
use coterie_common::net::{ConnectionEvent, Outbox, connection};
use coterie_common::net::{Guard, Stream};
use coterie_common::{PublicKey, Wire};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Queue;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionKind {
    /// Accepted, and nothing said yet.
    New,
    /// A session, or a question.
    Session(Wire),
    /// Dialled by this seed.
    MeshOut(SeedId),
    /// Dialled by another seed.
    MeshIn(SeedId),
}

impl ConnectionKind {
    /// Whether it leads to another seed.
    pub(super) fn is_mesh(self) -> bool {
        match self {
            ConnectionKind::MeshOut(_) | ConnectionKind::MeshIn(_) => true,
            ConnectionKind::New | ConnectionKind::Session(_) => false,
        }
    }

    /// Whether it leads to that seed.
    pub(super) fn leads_to(self, seed: SeedId) -> bool {
        self == ConnectionKind::MeshIn(seed) || self == ConnectionKind::MeshOut(seed)
    }
}

/// A seed at the other end of a connection: its data directory, and the process that runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Speaker {
    pub(super) directory_id: u64,
    pub(super) process: u64,
}

/// A connection that is open.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) outbox: Outbox,
    pub(super) kind: ConnectionKind,
    /// The key that the other end has proven.
    pub(super) key: Option<PublicKey>,
    /// Why it may ask, as it says.
    pub(super) pass: Pass,
    /// Whether it was told something for that.
    pub(super) was_told: bool,
}

/// All of them.
pub(super) struct Connections {
    open: BTreeMap<u64, OpenConnection>,
    /// Who is at the other end of those that lead to a seed that was welcomed.
    speakers: BTreeMap<u64, Speaker>,
    /// Connections for logs alone: the number and the answering task of each, by the mesh connection that it
    /// depends on.
    logs: BTreeMap<u64, (u64, JoinSet<()>)>,
    /// The number of the last one. Each is given once.
    last: u64,
    /// What came on them, but for what other seeds say.
    pub(super) inbox: Queue<(u64, ConnectionEvent)>,
    /// What other seeds say, the log above all. It is handled first.
    pub(super) of_seeds: Queue<(u64, ConnectionEvent)>,
    /// Those that the logs of other seeds want for themselves.
    pub(super) for_logs: Queue<Handover>,
    /// Whom they are with, and who goes when there are too many.
    visitors: Visitors,
    /// Who may be at their other ends.
    guard: Guard,
    /// Accepts connections, for as long as this lives.
    _accepting: JoinSet<()>,
}

impl Connections {
    /// None yet; `accepting` hands over those that others open.
    pub(super) fn new(accepting: JoinSet<()>, guard: Guard) -> Self {
        Connections {
            open: BTreeMap::new(),
            speakers: BTreeMap::new(),
            logs: BTreeMap::new(),
            last: 0,
            inbox: mpsc::channel(INBOX_FRAMES_MAX),
            of_seeds: mpsc::channel(INBOX_FRAMES_MAX),
            for_logs: mpsc::channel(16),
            visitors: Visitors::default(),
            guard,
            _accepting: accepting,
        }
    }

    /// How many are open.
    pub(super) fn len(&self) -> usize {
        self.open.len() + self.logs.len()
    }

    /// Somebody has connected, and may stay or not. No seed has to go for it.
    pub(super) fn admit(&mut self, stream: Stream, host: IpAddr) -> Admission {
        let mut admission = self.visitors.comes(self.last + 1, host);
        if admission.is_let_in {
            self.open(stream, ConnectionKind::New);
        }
        admission.leaves = admission.leaves.filter(|id| self.get(*id).is_some_and(|it| !it.kind.is_mesh()));
        admission
    }

    /// This seed has connected with another one; returns the number of that connection.
    pub(super) fn keep(&mut self, stream: Stream, to: SeedId) -> u64 {
        self.visitors.invited(self.last + 1, host_of(&stream));
        self.open(stream, ConnectionKind::MeshOut(to))
    }

    fn open(&mut self, stream: Stream, kind: ConnectionKind) -> u64 {
        self.last += 1;
        let usual = self.inbox.0.clone();
        let of_seeds = self.of_seeds.0.clone();
        let inbox = Inbox::with_seeds_apart(usual, of_seeds, self.for_logs.0.clone());
        let key = stream.remote();
        let pass = Pass::default();
        let outbox = connection::spawn(self.last, &self.guard, stream, inbox);
        self.open.insert(self.last, OpenConnection { outbox, kind, key, pass, was_told: false });
        self.last
    }

    /// The one of that number, while it is open.
    pub(super) fn get(&self, id: u64) -> Option<&OpenConnection> {
        self.open.get(&id)
    }

    /// From now on it is for that.
    pub(super) fn set_kind(&mut self, id: u64, kind: ConnectionKind) {
        if let Some(connection) = self.open.get_mut(&id) {
            connection.kind = kind;
            self.visitors.speaks(id);
        }
    }

    /// That process is at the other end.
    pub(super) fn set_speaker(&mut self, id: u64, speaker: Speaker) {
        if self.open.contains_key(&id) {
            self.speakers.insert(id, speaker);
        }
    }

    /// The same, to be changed.
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut OpenConnection> {
        self.open.get_mut(&id)
    }

    /// The numbers of those on which somebody was told something for what it has shown.
    pub(super) fn that_were_told(&self) -> Vec<u64> {
        self.open.iter().filter(|(_, connection)| connection.was_told).map(|(id, _)| *id).collect()
    }

    /// The process at the other end, where that is a seed.
    pub(super) fn process_at(&self, id: u64) -> Option<u64> {
        Some(self.speakers.get(&id)?.process)
    }

    /// Those at whose other end another process has the same directory, and that process.
    pub(super) fn of_other_processes(&self, of: Speaker) -> Vec<(u64, u64)> {
        let is_other =
            |speaker: &Speaker| speaker.directory_id == of.directory_id && speaker.process != of.process;
        let others = self.speakers.iter().filter(|(_, speaker)| is_other(speaker));
        others.map(|(id, speaker)| (*id, speaker.process)).collect()
    }

    /// Whether a connection to that seed is open that this one has dialled.
    pub(super) fn has_dialled(&self, seed: SeedId) -> bool {
        self.open.values().any(|connection| connection.kind == ConnectionKind::MeshOut(seed))
    }

    /// Whether any connection with that seed is open, whoever has dialled.
    pub(super) fn has_any(&self, seed: SeedId) -> bool {
        let is_its = |kind| kind == ConnectionKind::MeshOut(seed) || kind == ConnectionKind::MeshIn(seed);
        self.open.values().any(|connection| is_its(connection.kind))
    }

    /// The number of the directory at the other end, where that is a seed.
    pub(super) fn directory_at(&self, id: u64) -> Option<u64> {
        Some(self.speakers.get(&id)?.directory_id)
    }

    /// Whether that process is at the other end of any.
    pub(super) fn has_process(&self, process: u64) -> bool {
        self.speakers.values().any(|speaker| speaker.process == process)
    }

    /// The newest connection on which that seed has said so of itself.
    pub(super) fn dialled_by(&self, seed: SeedId, speaker: Speaker) -> Option<u64> {
        let is_its = |id: &u64| self.get(*id).is_some_and(|it| it.kind == ConnectionKind::MeshIn(seed));
        self.speakers.iter().rev().find(|(id, it)| **it == speaker && is_its(id)).map(|(id, _)| *id)
    }

    /// Whatever answers that seed's log does so while this connection is open.
    pub(super) fn stand_for_log(&mut self, id: u64, answering: JoinSet<()>) {
        self.end_log(id);
        self.last += 1;
        self.visitors.accompanies(self.last, id);
        self.logs.insert(id, (self.last, answering));
    }

    fn end_log(&mut self, id: u64) {
        if let Some((number, _)) = self.logs.remove(&id) {
            self.visitors.leaves(number);
        }
    }

    /// It has ended, or is to end.
    pub(super) fn remove(&mut self, id: u64) -> Option<OpenConnection> {
        self.visitors.leaves(id);
        self.speakers.remove(&id);
        self.end_log(id);
        self.open.remove(&id)
    }

    /// The numbers of those of which `is_wanted` says so.
    pub(super) fn that_are(&self, is_wanted: impl Fn(ConnectionKind) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, c)| is_wanted(c.kind)).map(|(id, _)| *id).collect()
    }
}
