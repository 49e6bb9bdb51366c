//! The task that owns a peer's core.

mod activity;
mod campaigns;
mod candidacies;
mod change_policy;
mod contact;
mod dropped;
mod effects;
mod handle;
mod inbound;
mod leave;
mod leave_gate;
mod operator;
mod own_event;
mod own_state;
mod services;
mod shard_handle;
mod topics;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::access::denials::DenialLog;
use coterie_common::base::clock::{Clock, entropy, wall};
use coterie_common::base::limits::{INBOX_FRAMES_MAX, INBOX_GOSSIP_BYTES_MAX};
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::connection::{ConnectionWarnings, QueuedGossip};
use coterie_common::net::icmp::Pinger;
use coterie_common::net::limiter::ConnectionLimiter;
use coterie_common::net::notify::Heartbeat;
use coterie_common::net::resources::resource_warnings;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{
    Authenticator, ConnectionEvent, EventLog, EventLogOptions, Outbox, Prober, Timer, listener,
};
use coterie_common::wire::message::{ClusterId, Credentials, ExitStatement};
use coterie_common::{Address, EventLine, Instant, MemberId, Role, RunId, Timestamp, Wire, majority};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep_until, timeout};

use super::console;
use crate::core::{Config, ConnectionId, Input, Peer, SavedView, SeedSlot};

pub use campaigns::{CampaignHandle, Elections};
pub use candidacies::{Candidacies, CandidacyHandle, CandidacyState};
pub use change_policy::ChangeSource;
#[cfg(feature = "cli")]
pub(crate) use change_policy::{DrainStore, Saving, TagStore};
pub use contact::SeedContact;
pub use effects::EVENT_TARGET;
pub use handle::{Handle, PeerEvent, PeerStatus};
pub use services::Services;
pub use shard_handle::{ShardHandle, ShardState};
pub use topics::{TopicWatch, Topics, WATCHED_TOPICS_MAX};
#[cfg(feature = "cli")]
pub(crate) use {leave::LeaveDelay, leave_gate::DRAINED_LEADER_TIME_MAX};

use activity::ActivityClock;
use campaigns::CampaignTable;
use candidacies::CandidacyTable;
use contact::ContactPublisher;
use handle::NodeEvent;
use leave_gate::LeaveGate;
use operator::{Operators, Origin};
use services::ServiceChannels;
use topics::TopicTable;

/// The timeout for dialling a peer or a seed.
const DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a congested link may delay the application's broadcasts. A guess: longer than it takes to suspect a silent
/// neighbour.
const BACKPRESSURE_TIME_MAX: Duration = Duration::from_secs(5);

/// The number of small broadcasts that the application may queue, so that one write carries many.
const QUEUED_BROADCASTS_MAX: usize = 64;

/// The time limit for flushing the last frames at shutdown.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(300);

/// The maximum number of events taken from one queue before the loop checks the others and the deadline.
const BATCH_MAX: usize = 256;

/// The gossip that the loop handles before other tasks run: one large message, or about 100 small ones.
const GOSSIP_BATCH_BYTES: usize = INBOX_GOSSIP_BYTES_MAX as usize / 2;

/// The time after which sending and receiving gossip lets other tasks run. It bounds a batch on a slow processor.
const GOSSIP_BATCH_TIME: Duration = Duration::from_millis(2);

/// The number of events that a subscriber may lag behind before it misses some.
pub(super) const SUBSCRIBER_LAG_MAX: usize = 1_024;

/// The options for starting a peer.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address at which other nodes reach this peer.
    pub address: Address,
    /// The initial seed list.
    pub seeds: Vec<SeedEntry>,
    /// The name of the seed list's file, for the `LISTENING` line.
    pub config: String,
    /// The HTTP address, for the `LISTENING` line.
    pub http: Option<SocketAddr>,
    /// The address of the monitoring port, for the `LISTENING` line.
    pub http_monitor: Option<SocketAddr>,
    /// The address of the DNS server, for the `LISTENING` line.
    pub dns: Option<SocketAddr>,
    /// The address of `--consul`, for the `LISTENING` event.
    pub consul: Option<SocketAddr>,
    /// The options of the event log.
    pub journal: EventLogOptions,
    /// Whether to read console input from stdin.
    pub console: bool,
    /// The core's configuration. `start` overwrites its `seeds`, `started` and `signs`.
    pub core: Config,
    /// The authenticator for all connections.
    pub auth: Authenticator,
}

