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
mod handle;
mod handshakes;
mod inbound;
mod log;
mod recovery;
mod resources;
mod seed_set;
mod shutdown;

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
use coterie_common::net::{Authenticator, EventLog, EventLogOptions, Prober, Stream, Timer, listener};
use coterie_common::seed_list::SeedEntry;
use coterie_common::{
    Address, EventLine, Finding, HostEvidence, Instant, ProbeOrder, Role, SeedKey, Timeouts, majority,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use callers::Callers;
use commits::CommitWatch;
use config::core_config;
use connections::Connections;
use directories::Directories;
use disk::DiskWatch;
use handshakes::Handshakes;
use seed_set::{check_own_record, current_seeds, keys_of};
use shutdown::{Reason, Shutdown};

use super::mesh::Mesh;
use super::successor;
use crate::core::{Entry, Input, Registry, Seed};
use crate::raft::store::Identity;
use crate::raft::{self, Consensus, Notice, RaftThread, StateRequest, Store};

pub use changes::ChangesFrom;
pub use handle::Handle;
#[cfg(feature = "cli")]
pub(super) use recovery::clear_copy_mark;

/// The minimum interval between two warnings on the same subject, such as a rejected connection.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of subjects that get a warning within `WARN_INTERVAL`.
const WARN_SUBJECTS_MAX: usize = 32;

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
    pub journal: EventLogOptions,
    /// The failure-detection timeouts.
    pub patience: Timeouts,
    /// The duration of the leases that this seed grants. Zero disables leases.
    pub lease: Duration,
    /// The Raft settings.
    pub raft: raft::Options,
    /// The way in which this seed probes members.
    pub probe_mode: ProbeMode,
    /// The listed seeds that the bootstrap does not wait for (`--bootstrap-without`).
    pub bootstrap_without: Vec<SeedEntry>,
    /// The IDs of the directories that may bootstrap without those seeds (`--directories`).
    pub directories: Vec<u64>,
    /// The cluster to recover from this seed alone (`--force-new-cluster`).
    pub force_new_cluster: Option<String>,
    /// The hosts from which this seed accepts seed changes and revocations.
    pub changes_from: ChangesFrom,
    /// Whether a peer needs a token to join a secure cluster.
    pub requires_tokens: bool,
    /// This seed's key, in a secure cluster.
    pub key: Option<SeedKey>,
    /// The authenticator for all connections.
    pub auth: Authenticator,
}

