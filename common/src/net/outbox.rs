//! What is sent on a connection and not written yet.
//!
//! What is said is written in its order. But where much waits already, what is urgent goes first: a neighbour must not
//! be taken for dead because a view, or a flood of gossip, is on its way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::timeout;

use super::connection::ConnectionEvent;
use super::stream::WriteHalf;
use crate::limits::{MESSAGE_BYTES_MAX, OUTBOX_BYTES_MAX, OUTBOX_FRAMES_MAX, WRITE_TIME_MAX};
use crate::pieces::{Piece, cut};
use crate::{Address, Message, Wire, codec};

/// What is gathered for one write at most; where so much waits, what is urgent overtakes it.
pub(super) const WRITE_BYTES: usize = 64 << 10;

/// A buffer as large as this is kept for the next write: a node has thousands of connections.
const KEPT_BYTES: usize = 4 << 10;

enum Out {
    Frames(Bytes),
    /// A long message, whose parts others must not come between.
    Pieces(Vec<Piece>),
    Piece(Piece),
    /// Frames that may go before those that wait.
    Urgent(Bytes),
    Mark,
    Finish(Finish),
}

/// What becomes of a connection when all is written.
enum Finish {
    Close,
    /// Nothing more is written here: it goes on elsewhere.
    GiveBack(oneshot::Sender<WriteHalf>),
}

/// What is sent and not written yet.
#[derive(Debug, Default)]
struct Unwritten {
    bytes: AtomicUsize,
    frames: AtomicUsize,
}

impl Unwritten {
    fn add(&self, frames: usize, bytes: usize) -> Result<(), Overflow> {
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let frames = self.frames.fetch_add(frames, Ordering::Relaxed) + frames;
        if bytes > OUTBOX_BYTES_MAX || frames > OUTBOX_FRAMES_MAX { Err(Overflow) } else { Ok(()) }
    }

    fn remove(&self, frames: usize, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.frames.fetch_sub(frames, Ordering::Relaxed);
    }
}

/// Where to send to a connection. It ends when this is dropped, or closed.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// Bounded by what is unwritten.
    queue: mpsc::UnboundedSender<Out>,
    unwritten: Arc<Unwritten>,
    closing: Arc<Notify>,
    cut: Arc<Notify>,
    remote: Option<Address>,
    is_from_this_host: bool,
}

/// The outbox is full: the remote does not read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("send queue is full: more than {OUTBOX_BYTES_MAX} bytes or {OUTBOX_FRAMES_MAX} frames")]
pub struct Overflow;

impl Outbox {
    /// One of a connection with `remote`, and what is to be written of it.
    pub(super) fn new(
        remote: Option<Address>,
        is_from_this_host: bool,
        closing: Arc<Notify>,
    ) -> (Self, Lanes) {
        let (queue, sent) = mpsc::unbounded_channel();
        let unwritten = Arc::new(Unwritten::default());
        let cut = Arc::new(Notify::new());
        let urgent = VecDeque::new();
        let others = VecDeque::new();
        let lanes = Lanes { sent, urgent, others, unwritten: Arc::clone(&unwritten), cut: Arc::clone(&cut) };
        (Outbox { queue, unwritten, closing, cut, remote, is_from_this_host }, lanes)
    }

    /// Where the other end is, for people.
    pub fn remote(&self) -> String {
        self.remote.map_or_else(|| "an unknown address".to_owned(), |remote| remote.to_string())
    }

    /// Whether the other end is a program on this host. No kernel takes packets from outside that claim to be its own;
    /// but behind a proxy that runs here there may be anybody.
    pub fn is_from_this_host(&self) -> bool {
        self.is_from_this_host
    }

    /// Sends encoded frames: after all that was sent before, unless they are urgent and much waits.
    pub fn send(&self, frames: Bytes, is_urgent: bool) -> Result<(), Overflow> {
        if frames.is_empty() {
            return Ok(());
        }
        if let Some(pieces) = cut(&frames) {
            self.unwritten.add(pieces.len(), pieces.iter().map(Piece::bytes).sum())?;
            let _ = self.queue.send(Out::Pieces(pieces));
            return Ok(());
        }
        // Where little waits the order stays, whatever it is.
        let overtakes = is_urgent && self.unwritten() >= WRITE_BYTES;
        self.unwritten.add(1, frames.len())?;
        let _ = self.queue.send(if overtakes { Out::Urgent(frames) } else { Out::Frames(frames) });
        Ok(())
    }

    /// How many bytes wait to be written.
    fn unwritten(&self) -> usize {
        self.unwritten.bytes.load(Ordering::Relaxed)
    }

    /// Whether so many bytes wait to be written, or as large a part of the frames that may.
    pub fn has_waiting(&self, bytes: usize) -> bool {
        let frames = bytes * (OUTBOX_FRAMES_MAX / 1_024) / (OUTBOX_BYTES_MAX / 1_024);
        self.unwritten() >= bytes || self.unwritten.frames.load(Ordering::Relaxed) >= frames
    }

