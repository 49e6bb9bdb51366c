//! What the logs of the seeds say to each other.
//!
//! They say it on connections of their own and on a thread of their own: a leader whose heartbeats wait behind the
//! frames of thousands of sessions is voted out. Each seed asks on the connections that it has opened. Who speaks there
//! was said on the mesh, and checked; so none of them outlives the connection of the mesh that stands for it.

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

/// How long to wait before a seed's log is dialled again.
const REDIAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// What may wait until the connection is there. openraft asks each seed a few things at a time, and each again.
const CALLS_MAX: usize = 64;

/// This seed's log, as another one meets it.
#[derive(Clone)]
pub(super) struct OwnLog {
    /// Where this seed listens.
    pub(super) me: Address,
    /// Who speaks, and with whom.
    pub(super) hello: LogHello,
    /// What tells whether it has a history.
    pub(super) store: Store,
    /// Who may be at the other end.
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

// ---- asking ----

/// The way to another seed's log.
#[derive(Debug)]
pub(super) struct Route {
    calls: mpsc::Sender<Call>,
    trouble: watch::Receiver<Option<String>>,
    /// Dials, and carries what is asked, for as long as this lives.
    _carrying: JoinSet<()>,
}

#[derive(Debug)]
struct Call {
    request: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl Route {
    /// One to `seed`, which is dialled on the log's `thread` whenever there is no connection.
    pub(super) fn open(thread: &Handle, seed: SeedEntry, own: OwnLog) -> Self {
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let (troubles, trouble) = watch::channel(None);
        let mut carrying = JoinSet::new();
        carrying.spawn_on(carry(seed, own, called, troubles), thread);
        Route { calls, trouble, _carrying: carrying }
    }

    /// Asks; while a connection is made, that waits. Where no answer can come, `reply` is dropped.
    pub(super) fn ask(&self, request: Bytes, reply: oneshot::Sender<Bytes>) {
        let _ = self.calls.try_send(Call { request, reply });
    }

    /// Why there is no connection, where it failed more than once.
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
            // It may have taken this long to hear that the other seed is gone.
            Some(why) if !backoff.is_fresh() => drop(troubles.send_replace(Some(format!("{seed} {why}")))),
            Some(_) => {}
            None => backoff.reset(),
        }
        pause = backoff.pause();
    }
}

/// Carries what is asked until the connection ends. Says why, if the other end never took it.
async fn ask_on(
    stream: Stream,
    own: &mut OwnLog,
    called: &mut mpsc::Receiver<Call>,
    troubles: &watch::Sender<Option<String>>,
) -> Option<String> {
    let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
    let outbox = connection::spawn((), &own.guard, stream, inbox);
    let (mut waiting, mut last) = (BTreeMap::<u64, oneshot::Sender<Bytes>>::new(), 0);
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
                        // Who asked may wait no longer.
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

// ---- answering ----

/// Answers on the log's `thread` what another seed's log asks on a connection that it has opened, for as long as what
/// this returns lives.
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
    // Until it runs, what is asked waits.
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

/// Whether the other seed has lost its directory, and may lead nobody with a history. A cluster's first leader has
/// none yet either, but this history names it.
fn leads_nobody(theirs: LogHello, store: &Store) -> bool {
    !theirs.has_history
        && store.history().is_some_and(|history| !history.is_seated(theirs.from, theirs.directory_id))
}
