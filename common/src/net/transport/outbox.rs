//! The bounded send queue of a connection, and the task that writes it.
//!
//! Frames are written in order, except that urgent frames overtake a large backlog. Otherwise a view or a flood of
//! gossip could delay a ping long enough to cause a false suspicion.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::meter::Meter;
use super::stream::WriteHalf;
use super::violation::Violation;
use crate::base::clock::Clock;
use crate::base::limits::{BACKUP_BYTES_MAX, OUTBOX_BYTES_MAX, OUTBOX_FRAMES_MAX, WRITE_TIME_MAX};
use crate::net::platform::SendQueue;
use crate::wire::fragment::{Fragment, split};
use crate::wire::transfer::{Lag, PROGRESS_INTERVAL, Progress};
use crate::{Address, Instant, Message, Wire, wire::codec};

/// The batch size of one write, and the backlog at which urgent frames overtake others.
pub(super) const WRITE_BYTES: usize = 64 << 10;

/// The largest write buffer that an idle connection keeps. It is small because a node has thousands of connections.
const KEPT_BYTES: usize = 4 << 10;

/// The size from which the writer follows data through the kernel's queue. A long link always has a few pings in flight.
const FOLLOWED_BYTES: u64 = 4 << 10;

/// An event on a connection.
#[derive(Debug)]
pub enum ConnectionEvent {
    /// A message arrived.
    Message {
        /// The message's encoding.
        wire: Wire,
        /// The message.
        message: Message,
    },
    /// A long message is under way. The event is dropped if the inbox is full.
    Progress(Progress),
    /// Everything sent before [`Outbox::mark`] has been written.
    Drained,
    /// The connection ended. It has the remote end's protocol violation, if there was one.
    Ended(Option<Violation>),
}

/// An item in the queue from an [`Outbox`] to its writer task.
enum Out {
    Frames(Bytes),
    /// The fragments of a long message, queued together so that no other message's fragments come between them.
    Fragments(Vec<Fragment>),
    Fragment(Fragment),
    /// Frames that overtake the backlog.
    Urgent(Bytes),
    /// A request for [`ConnectionEvent::Drained`].
    Mark,
    Finish(Finish),
}

/// The action to take after all queued frames are written.
enum Finish {
    Close,
    /// Returns the write half for a handover.
    GiveBack(oneshot::Sender<WriteHalf>),
}

/// The bytes and frames that are queued and not yet written.
#[derive(Debug, Default)]
struct Unwritten {
    bytes: AtomicUsize,
    frames: AtomicUsize,
    /// The bytes that may be queued beyond `OUTBOX_BYTES_MAX`.
    extra_bytes: AtomicUsize,
    yields_between_fragments: AtomicBool,
}

impl Unwritten {
    fn add(&self, frames: usize, bytes: usize) -> Result<(), Overflow> {
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let frames = self.frames.fetch_add(frames, Ordering::Relaxed) + frames;
        let bytes_max = OUTBOX_BYTES_MAX + self.extra_bytes.load(Ordering::Relaxed);
        if bytes > bytes_max || frames > OUTBOX_FRAMES_MAX { Err(Overflow) } else { Ok(()) }
    }

    fn remove(&self, frames: usize, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.frames.fetch_sub(frames, Ordering::Relaxed);
    }
}

/// The sending handle of a connection. The connection ends when it is closed or its last clone is dropped.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// The queue, which is bounded by the limits on `unwritten`.
    queue: mpsc::UnboundedSender<Out>,
    unwritten: Arc<Unwritten>,
    closing: Arc<Notify>,
    abort: Arc<Notify>,
    remote: Option<Address>,
    is_from_this_host: bool,
    /// Set by the reader or the writer before the connection ends.
    pub(super) timed_out: Arc<AtomicBool>,
}

/// The error for a full outbox, which means that the remote end is not reading.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("send queue is full: more than {OUTBOX_BYTES_MAX} bytes or {OUTBOX_FRAMES_MAX} frames")]
pub struct Overflow;

