//! The connections that carry Raft's RPCs between seeds.
//!
//! Raft has its own connections and its own thread. Otherwise heartbeats would queue behind the frames of thousands of
//! sessions, and the leader would be deposed. Each seed sends requests on the connections that it has dialled.
//!
//! The mesh handshake establishes and checks the identity of the other seed. A Raft connection therefore never outlives
//! the mesh connection that it depends on.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::INBOX_FRAMES_MAX;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::connection::{self, Handover};
use coterie_common::net::{Authenticator, ConnectionEvent, Outbox, Overflow, Stream};
use coterie_common::wire::message::{LogHello, LogMessage};
use coterie_common::{Address, Message, Wire, wire::codec};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::dial::{dial, redial_backoff};
use crate::raft::network::PIPELINE_CALLS_MAX;
use crate::raft::{Consensus, Store};

/// The number of requests that may queue: a full pipeline, and as many others. Their senders retry them.
const CALLS_MAX: usize = 2 * PIPELINE_CALLS_MAX;

/// This seed's end of a Raft connection.
#[derive(Clone)]
pub(super) struct RaftEndpoint {
    /// The address at which this seed listens.
    pub(super) me: Address,
    /// The hello that identifies both ends.
    pub(super) hello: LogHello,
    /// The store, which shows whether this seed's log already belongs to a cluster (has a history).
    pub(super) store: Store,
    /// The authenticator for the connection.
    pub(super) auth: Authenticator,
}

impl RaftEndpoint {
    fn send(&self, outbox: &Outbox, message: LogMessage) -> Result<(), Overflow> {
        // No request is urgent, because appends and snapshot fragments must keep their order.
        outbox.send(codec::encode(&Message::Log(message), Wire::Native, self.me), false)
    }

    fn send_hello(&mut self, outbox: &Outbox) -> Result<(), Overflow> {
        self.hello.has_history = self.store.history().is_some();
        self.send(outbox, LogMessage::Hello(self.hello))
    }
}

// ---- client ----

/// The client side of the Raft connection to one seed.
#[derive(Debug)]
pub(super) struct RaftClient {
    calls: mpsc::Sender<Call>,
    warning: watch::Receiver<Option<String>>,
    /// The task that dials and forwards requests. Dropping this field stops it.
    _task: JoinSet<()>,
}

