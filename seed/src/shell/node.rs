//! The task that owns a seed's core.

mod accepting;
mod callers;
mod changes;
mod commits;
mod config;
mod connections;
mod directories;
mod disk;
mod effects;
mod ending;
mod greetings;
mod handle;
mod log;
mod recovery;
mod seats;
mod shortages;
mod traffic;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::clock::{Clock, entropy};
use coterie_common::limits::INBOX_FRAMES_MAX;
use coterie_common::message::{Answer, Candidate, SeedId};
use coterie_common::net::Failure;
use coterie_common::net::icmp::Pinger;
use coterie_common::net::task::until_stopped;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{Guard, Journal, JournalOptions, Prober, Stream, Timer, listener};
use coterie_common::seed_list::SeedEntry;
use coterie_common::{
    Address, Finding, HostEvidence, Instant, Line, Patience, ProbeOrder, Role, SeedKey, majority,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use callers::Callers;
use commits::CommitWatch;
use config::config_of;
use connections::Connections;
use directories::Directories;
use disk::DiskWatch;
use ending::{Reason, Shutdown};
use greetings::Greetings;
use seats::{check_own_seat, keys_of, seeds_in_force};

use super::mesh::Mesh;
use super::successor;
use crate::core::{Entry, Input, Registry, Seed};
use crate::raft::store::Identity;
use crate::raft::{self, Consensus, LogThread, Notice, StateRequest, Store};

pub use changes::ChangesFrom;
pub use handle::Handle;
#[cfg(feature = "cli")]
pub(super) use recovery::clear_copy_mark;

/// The minimum interval between two warnings on the same subject, such as a rejected connection.
const SAID_EVERY: Duration = Duration::from_secs(10);

/// The maximum number of subjects that get a warning within `WARN_INTERVAL`.
const SAID_MAX: usize = 32;

/// The maximum number of queued items that are handled in one batch, before the core's deadline is checked again.
const BATCH_MAX: usize = 256;

/// The way in which a seed probes members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeMode {
    /// Probes over the network.
    Sockets,
    /// Assumes that every member is alive, so that benchmarks can measure the other costs.
    Assumed,
}

/// The configuration of a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// This seed's entry in the seed list.
    pub own: SeedEntry,
    /// The address at which other nodes reach this seed.
    pub address: Address,
    /// The seed list.
    pub list: Vec<SeedEntry>,
    /// The name of the seed list's file, for the `LISTENING` event.
    pub config: String,
    /// The address of the HTTP server, for the `LISTENING` event.
    pub http: Option<SocketAddr>,
    /// The data directory.
    pub data: PathBuf,
    /// The settings of the event log.
    pub journal: JournalOptions,
    /// The failure-detection timeouts.
    pub patience: Patience,
    /// The duration of the leases that this seed grants. Zero disables leases.
    pub lease: Duration,
    /// The Raft settings.
    pub raft: raft::Options,
    /// The way in which this seed probes members.
    pub probe_mode: ProbeMode,
    /// The listed seeds that the bootstrap does not wait for (`--bootstrap-without`).
    pub form_without: Vec<SeedEntry>,
    /// The IDs of the directories that may bootstrap without those seeds (`--directories`).
    pub directories: Vec<u64>,
    /// The cluster to recover from this seed alone (`--force-new-cluster`).
    pub force_new_cluster: Option<String>,
    /// The hosts from which this seed accepts seed changes and revocations.
    pub changes_from: ChangesFrom,
    /// Whether a peer needs a token to join a secure cluster.
    pub wants_tokens: bool,
    /// This seed's key, in a secure cluster.
    pub key: Option<SeedKey>,
    /// The authenticator for all connections.
    pub guard: Guard,
}

