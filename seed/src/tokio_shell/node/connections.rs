//! The table of a seed's open connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use coterie_common::base::limits::INBOX_FRAMES_MAX;
use coterie_common::net::connection::{Handover, Inbox};
use coterie_common::net::limiter::{Admission, ConnectionLimiter, host_of};
use coterie_common::net::{Authenticator, Stream};
use coterie_common::net::{ConnectionEvent, Outbox, connection};
use coterie_common::wire::message::{Credentials, SeedHello, SeedId};
use coterie_common::{Build, PublicKey, Token, Wire};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::events::Queue;
use super::held::HeldSession;

/// The role of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionKind {
    /// Accepted, with no message received yet.
    New,
    /// A session with a peer or an observer.
    Session(Wire),
    /// A mesh connection that this seed dialled.
    MeshOut(SeedId),
    /// A mesh connection that the other seed dialled.
    MeshIn(SeedId),
}

impl ConnectionKind {
    /// Whether this is a connection with another seed.
    pub(super) fn is_mesh(self) -> bool {
        matches!(self, ConnectionKind::MeshOut(_) | ConnectionKind::MeshIn(_))
    }

    /// Whether this is a connection with `seed`, in either direction.
    pub(super) fn leads_to(self, seed: SeedId) -> bool {
        self == ConnectionKind::MeshIn(seed) || self == ConnectionKind::MeshOut(seed)
    }
}

/// A seed at the other end of a connection: its data directory, and the process that runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SeedProcess {
    pub(super) directory_id: u64,
    pub(super) process: u64,
}

impl SeedProcess {
    /// Returns the process that sent `hello`.
    pub(super) fn from_hello(hello: &SeedHello) -> Self {
        SeedProcess { directory_id: hello.directory_id, process: hello.directory.process }
    }
}

/// The state of one open connection.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) outbox: Outbox,
    pub(super) kind: ConnectionKind,
    /// The public key with which the other end authenticated, in a secure cluster.
    pub(super) key: Option<PublicKey>,
    /// The credentials that the other end has presented.
    pub(super) pass: Credentials,
    /// Whether a read was allowed on the strength of those credentials. If so, they are checked again after a
    /// revocation.
    pub(super) was_authorized: bool,
    /// The verified token that allowed the last read, if the other end is neither a seed nor a member.
    pub(super) reader_token: Option<Box<Token>>,
    /// The other end's statement about its program, if it made one before its first message.
    pub(super) build: Option<Build>,
    /// Whether the other end has sent its reason for closing the connection.
    pub(super) has_close_reason: bool,
    /// Whether this is a native session whose client shares a version with this seed.
    pub(super) accepts_compression: bool,
}

/// A seed's open connections, and the queues of their events.
pub(super) struct Connections {
    open: BTreeMap<u64, OpenConnection>,
    /// The remote process of each mesh connection whose hello was accepted.
    seed_processes: BTreeMap<u64, SeedProcess>,
    /// The ID and server task of each inbound Raft connection, keyed by the mesh connection that it depends on.
    raft_servers: BTreeMap<u64, (u64, JoinSet<()>)>,
    /// The sessions that wait until this seed has applied their member's join.
    pub(super) held: BTreeMap<u64, HeldSession>,
    /// The last connection ID. IDs are never reused.
    last: u64,
    /// Events from the connections, except messages from other seeds.
    pub(super) inbox: Queue<(u64, ConnectionEvent)>,
    /// Messages from other seeds, which are handled before `inbox`.
    pub(super) from_seeds: Queue<(u64, ConnectionEvent)>,
    /// Inbound connections that turned out to be Raft connections.
    pub(super) raft_handovers: Queue<Handover>,
    /// Counts connections by host, and picks the one to evict at the limit.
    limiter: ConnectionLimiter,
    auth: Authenticator,
    /// The accept task. Dropping this field stops it.
    _accepting: JoinSet<()>,
}

impl Connections {
    /// Creates an empty table that keeps the `accepting` task alive.
    pub(super) fn new(accepting: JoinSet<()>, auth: Authenticator) -> Self {
        Connections {
            open: BTreeMap::new(),
            seed_processes: BTreeMap::new(),
            raft_servers: BTreeMap::new(),
            held: BTreeMap::new(),
            last: 0,
            inbox: mpsc::channel(INBOX_FRAMES_MAX),
            from_seeds: mpsc::channel(INBOX_FRAMES_MAX),
            raft_handovers: mpsc::channel(16),
            limiter: ConnectionLimiter::default(),
            auth,
            _accepting: accepting,
        }
    }

    /// Returns the number of open connections, including inbound Raft connections.
    pub(super) fn len(&self) -> usize {
        self.open.len() + self.raft_servers.len()
    }

    /// Admits an inbound connection if the limits allow it. A mesh connection is never evicted to make room.
    pub(super) fn admit(&mut self, stream: Stream, host: IpAddr) -> Admission {
        let mut admission = self.limiter.admit(self.last + 1, host);
        if admission.is_accepted {
            self.open(stream, ConnectionKind::New);
        }
        admission.evict = admission.evict.filter(|id| self.get(*id).is_some_and(|it| !it.kind.is_mesh()));
        admission
    }