/// Identifies the connection on which an event occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionKey {
    Connection(ConnectionId),
    /// A session and the number of its dial attempt. Events from an older attempt are ignored.
    Session(SeedSlot, u64),
}

#[derive(Debug)]
struct OpenConnection {
    outbox: Outbox,
    wire: Wire,
    origin: Origin,
}

/// A session that is being dialled or is open.
#[derive(Debug)]
struct SeedConnection {
    attempt: u64,
    outbox: Option<Outbox>,
}

/// Starts a peer in this process.
pub fn start(
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    start_since(Clock::start(), listener, options)
}

/// Starts a peer whose startup began at the origin of `clock`. Its join timeout counts from then.
pub fn start_since(
    clock: Clock,
    listener: Bound,
    options: Options,
) -> Result<(Handle, tokio::task::JoinHandle<Result<(), Failure>>), Failure> {
    let (node, handle) = Node::new(clock, listener, options)?;
    Ok((handle, tokio::spawn(node.run())))
}

/// Both ends of a queue into the node's task.
type Queue<T> = (mpsc::Sender<T>, mpsc::Receiver<T>);

/// Both ends of the queue of received gossip.
type GossipQueue = (
    mpsc::UnboundedSender<QueuedGossip<ConnectionKey>>,
    mpsc::UnboundedReceiver<QueuedGossip<ConnectionKey>>,
);

/// The channels between the peer and the application. Broadcasts wait while a link is congested.
struct AppChannels {
    broadcasts: Queue<Bytes>,
    congested: BTreeMap<ConnectionId, CongestedLink>,
    /// The events for subscribers.
    events: broadcast::Sender<PeerEvent>,
    /// The cluster and the value of `epoch_resets` at the last view that subscribers were sent.
    history: Option<(Option<ClusterId>, u64)>,
    /// How often the core has discarded its view because the seeds have another history.
    epoch_resets: u64,
    /// Whether the view could be served after the last step.
    is_view_complete: bool,
    /// Publishes until when this peer is active.
    activity: ActivityClock,
}

/// A connection with a long send queue.
struct CongestedLink {
    since: Instant,
    /// Whether gossip was dropped during the congestion.
    dropped_gossip: bool,
}

impl AppChannels {
    /// Returns the next broadcast, after waiting a limited time for congested links. A slow neighbour cannot block the
    /// application: it misses gossip and catches up later.
    async fn next(&mut self, clock: &Clock) -> Option<Bytes> {
        if let Some(since) = self.congested.values().map(|congested| congested.since).max() {
            sleep_until(clock.timer(since + BACKPRESSURE_TIME_MAX)).await;
        }
        self.broadcasts.1.recv().await
    }
}

/// The prober and its running tasks.
struct Probing {
    prober: Prober,
    pinger: Arc<Pinger>,
    running: BTreeMap<MemberId, AbortHandle>,
}

struct Node {
    /// These two are dropped first, so that leaderships and shards end before the connections close.
    campaigns: CampaignTable,
    candidacies: CandidacyTable,
    topics: TopicTable,
    services: ServiceChannels,
    contact: ContactPublisher,
    operators: Operators,
    leave_gate: LeaveGate,
    options: Options,
    clock: Clock,
    core: Peer,
    /// The run ID whose key authenticates new connections.
    run_id: RunId,
    event_log: EventLog,
    probing: Probing,
    connections: BTreeMap<ConnectionId, OpenConnection>,
    app: AppChannels,
    /// Counts connections per host, and chooses which to evict at the limit.
    limiter: ConnectionLimiter,
    connection_warnings: ConnectionWarnings,
    denials: DenialLog,
    sessions: BTreeMap<SeedSlot, SeedConnection>,
    last_number: u64,
    /// The accept task. Dropping the set aborts it.
    _accepting: JoinSet<()>,
    /// The address at which this host reaches the listener.
    local_address: watch::Sender<SocketAddr>,
    /// The address at which the other nodes reach the peer.
    member_address: watch::Sender<Address>,
    exit_statement: watch::Sender<Option<ExitStatement>>,
    inbox: Queue<(ConnectionKey, ConnectionEvent)>,
    gossip: GossipQueue,
    node_events: Queue<NodeEvent>,
    exit_result: Option<Result<(), String>>,
    /// The receiver of the view that the peer has when it stops.
    view_at_exit: Option<oneshot::Sender<Option<SavedView>>>,
}