type Look = (Registry, Option<SeedId>, BTreeMap<&'static str, u64>);

#[derive(Debug)]
enum Arrival {
    Accepted(Stream),
    Dialled(SeedId, Result<Stream, String>),
    Refuses(SeedId),
    Probed(ProbeOrder, Finding, HostEvidence),
    ReadReady(u64, Option<u64>),
    VotersUnchanged(String),
    Started(Box<std::io::Result<Consensus>>),
    Register(Candidate, oneshot::Sender<Answer>),
    Look(oneshot::Sender<Look>),
    TakeSnapshot,
    NotWritten(std::io::Error),
    Warning(String, Option<String>),
    Stop,
    Stopped,
}

/// Runs a seed until `shutdown` completes, then stops it gracefully. Calls `started` with the seed's handle once it is
/// running.
pub async fn run(
    listener: Bound,
    mut options: Options,
    shutdown: impl Future<Output = ()>,
    started: impl FnOnce(&Handle) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let store = open(&options)?;
    let mut shutdown = std::pin::pin!(shutdown);
    options.force_new_cluster = tokio::select! {
        forced = successor::force(&store, &options) => forced?,
        () = &mut shutdown => return Ok(()),
    };
    let (handle, running) = start_on(store, listener, options)?;
    started(&handle)?;
    until_stopped(running, shutdown, async || handle.stop().await).await
}

/// Starts a seed in this process.
pub fn start(
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    start_on(open(&options)?, listener, options)
}

fn open(options: &Options) -> Result<Store, Failure> {
    let store = Store::open(&options.data).map_err(|error| {
        if raft::store::is_damaged(&error) {
            recovery::is_damaged(options, &error)
        } else {
            unusable(&options.data, &error)
        }
    })?;
    // Seeds may have been added since the list was written.
    if let Some(history) = store.history() {
        options.guard.learn(keys_of(history.seats.values()));
    }
    Ok(store)
}

/// Starts a seed on a store that is already open.
pub fn start_on(
    store: Store,
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    let (node, handle) = Node::new(store, listener, options)?;
    Ok((handle, tokio::spawn(node.run())))
}

fn unusable(data: &Path, error: &std::io::Error) -> Failure {
    Failure::running(format!("data directory {}: {error}", data.display()))
}

/// Builds the failure for a disk that rejects a write. Raft and the shell both write, and either may fail first.
fn log_stopped(data: &Path, error: &impl std::fmt::Display) -> Failure {
    Failure::running(format!("data directory {}: the log has stopped: {error}", data.display()))
}

/// Reads three numbers from random bytes.
fn three_numbers(chance: &[u8; 32]) -> [u64; 3] {
    let [first, second, third, ..] = chance.as_chunks::<8>().0 else {
        unreachable!("32 bytes hold four u64 values")
    };
    [first, second, third].map(|bytes| u64::from_le_bytes(*bytes))
}

/// Both ends of a channel to the node's task.
type Queue<T> = (mpsc::Sender<T>, mpsc::Receiver<T>);

struct Node {
    options: Options,
    /// The seed ID and directory ID from the store.
    identity: Identity,
    clock: Clock,
    core: Seed,
    journal: Arc<Journal>,
    mesh: Arc<Mesh>,
    prober: Prober,
    greetings: Greetings,
    directories: Directories,
    log: NodeLog,
    connections: Connections,
    callers: Callers,
    ending: Shutdown,
    arrivals: Queue<Arrival>,
    /// The time of the last rate-limited warning on each subject.
    said: BTreeMap<String, Instant>,
}

/// The node's Raft instance, its store, and the channels between them and the node's task.
struct NodeLog {
    store: Store,
    disk: DiskWatch,
    commits: CommitWatch,
    /// The time of the next check of the disk, Raft and the process's resources.
    next_look: Instant,
    thread: LogThread,
    /// The Raft handle, or `None` until Raft has started.
    consensus: watch::Sender<Option<Consensus>>,
    /// Whether Raft is starting.
    is_starting: bool,
    /// The entries that the core has proposed in this round of the event loop. They are submitted as one batch.
    proposals: Vec<Entry>,
    states: Queue<StateRequest>,
    notices: Queue<Notice>,
}

impl Node {
    fn new(store: Store, listener: Bound, options: Options) -> Result<(Self, Handle), Failure> {
        let mut names: Vec<&SeedEntry> = options.list.iter().collect();
        names.sort_by_key(ToString::to_string);
        let ids: BTreeMap<SeedId, SeedEntry> =
            names.into_iter().enumerate().map(|(rank, seed)| (SeedId(rank as u64), seed.clone())).collect();
        let rank = ids.iter().find(|(_, seed)| **seed == options.own).map(|(id, _)| *id);
        let rank = rank.ok_or_else(|| Failure::usage(format!("{} is not in the seed list", options.own)))?;
        let chance = entropy();
        let [directory_id, requests_from, process] = three_numbers(&chance);
        // The directory ID 0 is reserved for "no directory".
        let directory_id = directory_id | 1;
        let of_data = |error| unusable(&options.data, &error);
        let identity = store.identity(Identity { id: rank, directory_id }).map_err(of_data)?;
        check_own_seat(&store, identity, &options)?;
        if let Some(doubt) = store.copy_mark().map_err(of_data)? {
            return Err(recovery::is_a_copy(&options, &store, &doubt));
        }
        let directories = Directories::begin(&store, process).map_err(of_data)?;
        let ids = seeds_in_force(ids, store.history().as_ref());
        let registry = store.snapshot().map_err(of_data)?;
        let clock = Clock::start();
        let config = config_of(&options, identity, &ids, (&store, requests_from >> 1));
        let core = Seed::new(config, registry.unwrap_or_default(), entropy());
        let journal = Journal::open(Role::Seed, options.address, &options.journal)?;
        let (pinger, trouble) = Pinger::new();
        if let Some(trouble) = trouble {
            tracing::warn!("{trouble}");
        }
        let arrivals = mpsc::channel(INBOX_FRAMES_MAX);
        let mut accepting = JoinSet::new();
        accepting.spawn(listener::feed(
            tcp::adopt(listener)?,
            options.guard.clone(),
            arrivals.0.clone(),
            Arrival::Accepted,
        ));
        let handle = Handle::new(arrivals.0.clone());
        let node = Node {
            greetings: Greetings::new(ids),
            directories,
            identity,
            clock,
            core,
            journal: Arc::new(journal),
            mesh: Arc::new(Mesh::new(options.address)),
            prober: Prober::new(options.address, Arc::new(pinger), options.guard.clone()),
            log: NodeLog::new(store)?,
            connections: Connections::new(accepting, options.guard.clone()),
            callers: Callers::default(),
            ending: Shutdown::Not,
            arrivals,
            said: BTreeMap::new(),
            options,
        };
        Ok((node, handle))
    }

    async fn run(mut self) -> Result<(), Failure> {
        self.journal.log(
            &Line::new("LISTENING")
                .with("address", self.options.address)
                .with("config", self.options.config.as_str())
                .with("quorum", majority(self.greetings.listed.len()))
                .with("http", self.options.http.map_or_else(|| "off".to_owned(), |at| at.to_string()))
                .show("data", self.options.data.display()),
        );
        if let Some(line) = successor::line(&self.log.store, &self.options) {
            self.journal.log(&line);
        }
        if let Some(history) = self.log.store.history() {
            // The previous run may or may not have logged the entries on disk. The core summarises them in one event.
            let cluster = history.cluster;
            let index = self.log.store.last_index();
            self.step(Input::DecidedBefore { cluster, index });
        }
        self.dial_others();
        let result = match self.begin_if_decided() {
            Ok(()) => self.serve().await,
            Err(failure) => Err(failure),
        };
        self.keep_last_news();
        let line = Line::new("SHUTTING_DOWN").with("message", "Shutting down.");
        self.journal.log(&match &result {
            Ok(reason) => match reason.text() {
                Some(text) => line.with("reason", text),
                None => line,
            },
            Err(failure) => line.show("reason", failure),
        });
        self.journal.close();
        if let Some(text) = result?.text() {
            tracing::warn!("{text}");
        }
        Ok(())
    }

    /// Runs the event loop until a graceful shutdown completes, and returns the reason for it.
    async fn serve(&mut self) -> Result<Reason, Failure> {
        let mut timer = Timer::new(self.clock);
        loop {
            // The order sets the priority:
            // - Commits come before requests, because openraft waits until they are applied.
            // - Other seeds come before sessions, so that their messages do not queue behind thousands of frames.
            // - Inputs come before the deadline, so that a slow loop does not make a timely answer look late.
            tokio::select! {
                biased;
                Some(request) = self.log.states.1.recv() => self.on_state_request(request)?,
                Some(notice) = self.log.notices.1.recv() => self.on_notice(notice)?,
                Some((id, event)) = self.connections.of_seeds.1.recv() => self.on_event(id, event)?,
                Some(handover) = self.connections.for_logs.1.recv() => self.answer_log(handover),
                Some((id, event)) = self.connections.inbox.1.recv() => self.on_event(id, event)?,
                Some(arrival) = self.arrivals.1.recv() => self.on_arrival(arrival)?,
                () = timer.until(self.core.next_deadline()) => self.step(Input::Wake),
            }
            self.take_what_waits()?;
            self.propose();
            self.tell_directory();
            self.look_around();
            match self.ending {
                Shutdown::Stopped(reason) => return Ok(reason),
                Shutdown::Not | Shutdown::Stopping(_) => {}
            }
        }
    }

    /// Handles a bounded batch from the queues. Its proposals are then submitted together, and a flood of frames cannot
    /// starve probe results or new connections.
    fn take_what_waits(&mut self) -> Result<(), Failure> {
        for _ in 0..BATCH_MAX {
            if let Ok(request) = self.log.states.1.try_recv() {
                self.on_state_request(request)?;
            } else if let Ok((id, event)) = self.connections.of_seeds.1.try_recv() {
                self.on_event(id, event)?;
            } else if let Ok((id, event)) = self.connections.inbox.1.try_recv() {
                self.on_event(id, event)?;
            } else {
                break;
            }
        }
        for _ in 0..BATCH_MAX {
            match self.arrivals.1.try_recv() {
                Ok(arrival) => self.on_arrival(arrival)?,
                Err(_) => break,
            }
        }
        while let Ok(notice) = self.log.notices.1.try_recv() {
            self.on_notice(notice)?;
        }
        Ok(())
    }

    // ---- the core ----

    fn step(&mut self, input: Input) {
        let now = self.clock.now();
        #[cfg(not(coterie_simulated))]
        let effects = self.core.step(now, input);
        #[cfg(coterie_simulated)]
        let effects = super::tap::step(&mut self.core, self.options.address, now, input);
        for effect in effects {
            self.perform(effect);
        }
    }
}