impl Outbox {
    /// Creates the outbox for a connection with `remote`, and the receiving side for the writer task.
    pub(super) fn new(
        remote: Option<Address>,
        is_from_this_host: bool,
        closing: Arc<Notify>,
    ) -> (Self, Lanes) {
        let (queue, sent) = mpsc::unbounded_channel();
        let unwritten = Arc::new(Unwritten::default());
        let abort = Arc::new(Notify::new());
        let urgent = VecDeque::new();
        let others = VecDeque::new();
        let lanes =
            Lanes { sent, urgent, others, unwritten: Arc::clone(&unwritten), abort: Arc::clone(&abort) };
        (
            Outbox { queue, unwritten, closing, abort, remote, is_from_this_host, timed_out: Arc::default() },
            lanes,
        )
    }

    /// Returns the remote address, formatted for messages.
    pub fn remote(&self) -> String {
        self.remote.map_or_else(|| "an unknown address".to_owned(), |remote| remote.to_string())
    }

    /// Returns whether the remote end is on this host.
    ///
    /// Kernels drop outside packets with a local source address. A local proxy can still relay any client.
    pub fn is_from_this_host(&self) -> bool {
        self.is_from_this_host
    }

    /// Queues encoded frames. They follow all earlier frames, unless they are urgent and the backlog is large.
    pub fn send(&self, frames: Bytes, is_urgent: bool) -> Result<(), Overflow> {
        if frames.is_empty() {
            return Ok(());
        }
        if let Some(fragments) = split(&frames) {
            self.unwritten.add(fragments.len(), fragments.iter().map(Fragment::bytes).sum())?;
            let _ = self.queue.send(Out::Fragments(fragments));
            return Ok(());
        }
        // With a small backlog, even urgent frames keep their order.
        let overtakes = is_urgent && self.unwritten() >= WRITE_BYTES;
        self.unwritten.add(1, frames.len())?;
        let _ = self.queue.send(if overtakes { Out::Urgent(frames) } else { Out::Frames(frames) });
        Ok(())
    }

    /// Returns the number of queued bytes.
    pub fn unwritten(&self) -> usize {
        self.unwritten.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the queue holds at least `bytes`, or the same fraction of the frame limit as `bytes` is of the
    /// byte limit.
    pub fn has_backlog(&self, bytes: usize) -> bool {
        let frames = bytes * (OUTBOX_FRAMES_MAX / 1_024) / (OUTBOX_BYTES_MAX / 1_024);
        self.unwritten() >= bytes || self.unwritten.frames.load(Ordering::Relaxed) >= frames
    }

    /// Encodes `message` from the sender `me` for `wire`, and queues it.
    pub fn send_message(&self, message: &Message, wire: Wire, me: Address) -> Result<(), Overflow> {
        self.send_encoded(message, wire, codec::encode(message, wire, me))
    }

    /// Queues `frames`, which are the form of `message` for `wire`.
    pub fn send_encoded(&self, message: &Message, wire: Wire, frames: Bytes) -> Result<(), Overflow> {
        let limit = message.bytes_max();
        if wire == Wire::Native && frames.len() > limit {
            // The receiver would close the connection. The limits on views and content should prevent this.
            tracing::error!(
                "dropped an outgoing message of {} bytes; the limit is {limit} bytes",
                frames.len()
            );
            return Ok(());
        }
        self.send(frames, message.is_urgent())
    }

    /// Requests a [`ConnectionEvent::Drained`] for when all earlier frames are written.
    pub fn mark(&self) {
        // If the connection has ended, the owner receives `Ended` instead.
        let _ = self.queue.send(Out::Mark);
    }

    /// Closes the connection after all earlier frames are written.
    pub fn close(&self) {
        let _ = self.queue.send(Out::Finish(Finish::Close));
    }

    /// Returns a handle by which the reader task can reclaim the write half. It does not keep the connection open.
    pub(super) fn recall(&self) -> Recall {
        Recall(self.queue.downgrade())
    }

    /// Lets the queue hold a whole backup beside its usual limit. Call it only for an operator's connection.
    pub fn allow_backup(&self) {
        self.unwritten.extra_bytes.store(BACKUP_BYTES_MAX, Ordering::Relaxed);
    }

    /// Lets the thread's other tasks run between two fragments. The kernel may accept megabytes without blocking.
    ///
    /// Use it only where long messages are rare, because the sender could otherwise outrun the writer.
    pub fn yield_between_fragments(&self) {
        self.unwritten.yields_between_fragments.store(true, Ordering::Relaxed);
    }

    /// Returns whether this host has ended the connection because it made no progress.
    pub fn has_timed_out(&self) -> bool {
        self.timed_out.load(Ordering::Relaxed)
    }

    /// Closes the connection at once, and discards the queued frames.
    pub fn abort(&self) {
        self.abort.notify_one();
        self.closing.notify_one();
    }
}

/// A handle by which the reader task takes the write half from the writer task, for a handover.
pub(super) struct Recall(mpsc::WeakUnboundedSender<Out>);

impl Recall {
    /// Returns the write half after the queued frames are written, or `None` if the connection is closing.
    pub(super) async fn write_half(self) -> Option<WriteHalf> {
        let (give, given) = oneshot::channel();
        self.0.upgrade()?.send(Out::Finish(Finish::GiveBack(give))).ok()?;
        given.await.ok()
    }
}

/// The writer task's side of the outbox, which yields urgent frames first.
pub(super) struct Lanes {
    sent: mpsc::UnboundedReceiver<Out>,
    urgent: VecDeque<Bytes>,
    others: VecDeque<Out>,
    unwritten: Arc<Unwritten>,
    abort: Arc<Notify>,
}

impl Lanes {
    /// Waits for the next item. Returns `None` when the queue is empty and all senders are gone.
    async fn next(&mut self) -> Option<Out> {
        if let Some(next) = self.next_waiting() {
            return Some(next);
        }
        match self.sent.recv().await? {
            Out::Fragments(fragments) => {
                self.others.extend(fragments.into_iter().map(Out::Fragment));
                self.others.pop_front()
            }
            out => Some(out),
        }
    }