    /// Sends a message, as `me` says it in `wire`.
    pub fn say(&self, message: &Message, wire: Wire, me: Address) -> Result<(), Overflow> {
        let frames = codec::encode(message, wire, me);
        if wire == Wire::Native && frames.len() > MESSAGE_BYTES_MAX {
            // The other end would close the connection over it; limits further up keep this from happening.
            tracing::error!(
                "dropped an outgoing message of {} bytes; the limit is {MESSAGE_BYTES_MAX} bytes",
                frames.len()
            );
            return Ok(());
        }
        self.send(frames, message.is_urgent())
    }

    /// Asks for [`ConnectionEvent::Drained`] when everything sent before is written.
    pub fn mark(&self) {
        // A connection that has ended says so by itself.
        let _ = self.queue.send(Out::Mark);
    }

    /// Closes the connection when everything sent before is written.
    pub fn close(&self) {
        let _ = self.queue.send(Out::Finish(Finish::Close));
    }

    /// How the task that reads can have back what writes. It keeps no connection open.
    pub(super) fn recall(&self) -> Recall {
        Recall(self.queue.downgrade())
    }

    /// Closes the connection now: the remote does not read what was sent before.
    pub fn cut(&self) {
        self.cut.notify_one();
        self.closing.notify_one();
    }
}

/// See [`Outbox::recall`].
pub(super) struct Recall(mpsc::WeakUnboundedSender<Out>);

impl Recall {
    /// The half that writes, once it has written what was sent. None, if the connection is being closed.
    pub(super) async fn write_half(self) -> Option<WriteHalf> {
        let (give, given) = oneshot::channel();
        self.0.upgrade()?.send(Out::Finish(Finish::GiveBack(give))).ok()?;
        given.await.ok()
    }
}

/// What was sent, in the order in which it is to be written.
pub(super) struct Lanes {
    sent: mpsc::UnboundedReceiver<Out>,
    urgent: VecDeque<Bytes>,
    others: VecDeque<Out>,
    unwritten: Arc<Unwritten>,
    cut: Arc<Notify>,
}

impl Lanes {
    /// The next, once there is one. None when nothing is sent any more and all is written.
    async fn next(&mut self) -> Option<Out> {
        if let Some(next) = self.next_waiting() {
            return Some(next);
        }
        match self.sent.recv().await? {
            Out::Pieces(pieces) => {
                self.others.extend(pieces.into_iter().map(Out::Piece));
                self.others.pop_front()
            }
            out => Some(out),
        }
    }

    /// The next of those that wait already.
    fn next_waiting(&mut self) -> Option<Out> {
        // All that was sent, for what is urgent may be the last of it.
        while let Ok(out) = self.sent.try_recv() {
            match out {
                Out::Urgent(frames) => self.urgent.push_back(frames),
                Out::Pieces(pieces) => self.others.extend(pieces.into_iter().map(Out::Piece)),
                other => self.others.push_back(other),
            }
        }
        self.urgent.pop_front().map(Out::Frames).or_else(|| self.others.pop_front())
    }
}

/// Writes what is sent, until the outbox is closed or cut, or the other end takes nothing.
pub(super) async fn write<K: Copy>(
    key: K,
    write: WriteHalf,
    lanes: Lanes,
    inbox: mpsc::Sender<(K, ConnectionEvent)>,
) {
    let cut = Arc::clone(&lanes.cut);
    tokio::select! {
        () = write_all(key, write, lanes, inbox) => {}
        () = cut.notified() => {}
    }
}

async fn write_all<K: Copy>(
    key: K,
    mut write: WriteHalf,
    mut lanes: Lanes,
    inbox: mpsc::Sender<(K, ConnectionEvent)>,
) {
    let mut gathered = BytesMut::new();
    while let Some(first) = lanes.next().await {
        let mut next = Some(first);
        let mut frames = 0;
        let mut marked = false;
        let mut end = None;
        while let Some(out) = next {
            match out {
                Out::Frames(more) | Out::Urgent(more) => {
                    gathered.extend_from_slice(&more);
                    frames += 1;
                }
                Out::Piece(Piece { head, part }) => {
                    gathered.extend_from_slice(&head);
                    gathered.extend_from_slice(&part);
                    frames += 1;
                }
                Out::Pieces(_) => unreachable!("they are taken apart before"),
                Out::Mark => marked = true,
                Out::Finish(it) => end = Some(it),
            }
            next = if end.is_some() || gathered.len() >= WRITE_BYTES { None } else { lanes.next_waiting() };
        }
        // What is encrypted may wait in the connection itself, and goes with this.
        let written = async { write.write_all(&gathered).await.and(write.flush().await) };
        if !matches!(timeout(WRITE_TIME_MAX, written).await, Ok(Ok(()))) {
            return;
        }
        lanes.unwritten.remove(frames, gathered.len());
        gathered.clear();
        if gathered.capacity() > KEPT_BYTES && lanes.unwritten.frames.load(Ordering::Relaxed) == 0 {
            gathered = BytesMut::new();
        }
        if marked {
            let _ = inbox.send((key, ConnectionEvent::Drained)).await;
        }
        match end {
            None => {}
            Some(Finish::Close) => break,
            Some(Finish::GiveBack(to)) => {
                // Where nobody waits for it any more, it is dropped, and that closes it.
                let _ = to.send(write);
                return;
            }
        }
    }
    let _ = write.shutdown().await;
}