#[derive(Debug)]
struct Call {
    request: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl RaftClient {
    /// Spawns a task on the Raft `thread` that keeps a connection to `seed` open.
    pub(super) fn open(thread: &Handle, seed: SeedEntry, own: RaftEndpoint) -> Self {
        let (calls, requests) = mpsc::channel(CALLS_MAX);
        let (warnings, warning) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn_on(run_client(seed, own, requests, warnings), thread);
        RaftClient { calls, warning, _task: task }
    }

    /// Queues a request until it can be sent. Drops `reply` if the queue is full or the connection fails.
    pub(super) fn call(&self, request: Bytes, reply: oneshot::Sender<Bytes>) {
        let _ = self.calls.try_send(Call { request, reply });
    }

    /// Returns why there is no connection, if connecting has failed more than once.
    pub(super) fn warning(&self) -> Option<String> {
        self.warning.borrow().clone()
    }
}

async fn run_client(
    seed: SeedEntry,
    mut own: RaftEndpoint,
    mut requests: mpsc::Receiver<Call>,
    warnings: watch::Sender<Option<String>>,
) {
    let mut backoff = redial_backoff();
    let mut pause = Duration::ZERO;
    loop {
        let ended = match dial(&own.auth, seed.clone(), pause, &Notify::new()).await {
            Ok(stream) => forward_requests(stream, &mut own, &mut requests, &warnings).await,
            Err(reason) => Some(reason),
        };
        match ended {
            // Do not warn of the first failure. The mesh may be about to notice that the seed is gone.
            Some(reason) if !backoff.is_fresh() => {
                drop(warnings.send_replace(Some(format!("{seed} {reason}"))));
            }
            Some(_) => {}
            None => backoff.reset(),
        }
        pause = backoff.next_delay();
    }
}

/// Forwards requests until the connection ends. Returns an error text if the other end never sent its hello, or stopped
/// reading.
async fn forward_requests(
    stream: Stream,
    own: &mut RaftEndpoint,
    requests: &mut mpsc::Receiver<Call>,
    warnings: &watch::Sender<Option<String>>,
) -> Option<String> {
    let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
    let outbox = connection::spawn((), &own.auth, stream, inbox);
    let mut waiting = BTreeMap::<u64, oneshot::Sender<Bytes>>::new();
    let mut last = 0;
    let mut reason = Some("closed the connection".to_owned());
    let mut sent = own.send_hello(&outbox);
    while sent.is_ok() {
        tokio::select! {
            event = events.recv() => match event {
                Some(((), ConnectionEvent::Message { message: Message::Log(message), .. })) => match message {
                    LogMessage::Hello(_) => {
                        reason = None;
                        warnings.send_replace(None);
                    }
                    LogMessage::Reply { number, reply } => {
                        // The caller may have timed out.
                        let _ = waiting.remove(&number).map(|waiter| waiter.send(reply));
                    }
                    LogMessage::Request { .. } => {}
                },
                Some(((), ConnectionEvent::Ended(error))) => return reason.map(|reason| error.map_or(reason, |it| it.to_string())),
                Some(_) => {}
                None => return reason,
            },
            Some(Call { request, reply }) = requests.recv() => {
                if own.hello.has_history != own.store.history().is_some() {
                    sent = own.send_hello(&outbox);
                }
                last += 1;
                waiting.retain(|_, waiter| !waiter.is_closed());
                waiting.insert(last, reply);
                sent = sent.and_then(|()| own.send(&outbox, LogMessage::Request { number: last, request }));
            }
        }
    }
    outbox.abort();
    Some("is not reading from the connection".to_owned())
}

// ---- server ----

/// Spawns a task on the Raft `thread` that serves an inbound Raft connection. Dropping the result stops the task.
pub(super) fn spawn_server(
    thread: &Handle,
    own: RaftEndpoint,
    handover: Handover,
    running: watch::Receiver<Option<Consensus>>,
) -> JoinSet<()> {
    let mut task = JoinSet::new();
    task.spawn_on(run_server(own, handover, running), thread);
    task
}

async fn run_server(
    mut own: RaftEndpoint,
    handover: Handover,
    mut running: watch::Receiver<Option<Consensus>>,
) {
    let mut theirs = handover.hello;
    let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
    let Ok(outbox) = connection::resume((), handover, inbox) else { return };
    if own.send_hello(&outbox).is_err() {
        return;
    }
    // Requests stay queued until Raft has started.
    let consensus = running.wait_for(Option::is_some).await.map(|running| running.clone());
    let Ok(Some(consensus)) = consensus else { return };
    while let Some(((), event)) = events.recv().await {
        match event {
            ConnectionEvent::Message { message: Message::Log(message), .. } => match message {
                LogMessage::Hello(hello) => theirs.has_history = hello.has_history,
                LogMessage::Request { .. } if has_lost_data(theirs, &own.store) => {}
                LogMessage::Request { number, request } => {
                    let consensus = consensus.clone();
                    let own = own.clone();
                    let outbox = outbox.clone();
                    tokio::spawn(async move {
                        let reply = consensus.handle_request(request).await;
                        if own.send(&outbox, LogMessage::Reply { number, reply }).is_err() {
                            outbox.abort();
                        }
                    });
                }
                LogMessage::Reply { .. } => {}
            },
            ConnectionEvent::Progress(progress) if progress.is_inbound => {
                consensus.record_progress(theirs.from);
            }
            ConnectionEvent::Ended(_) => return,
            _ => {}
        }
    }
}

/// Whether the sender has lost its data, and so must not lead a seed that has a history. A cluster's first leader has
/// no history yet either, but the local history records its directory.
fn has_lost_data(theirs: LogHello, store: &Store) -> bool {
    !theirs.has_history
        && store.history().is_some_and(|history| !history.has_directory(theirs.from, theirs.directory_id))
}
