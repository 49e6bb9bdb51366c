//! The task that owns a seed's core.
//!
//! `Node` runs the event loop. Its handlers are in five modules:
//!
//! - `inbound` dispatches every event, and `effects` performs the core's effects.
//! - `hellos` runs the handshake with another seed, and `seed_set` decides which seeds to connect to.
//! - `tokens` checks the sessions that read with a token.
//!
//! The other modules are its parts. Each owns its state and does not depend on `Node`.

mod access;
mod audit;
mod callers;
mod connections;
mod data_directory;
mod directories;
mod effects;
mod events;
mod handle;
mod handshakes;
mod health;
mod held;
mod hellos;
mod inbound;
mod log;
mod ready_mark;
mod seed_set;
mod shutdown;
mod tokens;
mod warnings;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use coterie_common::access::denials::DenialLog;
use coterie_common::base::clock::{Clock, entropy, wall};
use coterie_common::base::limits::INBOX_FRAMES_MAX;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::dial::route_seed;
use coterie_common::net::icmp::Pinger;
use coterie_common::net::notify::{self, Heartbeat};
use coterie_common::net::task::until_stopped;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{EventLog, Failure, Prober, Timer, listener};
use coterie_common::wire::compression::Compressor;
use coterie_common::wire::message::{MeshMessage, SeedId};
use coterie_common::{Epoch, EventLine, Instant, Role, Version, majority};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use callers::Callers;
use connections::Connections;
use data_directory::{
    check_own_record, check_supported, copied_directory_failure, data_directory_failure,
    diverged_directory_failure, open, watch_store,
};
use directories::Directories;
use events::{Queue, TaskEvent};
use handshakes::{Handshakes, current_seeds};
use health::Health;
use log::NodeLog;
use shutdown::{Reason, Shutdown};
use warnings::WarningLimiter;

use super::config::{Options, core_config};
use super::mesh::Mesh;
use super::successor;
use crate::core::hello::FirstEpoch;
use crate::core::{Input, Seed};
use crate::raft::Store;
use crate::raft::store::Identity;

#[cfg(feature = "cli")]
pub(super) use data_directory::clear_copy_mark;
pub use handle::Handle;

/// The maximum number of queued items that are handled in one batch, before the core's deadline is checked again.
const BATCH_MAX: usize = 256;

/// Runs a seed until `shutdown` completes, then stops it gracefully. Calls `started` with the seed's handle once it is
/// running.
pub async fn run(
    listener: Bound,
    mut options: Options,
    shutdown: impl Future<Output = ()>,
    started: impl FnOnce(&Handle) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut shutdown = std::pin::pin!(shutdown);
    let store = tokio::select! {
        store = open_and_recover(&mut options) => store?,
        () = &mut shutdown => return Ok(()),
    };
    let (handle, running) = start_on(store, listener, options)?;
    started(&handle)?;
    until_stopped(running, shutdown, async |()| handle.stop().await).await
}

/// Opens the data directory, and performs `--force-new-cluster` if that option is set.
pub(super) async fn open_and_recover(options: &mut Options) -> Result<Store, Failure> {
    let store = open(options)?;
    options.force_new_cluster = successor::force(&store, options).await?;
    Ok(store)
}

/// Starts a seed in this process that accepts connections on all of `listeners`.
pub fn start_listening(
    listeners: Vec<Bound>,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    spawn_node(open(&options)?, listeners, options)
}

/// Starts a seed in this process.
pub fn start(
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    start_on(open(&options)?, listener, options)
}

/// Starts a seed on a store that is already open.
pub fn start_on(
    store: Store,
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    spawn_node(store, vec![listener], options)
}

/// Starts the seed's task.
pub(super) fn spawn_node(
    store: Store,
    listeners: Vec<Bound>,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    if !tcp::is_local(options.address.ip()) {
        // The HTTP API, the hooks and the members in this process dial this seed, and a NAT need not lead back to it.
        route_seed(&options.own.to_string(), tcp::local_dial_address(listeners[0].local_addr()?).into());
    }
    let node = Node::new(store, listeners, options)?;
    Ok((Handle::new(node.task_events.0.clone()), tokio::spawn(node.run())))
}