impl Node {
    fn new(clock: Clock, listener: Bound, mut options: Options) -> Result<(Self, Handle), Failure> {
        let event_log = EventLog::open(Role::Peer, options.address, &options.journal)?;
        let (pinger, warning) = Pinger::new();
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        let pinger = Arc::new(pinger);
        options.core.seeds = options.seeds.iter().map(ToString::to_string).collect();
        let waited = u64::try_from(clock.now().since(Instant::START).as_micros()).unwrap_or(u64::MAX);
        options.core.started = Timestamp::from_micros(wall().as_micros().saturating_sub(waited));
        options.core.signs = options.auth.is_secure();
        options.auth.set_credentials(Credentials {
            member: Some(options.address),
            token: options.core.token.clone(),
        });
        let node_events = mpsc::channel(INBOX_FRAMES_MAX);
        let local_address = watch::Sender::new(tcp::local_dial_address(listener.local_addr()?));
        let member_address = watch::Sender::new(options.address);
        let exit_statement = watch::Sender::new(None);
        let accepting = accept_on(listener, &options.auth, &node_events.0)?;
        let events = broadcast::channel(SUBSCRIBER_LAG_MAX).0;
        let broadcasts = mpsc::channel(QUEUED_BROADCASTS_MAX);
        let (services, services_handle) = ServiceChannels::new();
        let (contact, seed_contact) = ContactPublisher::new(clock);
        let (handle, campaigns, candidacies, topics) = Handle::new(
            node_events.0.clone(),
            broadcasts.0.clone(),
            events.clone(),
            (local_address.subscribe(), member_address.subscribe()),
            seed_contact,
            exit_statement.subscribe(),
            services_handle,
        );
        let activity = ActivityClock::new(handle.active_until().clone(), &clock);
        let core = Peer::new(options.address, options.core.clone(), entropy());
        options.auth.set_key(&core.key().into());
        let node = Node {
            campaigns,
            candidacies,
            topics,
            services,
            contact,
            operators: Operators::new(handle.clone()),
            leave_gate: handle.leave_gate.clone(),
            clock,
            run_id: core.run_id(),
            core,
            event_log,
            probing: Probing {
                prober: Prober::new(options.address, Arc::clone(&pinger), options.auth.clone()),
                pinger,
                running: BTreeMap::new(),
            },
            connections: BTreeMap::new(),
            app: AppChannels {
                broadcasts,
                congested: BTreeMap::new(),
                events,
                history: None,
                epoch_resets: 0,
                is_view_complete: false,
                activity,
            },
            limiter: ConnectionLimiter::default(),
            connection_warnings: ConnectionWarnings::default(),
            denials: DenialLog::default(),
            sessions: BTreeMap::new(),
            last_number: 0,
            _accepting: accepting,
            local_address,
            member_address,
            exit_statement,
            inbox: mpsc::channel(INBOX_FRAMES_MAX),
            gossip: mpsc::unbounded_channel(),
            node_events,
            exit_result: None,
            view_at_exit: None,
            options,
        };
        Ok((node, handle))
    }