    /// Adds a connection that this seed has dialled to another seed, and returns its ID.
    pub(super) fn add_dialled(&mut self, stream: Stream, to: SeedId) -> u64 {
        self.limiter.add_outbound(self.last + 1, host_of(&stream));
        self.open(stream, ConnectionKind::MeshOut(to))
    }

    fn open(&mut self, stream: Stream, kind: ConnectionKind) -> u64 {
        self.last += 1;
        let usual = self.inbox.0.clone();
        let from_seeds = self.from_seeds.0.clone();
        let inbox = Inbox::with_seed_queues(usual, from_seeds, self.raft_handovers.0.clone());
        let key = stream.remote();
        let pass = Credentials::default();
        let outbox = connection::spawn(self.last, &self.auth, stream, inbox);
        self.open.insert(
            self.last,
            OpenConnection {
                outbox,
                kind,
                key,
                pass,
                was_authorized: false,
                reader_token: None,
                build: None,
                has_close_reason: false,
                accepts_compression: false,
            },
        );
        self.last
    }

    /// Returns connection `id`, if it is open.
    pub(super) fn get(&self, id: u64) -> Option<&OpenConnection> {
        self.open.get(&id)
    }

    /// Sets the role of a connection, and marks it as active in the limiter.
    pub(super) fn set_kind(&mut self, id: u64, kind: ConnectionKind) {
        if let Some(connection) = self.open.get_mut(&id) {
            connection.kind = kind;
            self.limiter.mark_active(id);
        }
    }

    /// Records the seed process at the other end of a connection.
    pub(super) fn set_seed_process(&mut self, id: u64, seed_process: SeedProcess) {
        if self.open.contains_key(&id) {
            self.seed_processes.insert(id, seed_process);
        }
    }

    /// Returns connection `id` for modification, if it is open.
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut OpenConnection> {
        self.open.get_mut(&id)
    }

    /// Returns the IDs of the connections on which a read was authorised.
    pub(super) fn authorized_ids(&self) -> Vec<u64> {
        self.open.iter().filter(|(_, connection)| connection.was_authorized).map(|(id, _)| *id).collect()
    }

    /// Returns the IDs of the connections that read with a token.
    pub(super) fn reader_ids(&self) -> Vec<u64> {
        self.open
            .iter()
            .filter(|(_, connection)| connection.reader_token.is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns the remote process ID of a mesh connection.
    pub(super) fn process_at(&self, id: u64) -> Option<u64> {
        Some(self.seed_processes.get(&id)?.process)
    }

    /// Returns the connection IDs of each process other than `of` that has the same directory ID, keyed by process ID.
    pub(super) fn other_processes_on_directory(&self, of: SeedProcess) -> BTreeMap<u64, Vec<u64>> {
        let mut others: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (id, remote) in &self.seed_processes {
            if remote.directory_id == of.directory_id && remote.process != of.process {
                others.entry(remote.process).or_default().push(*id);
            }
        }
        others
    }

    /// Whether a connection of this `kind` is open.
    pub(super) fn has_kind(&self, kind: ConnectionKind) -> bool {
        self.open.values().any(|connection| connection.kind == kind)
    }

    /// Whether a connection with `seed` is open in either direction.
    pub(super) fn has_any(&self, seed: SeedId) -> bool {
        self.open.values().any(|connection| connection.kind.leads_to(seed))
    }

    /// Returns the remote directory ID of a mesh connection.
    pub(super) fn directory_at(&self, id: u64) -> Option<u64> {
        Some(self.seed_processes.get(&id)?.directory_id)
    }

    /// Whether any connection leads to `process`.
    pub(super) fn has_process(&self, process: u64) -> bool {
        self.seed_processes.values().any(|seed_process| seed_process.process == process)
    }

    /// Returns the ID of the newest inbound mesh connection that `seed_process` opened as `seed`.
    pub(super) fn dialled_by(&self, seed: SeedId, seed_process: SeedProcess) -> Option<u64> {
        let matches_seed = |id: &u64| self.get(*id).is_some_and(|it| it.kind == ConnectionKind::MeshIn(seed));
        self.seed_processes
            .iter()
            .rev()
            .find(|(id, it)| **it == seed_process && matches_seed(id))
            .map(|(id, _)| *id)
    }

    /// Ties the server task of a Raft connection to mesh connection `id`, replacing any earlier one. The task stops
    /// when that connection is removed.
    pub(super) fn attach_raft_server(&mut self, id: u64, server: JoinSet<()>) {
        self.stop_raft_server(id);
        self.last += 1;
        self.limiter.add_same_host(self.last, id);
        self.raft_servers.insert(id, (self.last, server));
    }

    fn stop_raft_server(&mut self, id: u64) {
        if let Some((number, _)) = self.raft_servers.remove(&id) {
            self.limiter.remove(number);
        }
    }

    /// Removes a connection, and stops the Raft connection that depends on it.
    pub(super) fn remove(&mut self, id: u64) -> Option<OpenConnection> {
        self.limiter.remove(id);
        self.seed_processes.remove(&id);
        self.held.remove(&id);
        self.stop_raft_server(id);
        self.open.remove(&id)
    }

    /// Returns the IDs of the connections whose kind satisfies `is_wanted`.
    pub(super) fn ids_where(&self, is_wanted: impl Fn(ConnectionKind) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, c)| is_wanted(c.kind)).map(|(id, _)| *id).collect()
    }
}