/// Reads three numbers from random bytes.
fn three_numbers(random: &[u8; 32]) -> [u64; 3] {
    let [first, second, third, ..] = random.as_chunks::<8>().0 else {
        unreachable!("32 bytes hold four u64 values")
    };
    [first, second, third].map(|bytes| u64::from_le_bytes(*bytes))
}

struct Node {
    options: Options,
    /// The seed ID and directory ID from the store.
    identity: Identity,
    /// The epoch above which this seed wants a new cluster to start.
    first_epoch: FirstEpoch,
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
    health: Health,
    warnings: WarningLimiter,
    denials: DenialLog,
    compressor: Compressor,
    ready_mark: ready_mark::ReadyMark,
    _store_watch: JoinSet<()>,
    /// When `poll_tokens` runs next.
    next_token_check: Instant,
}

impl Node {
    fn new(store: Store, listeners: Vec<Bound>, options: Options) -> Result<Self, Failure> {
        let mut names: Vec<&SeedEntry> = options.list.iter().collect();
        names.sort_by_key(ToString::to_string);
        let ids: BTreeMap<SeedId, SeedEntry> =
            names.into_iter().enumerate().map(|(rank, seed)| (SeedId(rank as u64), seed.clone())).collect();
        let rank = ids.iter().find(|(_, seed)| **seed == options.own).map(|(id, _)| *id);
        let rank = rank.ok_or_else(|| Failure::usage(format!("{} is not in the seed list", options.own)))?;
        let [directory_id, requests_from, process] = three_numbers(&entropy());
        // The directory ID 0 is reserved for "no directory".
        let directory_id = directory_id | 1;
        let data_error = |error| data_directory_failure(&options.data, &error);
        let identity = store.identity(Identity { id: rank, directory_id }).map_err(data_error)?;
        let first_epoch = match options.first_epoch {
            Some(epoch) => FirstEpoch::Fixed(epoch),
            // This seed may bootstrap with seeds of 0.5.0.
            None if options.max_version < Version::NINTH => FirstEpoch::Fixed(Epoch(0)),
            None => FirstEpoch::Clock(store.creation_time(wall()).map_err(data_error)?),
        };
        check_own_record(&store, identity, &options)?;
        if let Some(report) = store.divergence_mark().map_err(data_error)? {
            return Err(diverged_directory_failure(&options, &store, &report));
        }
        if let Some(copy_reason) = store.copy_mark().map_err(data_error)? {
            return Err(copied_directory_failure(&options, &store, &copy_reason));
        }
        let task_events = mpsc::channel(INBOX_FRAMES_MAX);
        let directories = Directories::begin(&store, process, task_events.0.clone()).map_err(data_error)?;
        let ids = current_seeds(ids, store.history().as_ref());
        let registry = store.snapshot().map_err(data_error)?.unwrap_or_default();
        check_supported(registry.version(), &options)?;
        let clock = Clock::start();
        let config = core_config(&options, identity, &ids, &store, requests_from >> 1);
        let mut core = Seed::new(config, registry, entropy());
        let ready_mark = ready_mark::ReadyMark::new(&options.data);
        core.start_monitor(ready_mark.age());
        let event_log = EventLog::open(Role::Seed, options.address, &options.journal)?;
        let (pinger, warning) = Pinger::new();
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        let mut accepting = JoinSet::new();
        for socket in listeners {
            accepting.spawn(listener::accept_and_report(
                tcp::adopt(socket)?,
                options.auth.clone(),
                task_events.0.clone(),
                TaskEvent::Accepted,
                Some(TaskEvent::Denied),
            ));
        }
        Ok(Node {
            handshakes: Handshakes::new(ids),
            directories,
            identity,
            first_epoch,
            clock,
            core,
            event_log: Arc::new(event_log),
            mesh: Arc::new(Mesh::new(options.address)),
            prober: Prober::new(options.address, Arc::new(pinger), options.auth.clone()),
            log: NodeLog::new(store, task_events.0.clone())?,
            connections: Connections::new(accepting, options.auth.clone()),
            callers: Callers::default(),
            shutdown: Shutdown::Running,
            _store_watch: watch_store(&options.data, task_events.0.clone()),
            task_events,
            health: Health::new(clock, options.patience),
            warnings: WarningLimiter::default(),
            denials: DenialLog::default(),
            compressor: Compressor::default(),
            ready_mark,
            next_token_check: Instant::START,
            options,
        })
    }