    async fn run(mut self) -> Result<(), Failure> {
        self.log_listening();
        let mut lines = self.options.console.then(console::start);
        self.step(Input::Start);
        let mut timer = Timer::new(self.clock);
        let mut heartbeat = Heartbeat::start();
        let mut yielded_at = self.clock.now();
        while self.exit_result.is_none() {
            // The order matters. Queued events go before the deadline, so that a late loop does not cause timeouts.
            // Frames go before new connections, because a frame may prove a suspect alive. The heartbeat goes first, so
            // that the watchdog does not restart a peer that is only busy. Gossip goes last.
            let mut gossip = None;
            tokio::select! {
                biased;
                () = heartbeat.due() => heartbeat.send(self.service_status()),
                Some((key, event)) = self.inbox.1.recv() => self.handle_event(key, event),
                Some(arrival) = self.node_events.1.recv() => self.handle_node_event(arrival),
                Some(input) = self.campaigns.next() => self.step(input),
                Some(input) = self.candidacies.next() => self.step(input),
                Some(input) = self.topics.next() => self.step(input),
                Some(input) = self.services.next() => self.step(input),
                Some(content) = self.app.next(&self.clock) => self.step(Input::Broadcast(content)),
                Some(line) = next_line(&mut lines) => self.step(Input::Console(line)),
                () = timer.until(self.core.next_deadline()) => self.handle_deadline(),
                received = self.gossip.1.recv() => gossip = received,
            }
            self.drain_queues();
            let is_sending =
                !self.app.broadcasts.1.is_empty() && self.core.now().since(yielded_at) >= GOSSIP_BATCH_TIME;
            if self.handle_gossip(gossip) || is_sending {
                // The tasks that read sessions and pings run before the next batch.
                tokio::task::yield_now().await;
                yielded_at = self.clock.now();
            }
        }
        if let Some(reply) = self.view_at_exit.take() {
            let _ = reply.send(self.core.view_to_save());
        }
        self.flush_and_close().await;
        self.denials.end_period().inspect(|line| self.event_log.log(line));
        self.event_log.log(&EventLine::new("SHUTTING_DOWN").with("message", "Shutting down."));
        self.event_log.close();
        self.exit_result.unwrap_or(Ok(())).map_err(Failure::running)
    }

    fn log_listening(&self) {
        let mut line = EventLine::new("LISTENING")
            .with("address", self.options.address)
            .with("config", self.options.config.as_str())
            .with("quorum", majority(self.options.seeds.len()))
            .with("http", self.options.http.map_or_else(|| "off".to_owned(), |at| at.to_string()));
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
        self.event_log.log(&line);
    }

    /// Continues at `address` with a new run ID. The event log is reopened, because its lines and its file names
    /// contain the address.
    fn move_to(&mut self, address: Address, listener: Option<Bound>) -> io::Result<()> {
        if let Some(listener) = listener {
            self.local_address.send_replace(listener.local_addr()?);
            self._accepting = accept_on(listener, &self.options.auth, &self.node_events.0)?;
        }
        let event_log = EventLog::open(Role::Peer, address, &self.options.journal)?;
        std::mem::replace(&mut self.event_log, event_log).close();
        self.options.address = address;
        self.member_address.send_replace(address);
        self.probing.prober =
            Prober::new(address, Arc::clone(&self.probing.pinger), self.options.auth.clone());
        self.update_credentials();
        self.log_listening();
        self.step(Input::Moved(address));
        Ok(())
    }

    /// Gives the current address and the latest token to the sessions that this peer's HTTP server opens.
    fn update_credentials(&self) {
        let (member, token) = (Some(self.options.address), self.options.core.token.clone());
        self.options.auth.set_credentials(Credentials { member, token });
    }