    fn should_yield(&self) -> bool {
        matches!(self.others.front(), Some(Out::Fragment(_)))
            && self.unwritten.yields_between_fragments.load(Ordering::Relaxed)
    }

    /// Returns the next item that is already queued.
    fn next_waiting(&mut self) -> Option<Out> {
        // Drain the whole channel, because an urgent frame may be last in it.
        while let Ok(out) = self.sent.try_recv() {
            match out {
                Out::Urgent(frames) => self.urgent.push_back(frames),
                Out::Fragments(fragments) => self.others.extend(fragments.into_iter().map(Out::Fragment)),
                other => self.others.push_back(other),
            }
        }
        self.urgent.pop_front().map(Out::Frames).or_else(|| self.others.pop_front())
    }
}

/// Writes queued frames until the outbox is closed or aborted, a write fails, or the delivery is too slow.
pub(super) async fn write<K: Copy>(
    key: K,
    write: WriteHalf,
    (meter, queue): (Arc<Meter>, SendQueue),
    lanes: Lanes,
    inbox: mpsc::Sender<(K, ConnectionEvent)>,
    timed_out: Arc<AtomicBool>,
) {
    let abort = Arc::clone(&lanes.abort);
    let delivery = Delivery { meter, queue, unwritten: Arc::clone(&lanes.unwritten), begun: Notify::new() };
    let inbox = &inbox;
    let progressed = &Notify::new();
    let report = move |progress| {
        progressed.notify_one();
        drop(inbox.try_send((key, ConnectionEvent::Progress(progress))));
    };
    tokio::select! {
        () = write_all(key, write, lanes, inbox, &delivery.begun, &timed_out) => {}
        () = delivery.follow(report) => timed_out.store(true, Ordering::Relaxed),
        () = extend_ack_timeout(queue, progressed) => {}
        () = abort.notified() => {}
    }
}

/// Makes the kernel's timeout count from the last progress. Never returns.
///
/// Linux counts from the first retransmission of a loss recovery. On a congested link, one recovery can outlast that
/// timeout while it delivers data.
async fn extend_ack_timeout(queue: SendQueue, progressed: &Notify) {
    loop {
        progressed.notified().await;
        let Some(usual) = queue.ack_timeout() else { continue };
        let clock = Clock::start();
        loop {
            // The recovery may have begun one timeout before the first progress.
            queue.set_ack_timeout(clock.now().since(Instant::START) + 2 * usual);
            // The box keeps the timer out of the memory of idle connections.
            if Box::pin(timeout(usual, progressed.notified())).await.is_err() {
                break;
            }
        }
        queue.set_ack_timeout(usual);
    }
}

/// Measures what the remote host has acknowledged. A write returns as soon as the kernel has buffered the data, which on
/// a slow link is many seconds earlier.
struct Delivery {
    meter: Arc<Meter>,
    queue: SendQueue,
    unwritten: Arc<Unwritten>,
    /// Notified when a write is large or blocks. Other writes cost no timer and no system call.
    begun: Notify,
}

impl Delivery {
    /// Reports the progress of each transfer. Returns when one is too slow.
    async fn follow(&self, mut report: impl FnMut(Progress)) {
        loop {
            self.begun.notified().await;
            let mut lag = Lag::new(WRITE_TIME_MAX);
            // The first interval proves nothing, because even the host of a hung process fills its receive buffer.
            let mut before = None;
            while let Some(delivered) = self.next_sample().await {
                let bytes = before.replace(delivered).map_or(0, |before| delivered.saturating_sub(before));
                if !lag.record_interval(bytes) {
                    return;
                }
                if bytes > 0 {
                    report(lag.progress(false));
                }
            }
        }
    }