type Inspection = (Registry, Option<SeedId>, BTreeMap<&'static str, u64>);

#[derive(Debug)]
enum TaskEvent {
    Accepted(Stream),
    Dialled(SeedId, Result<Stream, String>),
    PortRefused(SeedId),
    Probed(ProbeOrder, Finding, HostEvidence),
    ReadReady(u64, Option<u64>),
    VotersUnchanged(String),
    RaftStarted(Box<std::io::Result<Consensus>>),
    Register(Candidate, oneshot::Sender<Answer>),
    Inspect(oneshot::Sender<Inspection>),
    TakeSnapshot,
    WriteFailed(std::io::Error),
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
            recovery::damaged_store_failure(options, &error)
        } else {
            data_directory_failure(&options.data, &error)
        }
    })?;
    // Seeds may have been added since the list was written.
    if let Some(history) = store.history() {
        options.auth.update_seeds(keys_of(history.seeds.values()));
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

fn data_directory_failure(data: &Path, error: &std::io::Error) -> Failure {
    Failure::running(format!("data directory {}: {error}", data.display()))
}

/// Builds the failure for a disk that rejects a write. Raft and the shell both write, and either may fail first.
fn log_stopped(data: &Path, error: &impl std::fmt::Display) -> Failure {
    Failure::running(format!("data directory {}: the log has stopped: {error}", data.display()))
}

/// Reads three numbers from random bytes.
fn three_numbers(random: &[u8; 32]) -> [u64; 3] {
    let [first, second, third, ..] = random.as_chunks::<8>().0 else {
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
    event_log: Arc<EventLog>,
    mesh: Arc<Mesh>,
    prober: Prober,
    handshakes: Handshakes,
    directories: Directories,
    log: NodeLog,
    connections: Connections,
    callers: Callers,
    shutdown: Shutdown,
    task_events: Queue<TaskEvent>,
    /// The time of the last rate-limited warning on each subject.
    warned_at: BTreeMap<String, Instant>,
}

/// The node's Raft instance, its store, and the channels between them and the node's task.
struct NodeLog {
    store: Store,
    disk: DiskWatch,
    commits: CommitWatch,
    /// The time of the next check of the disk, Raft and the process's resources.
    next_check: Instant,
    thread: RaftThread,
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
        let random = entropy();
        let [directory_id, requests_from, process] = three_numbers(&random);
        // The directory ID 0 is reserved for "no directory".
        let directory_id = directory_id | 1;
        let data_error = |error| data_directory_failure(&options.data, &error);
        let identity = store.identity(Identity { id: rank, directory_id }).map_err(data_error)?;
        check_own_record(&store, identity, &options)?;
        if let Some(copy_reason) = store.copy_mark().map_err(data_error)? {
            return Err(recovery::copied_directory_failure(&options, &store, &copy_reason));
        }
        let directories = Directories::begin(&store, process).map_err(data_error)?;
        let ids = current_seeds(ids, store.history().as_ref());
        let registry = store.snapshot().map_err(data_error)?;
        let clock = Clock::start();
        let config = core_config(&options, identity, &ids, (&store, requests_from >> 1));
        let core = Seed::new(config, registry.unwrap_or_default(), entropy());
        let event_log = EventLog::open(Role::Seed, options.address, &options.journal)?;
        let (pinger, warning) = Pinger::new();
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        let task_events = mpsc::channel(INBOX_FRAMES_MAX);
        let mut accepting = JoinSet::new();
        accepting.spawn(listener::accept_loop(
            tcp::adopt(listener)?,
            options.auth.clone(),
            task_events.0.clone(),
            TaskEvent::Accepted,
        ));
        let handle = Handle::new(task_events.0.clone());
        let node = Node {
            handshakes: Handshakes::new(ids),
            directories,
            identity,
            clock,
            core,
            event_log: Arc::new(event_log),
            mesh: Arc::new(Mesh::new(options.address)),
            prober: Prober::new(options.address, Arc::new(pinger), options.auth.clone()),
            log: NodeLog::new(store)?,
            connections: Connections::new(accepting, options.auth.clone()),
            callers: Callers::default(),
            shutdown: Shutdown::Running,
            task_events,
            warned_at: BTreeMap::new(),
            options,
        };
        Ok((node, handle))
    }

    async fn run(mut self) -> Result<(), Failure> {
        self.event_log.log(
            &EventLine::new("LISTENING")
                .with("address", self.options.address)
                .with("config", self.options.config.as_str())
                .with("quorum", majority(self.handshakes.listed.len()))
                .with("http", self.options.http.map_or_else(|| "off".to_owned(), |at| at.to_string()))
                .show("data", self.options.data.display()),
        );
        if let Some(line) = successor::cluster_changed_event(&self.log.store, &self.options) {
            self.event_log.log(&line);
        }
        if let Some(history) = self.log.store.history() {
            // The previous run may or may not have logged the entries on disk. The core summarises them in one event.
            let cluster = history.cluster;
            let index = self.log.store.last_index();
            self.step(Input::CommittedBefore { cluster, index });
        }
        self.dial_others();
        let result = match self.poll_raft_start() {
            Ok(()) => self.serve().await,
            Err(failure) => Err(failure),
        };
        self.flush_known_directories();
        let line = EventLine::new("SHUTTING_DOWN").with("message", "Shutting down.");
        self.event_log.log(&match &result {
            Ok(reason) => match reason.text() {
                Some(text) => line.with("reason", text),
                None => line,
            },
            Err(failure) => line.show("reason", failure),
        });
        self.event_log.close();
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
                Some(request) = self.log.states.1.recv() => self.handle_state_request(request)?,
                Some(notice) = self.log.notices.1.recv() => self.handle_notice(notice)?,
                Some((id, event)) = self.connections.from_seeds.1.recv() => self.handle_connection_event(id, event)?,
                Some(handover) = self.connections.raft_handovers.1.recv() => self.handle_raft_connection(handover),
                Some((id, event)) = self.connections.inbox.1.recv() => self.handle_connection_event(id, event)?,
                Some(task_event) = self.task_events.1.recv() => self.handle_task_event(task_event)?,
                () = timer.until(self.core.next_deadline()) => self.step(Input::Wake),
            }
            self.drain_queues()?;
            self.submit_proposals();
            self.poll_directories();
            self.poll_health();
            match self.shutdown {
                Shutdown::Stopped(reason) => return Ok(reason),
                Shutdown::Running | Shutdown::Stopping(_) => {}
            }
        }
    }

    /// Handles a bounded batch from the queues. Its proposals are then submitted together, and a flood of frames cannot
    /// starve probe results or new connections.
    fn drain_queues(&mut self) -> Result<(), Failure> {
        for _ in 0..BATCH_MAX {
            if let Ok(request) = self.log.states.1.try_recv() {
                self.handle_state_request(request)?;
            } else if let Ok((id, event)) = self.connections.from_seeds.1.try_recv() {
                self.handle_connection_event(id, event)?;
            } else if let Ok((id, event)) = self.connections.inbox.1.try_recv() {
                self.handle_connection_event(id, event)?;
            } else {
                break;
            }
        }
        for _ in 0..BATCH_MAX {
            match self.task_events.1.try_recv() {
                Ok(task_event) => self.handle_task_event(task_event)?,
                Err(_) => break,
            }
        }
        while let Ok(notice) = self.log.notices.1.try_recv() {
            self.handle_notice(notice)?;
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