    /// Returns the status line for a service manager.
    fn service_status(&self) -> &'static str {
        match (self.core.member(), self.core.is_ready()) {
            (None, _) => "joining",
            (Some(_), true) => "ready",
            (Some(_), false) => "not ready; the seeds have no quorum or grant no lease",
        }
    }

    /// Reads the system clock, checks for resource shortages and wakes the core. The checks run only here, when the loop
    /// is idle.
    fn handle_deadline(&mut self) {
        self.core.note_system_time(self.clock.now(), wall());
        for (warning, detail) in resource_warnings(self.clock.now(), &self.event_log) {
            self.core.set_warning(warning, detail);
        }
        self.denials.poll(self.clock.now()).inspect(|line| self.event_log.log(line));
        self.step(Input::Wake);
    }

    /// Handles a batch from each queue. Batching lets the resulting frames go out together. The limit keeps a flood of
    /// frames from starving probe results and new connections.
    fn drain_queues(&mut self) {
        self.drain_inbox(BATCH_MAX);
        for _ in 0..BATCH_MAX {
            match self.node_events.1.try_recv() {
                Ok(arrival) if self.exit_result.is_none() => self.handle_node_event(arrival),
                Ok(_) | Err(_) => break,
            }
        }
    }

    fn drain_inbox(&mut self, most: usize) {
        for _ in 0..most {
            match self.inbox.1.try_recv() {
                Ok((key, event)) if self.exit_result.is_none() => self.handle_event(key, event),
                Ok(_) | Err(_) => break,
            }
        }
    }

    /// Handles a batch of gossip that begins with `first`, if that is given. Returns whether more may be waiting.
    fn handle_gossip(&mut self, mut first: Option<QueuedGossip<ConnectionKey>>) -> bool {
        let (mut bytes, started) = (0, self.clock.now());
        while bytes == 0 || bytes < GOSSIP_BATCH_BYTES && self.clock.now().since(started) < GOSSIP_BATCH_TIME
        {
            let Some(gossip) = first.take().or_else(|| self.gossip.1.try_recv().ok()) else { return false };
            // The link's handshake may be among these events.
            self.drain_inbox(self.inbox.1.len());
            if self.exit_result.is_some() {
                return false;
            }
            bytes += gossip.bytes();
            self.handle_event(
                gossip.key,
                ConnectionEvent::Message { wire: gossip.wire, message: gossip.message },
            );
        }
        true
    }

    /// Closes all connections and waits briefly for their last frames to be written.
    async fn flush_and_close(&mut self) {
        let connections = std::mem::take(&mut self.connections);
        connections.values().for_each(|connection| connection.outbox.close());
        drop(connections);
        drop(std::mem::take(&mut self.sessions));
        let (sender, mut inbox) = std::mem::replace(&mut self.inbox, mpsc::channel(1));
        drop(sender);
        // A connection does not end while its gossip is queued.
        self.gossip = mpsc::unbounded_channel();
        // Each connection's tasks hold a sender, so the inbox closes when all have ended.
        let all_ended = async { while inbox.recv().await.is_some() {} };
        let _ = timeout(FLUSH_TIME_MAX, all_ended).await;
    }

    // ---- the core ----

    fn step(&mut self, input: Input) {
        let now = self.clock.now();
        #[cfg(not(coterie_simulated))]
        let effects = self.core.step(now, input);
        #[cfg(coterie_simulated)]
        let effects = super::tap::step(&mut self.core, self.options.address, now, input);
        self.services.publish(&self.core);
        self.topics.publish(&self.core);
        self.campaigns.set_leaders(self.core.known_leaders());
        let is_complete = self.core.complete_catalog().is_some();
        if !std::mem::replace(&mut self.app.is_view_complete, is_complete) && is_complete {
            let _ = self.app.events.send(PeerEvent::Complete);
        }
        for effect in effects {
            self.perform(effect);
        }
        if std::mem::replace(&mut self.run_id, self.core.run_id()) != self.core.run_id() {
            self.rotate_key();
        }
        self.publish_exit_statement();
        self.contact.publish(&self.core);
    }

    /// Signs a new statement after each admission, and after a recovery has renamed the cluster.
    fn publish_exit_statement(&self) {
        let (Some(cluster), Some(member)) = (self.core.cluster(), self.core.member()) else { return };
        let is_current =
            |it: &ExitStatement| (it.cluster, it.member, it.run_id) == (cluster, member, self.run_id);
        if !self.exit_statement.borrow().as_ref().is_some_and(is_current) {
            self.exit_statement.send_replace(self.core.exit_statement());
        }
    }
}

/// Starts the task that accepts the connections of `socket`. Dropping the result closes the socket.
fn accept_on(socket: Bound, auth: &Authenticator, to: &mpsc::Sender<NodeEvent>) -> io::Result<JoinSet<()>> {
    let mut accepting = JoinSet::new();
    accepting.spawn(listener::accept_and_report(
        tcp::adopt(socket)?,
        auth.clone(),
        to.clone(),
        NodeEvent::Accepted,
        Some(|denial| NodeEvent::Own(own_event::OwnEvent::Denied(denial))),
    ));
    Ok(accepting)
}

/// Returns the next console line. Never completes if there is no console or the console has ended.
async fn next_line(lines: &mut Option<mpsc::Receiver<String>>) -> Option<String> {
    if let Some(receiver) = lines
        && let Some(line) = receiver.recv().await
    {
        return Some(line);
    }
    *lines = None;
    std::future::pending().await
}