    /// Waits for one interval. Returns the bytes delivered so far, or `None` if the transfer is over.
    async fn next_sample(&self) -> Option<u64> {
        let end = self.meter.written() + self.unwritten.bytes.load(Ordering::Relaxed) as u64;
        sleep(PROGRESS_INTERVAL).await;
        let (written, queued) = (self.meter.written(), self.queue.bytes());
        let delivered = written.saturating_sub(queued);
        let has_backlog = queued >= FOLLOWED_BYTES || self.unwritten.bytes.load(Ordering::Relaxed) > 0;
        // On a fast link, the backlog consists of later messages.
        (has_backlog && delivered < end).then_some(delivered)
    }
}

/// Returns whether the kernel has given up its retransmissions. It reports the last ICMP error in place of the timeout.
pub(super) fn is_kernel_timeout(error: &io::Error) -> bool {
    use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

async fn write_all<K: Copy>(
    key: K,
    mut write: WriteHalf,
    mut lanes: Lanes,
    inbox: &mpsc::Sender<(K, ConnectionEvent)>,
    begun: &Notify,
    timed_out: &AtomicBool,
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
                Out::Fragment(Fragment { head, part }) => {
                    gathered.extend_from_slice(&head);
                    gathered.extend_from_slice(&part);
                    frames += 1;
                }
                Out::Fragments(_) => unreachable!("`Lanes` yields fragments one by one"),
                Out::Mark => marked = true,
                Out::Finish(it) => end = Some(it),
            }
            next = if end.is_some() || gathered.len() >= WRITE_BYTES { None } else { lanes.next_waiting() };
        }
        if let Err(error) = write_batch(&mut write, &gathered, begun).await {
            // The kernel reports an error once, so the reader sees only an end.
            timed_out.fetch_or(is_kernel_timeout(&error), Ordering::Relaxed);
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
            None if lanes.should_yield() => tokio::task::yield_now().await,
            None => {}
            Some(Finish::Close) => break,
            Some(Finish::GiveBack(to)) => {
                // If the receiver is gone, the write half is dropped, which closes it.
                let _ = to.send(write);
                return;
            }
        }
    }
    let _ = write.shutdown().await;
}

async fn write_batch(write: &mut WriteHalf, bytes: &[u8], begun: &Notify) -> io::Result<()> {
    // Flush, because TLS may buffer the data.
    let mut written = pin!(async { write.write_all(bytes).await.and(write.flush().await) });
    poll_fn(|cx| {
        let result = written.as_mut().poll(cx);
        if result.is_pending() || bytes.len() as u64 >= FOLLOWED_BYTES {
            begun.notify_one();
        }
        result
    })
    .await
}