    async fn run(mut self) -> Result<(), Failure> {
        let mut line = EventLine::new("LISTENING")
            .with("address", self.options.address)
            .with("config", self.options.config.as_str())
            .with("quorum", majority(self.handshakes.listed.len()))
            .with("http", self.options.http.map_or_else(|| "off".to_owned(), |at| at.to_string()))
            .show("data", self.options.data.display());
        if let Some(at) = self.options.http_monitor {
            line = line.show("http_monitor", at);
        }
        if let Some(at) = self.options.dns {
            line = line.show("dns", at);
        }
        if let Some(at) = self.options.consul {
            line = line.show("consul", at);
        }
        if cfg!(debug_assertions) {
            line = line.with("build", "unoptimized");
        }
        if self.admits_without_token() {
            line = line.with("admit", "open");
        }
        self.warn_of_open_admission();
        self.event_log.log(&line);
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
        self.directories.save(&self.handshakes.hellos);
        self.denials.end_period().inspect(|line| self.event_log.log(line));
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
        let mut heartbeat = Heartbeat::start();
        loop {
            // The order sets the priority:
            // - The heartbeat comes first, so that the watchdog does not restart a seed that is only busy.
            // - Commits come before requests, because openraft waits until they are applied.
            // - Other seeds come before sessions, so that their messages do not queue behind thousands of frames.
            // - Inputs come before the deadline, so that a slow loop does not make a timely answer look late.
            tokio::select! {
                biased;
                () = heartbeat.due() => heartbeat.send(self.service_status()),
                Some(request) = self.log.states.1.recv() => self.handle_state_request(request)?,
                Some(notice) = self.log.notices.1.recv() => self.handle_notice(notice)?,
                Some((id, event)) = self.connections.from_seeds.1.recv() => self.handle_connection_event(id, event)?,
                Some(handover) = self.connections.raft_handovers.1.recv() => self.handle_raft_connection(handover),
                Some((id, event)) = self.connections.inbox.1.recv() => self.handle_connection_event(id, event)?,
                Some(task_event) = self.task_events.1.recv() => self.handle_task_event(task_event)?,
                () = timer.until(self.core.next_deadline()) => self.step(Input::Wake),
            }
            self.drain_queues()?;
            self.log.submit_proposals();
            self.poll_directories();
            self.poll_tokens();
            // A simulated seed has no real directory.
            self.ready_mark.poll(self.clock.now(), || !cfg!(coterie_simulated) && self.core.is_steady());
            self.denials.poll(self.clock.now()).inspect(|line| self.event_log.log(line));
            self.health.poll(&mut self.core, &self.log, &self.mesh, &self.event_log, self.connections.len());
            if let Shutdown::Stopped(reason) = self.shutdown {
                return Ok(reason);
            }
        }
    }

    /// Returns the status line for a service manager.
    fn service_status(&self) -> &'static str {
        if self.core.is_ready() { "ready" } else { "not ready; `coterie status` shows the cause" }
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
            let Ok(task_event) = self.task_events.1.try_recv() else { break };
            self.handle_task_event(task_event)?;
        }
        while let Ok(notice) = self.log.notices.1.try_recv() {
            self.handle_notice(notice)?;
        }
        Ok(())
    }

    /// Sends this directory's state to the other seeds and persists theirs, each when it is due.
    fn poll_directories(&mut self) {
        let now = self.clock.now();
        if let Some(state) = self.directories.poll_own(now, &mut self.core) {
            self.trust_current_seeds();
            self.mesh.send_to_all(&MeshMessage::Directory(state));
        }
        self.directories.poll_save(now, &self.handshakes.hellos);
    }

    /// Begins a graceful shutdown: closes the sessions, transfers leadership and stops Raft. The mesh stays in service
    /// meanwhile.
    fn stop(&mut self, reason: Reason) {
        notify::stopping();
        self.shutdown.begin(reason);
        self.step(Input::Stop);
        self.log.stop();
    }

    /// Begins a shutdown because this seed was removed or replaced, unless one has already begun.
    fn stop_once(&mut self, reason: Reason) {
        if !self.shutdown.has_begun() {
            self.stop(reason);
        }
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
