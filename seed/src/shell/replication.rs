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
use coterie_common::limits::INBOX_FRAMES_MAX;
use coterie_common::message::{LogHello, LogMessage};
use coterie_common::net::connection::{self, Handover};
use coterie_common::net::{ConnectionEvent, Guard, Outbox, Overflow, Stream};
use coterie_common::seed_list::SeedEntry;
use coterie_common::{Address, Backoff, Message, Wire};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::mesh::dial;
use crate::raft::{Consensus, Store};

/// The minimum and maximum backoff before a Raft connection is redialled.
const REDIAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The number of requests that may queue while there is no connection. openraft has only a few in flight per seed, and
/// retries them.
const CALLS_MAX: usize = 64;

/// This seed's end of a Raft connection.
#[derive(Clone)]
pub(super) struct OwnLog {
    /// The address at which this seed listens.
    pub(super) me: Address,
    /// The hello that identifies both ends.
    pub(super) hello: LogHello,
    /// The store, which shows whether this seed has a history.
    pub(super) store: Store,
    /// The authenticator for the connection.
    pub(super) guard: Guard,
}

impl OwnLog {
    fn say(&self, outbox: &Outbox, message: LogMessage) -> Result<(), Overflow> {
        outbox.say(&Message::Log(message), Wire::Native, self.me)
    }

    fn greet(&mut self, outbox: &Outbox) -> Result<(), Overflow> {
        self.hello.has_history = self.store.history().is_some();
        self.say(outbox, LogMessage::Hello(self.hello))
    }
}

// ---- client ----

/// The client side of the Raft connection to one seed.
#[derive(Debug)]
pub(super) struct Route {
    calls: mpsc::Sender<Call>,
    trouble: watch::Receiver<Option<String>>,
    /// The task that dials and forwards requests. Dropping this field stops it.
    _carrying: JoinSet<()>,
}

#[derive(Debug)]
struct Call {
    request: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl Route {
    /// Spawns a task on the Raft `thread` that keeps a connection to `seed` open.
    pub(super) fn open(thread: &Handle, seed: SeedEntry, own: OwnLog) -> Self {
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let (troubles, trouble) = watch::channel(None);
        let mut carrying = JoinSet::new();
        carrying.spawn_on(carry(seed, own, called, troubles), thread);
        Route { calls, trouble, _carrying: carrying }
    }

    /// Queues a request until it can be sent. Drops `reply` if the queue is full or the connection fails.
    pub(super) fn ask(&self, request: Bytes, reply: oneshot::Sender<Bytes>) {
        let _ = self.calls.try_send(Call { request, reply });
    }

    /// Returns why there is no connection, if connecting has failed more than once.
    pub(super) fn trouble(&self) -> Option<String> {
        self.trouble.borrow().clone()
    }
}

async fn carry(
    seed: SeedEntry,
    mut own: OwnLog,
    mut called: mpsc::Receiver<Call>,
    troubles: watch::Sender<Option<String>>,
) {
    let mut backoff = Backoff::new(REDIAL.0, REDIAL.1);
    let mut pause = Duration::ZERO;
    loop {
        let ended = match dial(&own.guard, seed.clone(), pause, &Notify::new()).await {
            Ok(stream) => ask_on(stream, &mut own, &mut called, &troubles).await,
            Err(why) => Some(why),
        };
        match ended {
            // Do not warn of the first failure. The mesh may be about to notice that the seed is gone.
            Some(why) if !backoff.is_fresh() => drop(troubles.send_replace(Some(format!("{seed} {why}")))),
            Some(_) => {}
            None => backoff.reset(),
        }
        pause = backoff.pause();
    }
}

/// Forwards requests until the connection ends. Returns an error text if the other end never sent its hello, or stopped
/// reading.
async fn ask_on(
    stream: Stream,
    own: &mut OwnLog,
    called: &mut mpsc::Receiver<Call>,
    troubles: &watch::Sender<Option<String>>,
) -> Option<String> {
    let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
    let outbox = connection::spawn((), &own.guard, stream, inbox);
    let mut waiting = BTreeMap::<u64, oneshot::Sender<Bytes>>::new();
    let mut last = 0;
    let mut why = Some("closed the connection".to_owned());
    let mut said = own.greet(&outbox);
    while said.is_ok() {
        tokio::select! {
            event = events.recv() => match event {
                Some(((), ConnectionEvent::Message { message: Message::Log(message), .. })) => match message {
                    LogMessage::Hello(_) => {
                        why = None;
                        troubles.send_replace(None);
                    }
                    LogMessage::Reply { number, reply } => {
                        // The caller may have timed out.
                        let _ = waiting.remove(&number).map(|waits| waits.send(reply));
                    }
                    LogMessage::Request { .. } => {}
                },
                Some(((), ConnectionEvent::Ended(error))) => return why.map(|why| error.unwrap_or(why)),
                Some(_) => {}
                None => return why,
            },
            Some(Call { request, reply }) = called.recv() => {
                if own.hello.has_history != own.store.history().is_some() {
                    said = own.greet(&outbox);
                }
                last += 1;
                waiting.retain(|_, waits| !waits.is_closed());
                waiting.insert(last, reply);
                said = said.and_then(|()| own.say(&outbox, LogMessage::Request { number: last, request }));
            }
        }
    }
    outbox.cut();
    Some("is not reading from the connection".to_owned())
}

// ---- server ----

/// Spawns a task on the Raft `thread` that serves an inbound Raft connection. Dropping the result stops the task.
pub(super) fn answering(
    thread: &Handle,
    own: OwnLog,
    handover: Handover,
    running: watch::Receiver<Option<Consensus>>,
) -> JoinSet<()> {
    let mut answering = JoinSet::new();
    answering.spawn_on(answer(own, handover, running), thread);
    answering
}

async fn answer(mut own: OwnLog, handover: Handover, mut running: watch::Receiver<Option<Consensus>>) {
    let mut theirs = handover.hello;
    let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
    let Ok(outbox) = connection::resume((), handover, inbox) else { return };
    if own.greet(&outbox).is_err() {
        return;
    }
    // Requests stay queued until Raft has started.
    let consensus = running.wait_for(Option::is_some).await.map(|running| running.clone());
    let Ok(Some(consensus)) = consensus else { return };
    while let Some(((), event)) = events.recv().await {
        match event {
            ConnectionEvent::Message { message: Message::Log(message), .. } => match message {
                LogMessage::Hello(hello) => theirs.has_history = hello.has_history,
                LogMessage::Request { .. } if leads_nobody(theirs, &own.store) => {}
                LogMessage::Request { number, request } => {
                    let consensus = consensus.clone();
                    let own = own.clone();
                    let outbox = outbox.clone();
                    tokio::spawn(async move {
                        let reply = consensus.answer(request).await;
                        if own.say(&outbox, LogMessage::Reply { number, reply }).is_err() {
                            outbox.cut();
                        }
                    });
                }
                LogMessage::Reply { .. } => {}
            },
            ConnectionEvent::Ended(_) => return,
            _ => {}
        }
    }
}

/// Whether the sender has lost its data, and so must not lead a seed that has a history. A cluster's first leader has
/// no history yet either, but the local history records its directory.
fn leads_nobody(theirs: LogHello, store: &Store) -> bool {
    !theirs.has_history
        && store.history().is_some_and(|history| !history.is_seated(theirs.from, theirs.directory_id))
}
