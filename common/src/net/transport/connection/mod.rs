//! A connection, served by one task that reads frames and one that writes them.
//!
//! A shell never waits for a socket. It sends into a bounded outbox, and receives events from a bounded inbox. While
//! the inbox is full, the reader stops, so TCP applies backpressure. The writer sends the queued frames in one call,
//! which combines small frames into one packet.

mod arrival;
mod gossip_queue;
mod warnings;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Sleep, sleep, timeout};

use self::arrival::{Arrival, Read};
use self::gossip_queue::GossipQueue;
pub use self::gossip_queue::QueuedGossip;
pub use self::warnings::ConnectionWarnings;
use super::auth::Authenticator;
use super::outbox::{ConnectionEvent, Outbox, Recall, write};
use super::stream::{Detached, ReadHalf, Stream};
use super::violation::Violation;
use crate::base::limits::{FIRST_FRAME_TIME_MAX, LARGE_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::wire::codec::{self, Decoded};
use crate::wire::compression::expand;
use crate::wire::fragment::Reassembler;
use crate::wire::frame::Frames;
use crate::wire::message::{LogHello, LogMessage};
use crate::{Address, Message, PublicKey, Wire};

/// The bytes reserved for each read. The value is small because a node has thousands of connections.
const READ_BYTES: usize = 4 << 10;

/// The size that the messages in an inbox may have together, if all are equally long. The n-th message in the queue has
/// at most an n-th of it, except for the first. With 1,024 places, no mix of sizes adds more than 27 MiB to the first.
const INBOX_BYTES: usize = 4 << 20;

/// How long to discard input after closing, so that the remote end reads the last frame instead of a reset.
const LINGER: Duration = Duration::from_millis(500);

/// A Raft connection that moves to another Tokio runtime with its buffered input. The inbox that it leaves receives
/// [`ConnectionEvent::Ended`].
#[derive(Debug)]
pub struct Handover {
    /// The connection's first message, which identifies the remote seed.
    pub hello: LogHello,
    stream: Detached,
    frames: Frames,
}

/// The destination of a connection's events.
#[derive(Debug)]
pub struct Inbox<K> {
    usual: mpsc::Sender<(K, ConnectionEvent)>,
    seed_queues: Option<SeedQueues<K>>,
    gossip: Option<GossipQueue<K>>,
}

/// The separate queues for connections from other seeds.
#[derive(Debug)]
struct SeedQueues<K> {
    /// The events of connections whose first message is a mesh or Raft message.
    events: mpsc::Sender<(K, ConnectionEvent)>,
    /// The Raft connections to hand over.
    handovers: mpsc::Sender<Handover>,
}

impl<K> Inbox<K> {
    /// Creates an inbox that hands over Raft connections and has a separate queue for other seeds' messages, so that
    /// they do not wait behind thousands of sessions.
    pub fn with_seed_queues(
        usual: mpsc::Sender<(K, ConnectionEvent)>,
        seed_events: mpsc::Sender<(K, ConnectionEvent)>,
        handovers: mpsc::Sender<Handover>,
    ) -> Self {
        Inbox { usual, seed_queues: Some(SeedQueues { events: seed_events, handovers }), gossip: None }
    }

    /// Creates an inbox with a separate queue for gossip. Other messages overtake gossip, but the connection's end does not.
    pub fn with_gossip_queue(
        usual: mpsc::Sender<(K, ConnectionEvent)>,
        gossip: mpsc::UnboundedSender<QueuedGossip<K>>,
    ) -> Self {
        Inbox { usual, seed_queues: None, gossip: Some(GossipQueue::new(gossip)) }
    }

    /// Queues an event that took `bytes` on the wire. Returns false if the node has stopped.
    async fn send(&self, key: K, event: ConnectionEvent, bytes: usize) -> bool {
        if let Some(gossip) = &self.gossip {
            match event {
                ConnectionEvent::Message { wire, message } if message.is_gossip() => {
                    gossip.send(key, wire, message, bytes).await;
                    return true;
                }
                ConnectionEvent::Message { message: Message::Close(_), .. } | ConnectionEvent::Ended(_) => {
                    gossip.handled().await;
                }
                ConnectionEvent::Message { .. } | ConnectionEvent::Progress(_) | ConnectionEvent::Drained => {
                }
            }
        }
        // A large message needs a short queue, so it waits for many free places and then takes one.
        let places = self.usual.max_capacity();
        let last_place = (INBOX_BYTES / bytes.max(1)).clamp(1, places);
        let permits = self.usual.reserve_many(places - last_place + 1).await;
        let Some(permit) = permits.ok().and_then(|mut permits| permits.next()) else { return false };
        permit.send((key, event));
        true
    }
}

impl<K> From<mpsc::Sender<(K, ConnectionEvent)>> for Inbox<K> {
    fn from(usual: mpsc::Sender<(K, ConnectionEvent)>) -> Self {
        Inbox { usual, seed_queues: None, gossip: None }
    }
}

/// Starts the tasks that read and write `stream`.
///
/// Events arrive in `inbox` with `key`, and [`ConnectionEvent::Ended`] is the last. `auth` checks every identity that a
/// message claims.
pub fn spawn<K>(key: K, auth: &Authenticator, stream: impl Into<Stream>, inbox: impl Into<Inbox<K>>) -> Outbox
where
    K: Copy + Send + 'static,
{
    start(key, auth.clone(), stream.into(), None, inbox.into(), false)
}

/// Like [`spawn`], for a session that this node has opened with a seed. Only such a connection accepts large views
/// and compressed messages.
pub fn spawn_to_seed<K>(
    key: K,
    auth: &Authenticator,
    stream: impl Into<Stream>,
    inbox: impl Into<Inbox<K>>,
) -> Outbox
where
    K: Copy + Send + 'static,
{
    start(key, auth.clone(), stream.into(), None, inbox.into(), true)
}

/// Resumes a handed-over connection on the current runtime. The remote end is already authenticated.
pub fn resume<K>(key: K, handover: Handover, inbox: impl Into<Inbox<K>>) -> io::Result<Outbox>
where
    K: Copy + Send + 'static,
{
    Ok(start(
        key,
        Authenticator::default(),
        handover.stream.attach()?,
        Some(handover.frames),
        inbox.into(),
        false,
    ))
}

fn start<K>(
    key: K,
    auth: Authenticator,
    stream: Stream,
    buffered: Option<Frames>,
    inbox: Inbox<K>,
    is_to_seed: bool,
) -> Outbox
where
    K: Copy + Send + 'static,
{
    let drained = inbox.usual.clone();
    // The address is unavailable if the connection has already ended.
    let remote = stream.peer_addr().ok().map(Address::from);
    let here = stream.local_addr().ok().map(Address::from);
    let is_from_this_host =
        remote.zip(here).is_some_and(|(remote, here)| remote.ip().is_loopback() || remote.ip() == here.ip());
    let closing = Arc::new(Notify::new());
    let (outbox, lanes) = Outbox::new(remote, is_from_this_host, Arc::clone(&closing));
    let remote_key = stream.remote();
    let queue = stream.send_queue();
    let (read, writer, meter) = stream.into_split();
    let arrival = Arrival::new(Arc::clone(&meter));
    let is_new = buffered.is_none();
    let frames = buffered.unwrap_or_default();
    let timed_out = Arc::clone(&outbox.timed_out);
    let reader = Reader {
        key,
        read,
        arrival,
        is_new,
        frames,
        auth,
        remote_key,
        inbox,
        is_to_seed,
        timed_out: Arc::clone(&timed_out),
    };
    tokio::spawn(reader.run(Arc::clone(&closing), outbox.recall()));
    tokio::spawn(async move {
        write(key, writer, (meter, queue), lanes, drained, timed_out).await;
        closing.notify_one();
    });
    outbox
}

/// The state of the task that reads a connection.
struct Reader<K> {
    key: K,
    read: ReadHalf,
    arrival: Arrival,
    frames: Frames,
    /// Whether no message has arrived yet.
    is_new: bool,
    auth: Authenticator,
    /// The key that the remote end proved in the TLS handshake.
    remote_key: Option<PublicKey>,
    inbox: Inbox<K>,
    /// Whether this node has opened the connection as a session with a seed.
    is_to_seed: bool,
    timed_out: Arc<AtomicBool>,
}

impl<K: Copy> Reader<K> {
    async fn run(mut self, closing: Arc<Notify>, recall: Recall) {
        let end = tokio::select! {
            end = self.read_frames() => end,
            () = closing.notified() => {
                let mut rest = BytesMut::with_capacity(READ_BYTES);
                let discard =
                    async { while self.read.read_buf(&mut rest).await.is_ok_and(|n| n > 0) { rest.clear() } };
                let _ = timeout(LINGER, discard).await;
                Ok(None)
            }
        };
        let Reader { key, read, frames, inbox, .. } = self;
        if let (Ok(Some(hello)), Some(seed_queues)) = (&end, &inbox.seed_queues)
            && let Some(stream) = reunite(read, recall).await
        {
            let _ = seed_queues.handovers.send(Handover { hello: *hello, stream, frames }).await;
        }
        inbox.send(key, ConnectionEvent::Ended(end.err()), 0).await;
    }

    /// Reads until the connection ends, or until a `LogHello` requests a handover.
    async fn read_frames(&mut self) -> Result<Option<LogHello>, Violation> {
        let mut reassembler =
            Reassembler::new(if self.is_to_seed { LARGE_MESSAGE_BYTES_MAX } else { MESSAGE_BYTES_MAX });
        // This timer limits the wait for the start of the first message. `arrival` limits the rest.
        let mut limit = self.is_new.then(|| Box::pin(sleep(FIRST_FRAME_TIME_MAX)));
        // A seed chooses the queue by the message that follows `Versions`, so that frame waits here.
        let mut versions = None;
        let mut decoder = codec::Decoder::new(self.inbox.seed_queues.is_some());
        loop {
            // Decode buffered frames first, because a resumed connection may already have some.
            while let Some(payload) = self.frames.next_frame()? {
                let whole = reassembler.push(payload).map_err(|e| Violation::TooLong(e.to_string()))?;
                let Some(payload) = whole else { continue };
                let payload = if self.is_to_seed {
                    expand(payload).map_err(|e| Violation::Undecodable(e.to_string()))?
                } else {
                    payload
                };
                let Decoded { wire, message } = decoder.decode(&payload)?;
                let message = message.map(|it| self.auth.verify_message(self.remote_key, it)).transpose()?;
                if self.is_new
                    && versions.is_none()
                    && self.inbox.seed_queues.is_some()
                    && matches!(message, Some(Message::Versions(_)))
                {
                    versions = message;
                    continue;
                }
                limit = None;
                // A ping between two fragments does not excuse the fragmented message.
                if !reassembler.is_inside_message() {
                    self.arrival.restart();
                }
                if std::mem::take(&mut self.is_new)
                    && let Some(seed_queues) = &self.inbox.seed_queues
                    && matches!(message, Some(Message::Mesh(_) | Message::Log(_)))
                {
                    // Switch queues before the first event, so that the connection's events stay in order.
                    self.inbox.usual = seed_queues.events.clone();
                    if let Some(Message::Log(LogMessage::Hello(hello))) = message {
                        return Ok(Some(hello));
                    }
                }
                for (wire, message) in [(Wire::Native, versions.take()), (wire, message)] {
                    let Some(message) = message else { continue };
                    let event = ConnectionEvent::Message { wire, message };
                    if !self.inbox.send(self.key, event, payload.len()).await {
                        return Ok(None);
                    }
                }
            }
            let is_inside = self.frames.is_inside_frame() || reassembler.is_inside_message();
            // A held `Versions` frame counts as the start of the first message.
            let is_inside = is_inside || (self.is_new && limit.is_none());
            limit.take_if(|_| is_inside);
            self.frames.buffer().reserve(READ_BYTES);
            let read = tokio::select! {
                read = self.arrival.read(&mut self.read, self.frames.buffer(), is_inside) => read,
                () = expire(&mut limit) => return Err(Violation::NoMessage),
            };
            if matches!(read, Read::TooSlow | Read::TimedOut) {
                self.timed_out.store(true, Ordering::Relaxed);
            }
            match read {
                Read::More => {}
                Read::Progress(progress) => {
                    let _ = self.inbox.usual.try_send((self.key, ConnectionEvent::Progress(progress)));
                }
                Read::TooSlow => return Err(Violation::TooSlow),
                Read::Ended | Read::TimedOut => return Ok(None),
            }
        }
    }
}

/// Joins a connection's read and write halves for a handover. Returns `None` if the connection is closing.
async fn reunite(read: ReadHalf, recall: Recall) -> Option<Detached> {
    read.reunite(recall.write_half().await?)
}

async fn expire(limit: &mut Option<Pin<Box<Sleep>>>) {
    match limit {
        Some(sleep) => sleep.await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::super::outbox::{Overflow, WRITE_BYTES};
    use super::super::tcp::{TcpListener, TcpStream};
    use super::*;
    use crate::Wire;
    use crate::base::limits::{
        BACKUP_BYTES_MAX, FRAME_TIME_MAX, INBOX_FRAMES_MAX, OUTBOX_BYTES_MAX, OUTBOX_FRAMES_MAX,
        WRITE_TIME_MAX,
    };
    use crate::wire::message::{
        CloseReason, DirectoryState, LinkMessage, MeshMessage, SeedId, SessionMessage,
    };
    use bytes::Bytes;
    use std::net::Ipv4Addr;
    use tokio::io::AsyncWriteExt;

    const ME: &str = "127.0.0.1:1";

    /// Returns both ends of a loopback connection.
    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap());
        let (dialled, accepted) = tokio::join!(dialled, listener.accept());
        (dialled.unwrap(), accepted.unwrap().0)
    }

    /// Returns the next event that is not a report of progress.
    async fn next_event<K>(
        events: &mut mpsc::Receiver<(K, ConnectionEvent)>,
    ) -> Option<(K, ConnectionEvent)> {
        loop {
            match events.recv().await {
                Some((_, ConnectionEvent::Progress(_))) => {}
                other => return other,
            }
        }
    }

    #[tokio::test]
    async fn only_a_session_to_a_seed_accepts_a_large_message() {
        for (is_to_seed, bytes, is_accepted) in [
            (false, MESSAGE_BYTES_MAX, false),
            (true, LARGE_MESSAGE_BYTES_MAX - 100, true),
            (true, LARGE_MESSAGE_BYTES_MAX, false),
        ] {
            let (local, remote) = pair().await;
            let auth = Authenticator::default();
            let (inbox, mut events) = mpsc::channel(1);
            let _receiver = if is_to_seed {
                spawn_to_seed((), &auth, local, inbox)
            } else {
                spawn((), &auth, local, inbox)
            };
            let (inbox, _events) = mpsc::channel(1);
            let sender = spawn((), &auth, remote, inbox);
            let message = Message::Session(SessionMessage::Backup(Ok(vec![0; bytes].into())));
            sender.send(codec::encode(&message, Wire::Native, ME.parse().unwrap()), false).unwrap();
            match next_event(&mut events).await.unwrap().1 {
                ConnectionEvent::Message { .. } => assert!(is_accepted),
                ConnectionEvent::Ended(reason) => {
                    assert!(!is_accepted && reason.unwrap().to_string().contains(&bytes.to_string()));
                }
                other => panic!("unexpected {other:?}"),
            }
        }
    }

    #[test]
    fn outbox_of_an_operator_holds_a_whole_backup() {
        let (outbox, _lanes) = Outbox::new(None, true, Arc::default());
        outbox.allow_backup();
        assert_eq!(outbox.send(vec![0; BACKUP_BYTES_MAX].into(), false), Ok(()));
        assert_eq!(outbox.send(vec![0; OUTBOX_BYTES_MAX + 1].into(), false), Err(Overflow));
    }

    fn ping(nonce: u64) -> Bytes {
        codec::encode(&Message::Ping { nonce }, Wire::Native, ME.parse().unwrap())
    }

    #[tokio::test]
    async fn full_inbox_applies_backpressure() {
        let (mut remote, own) = pair().await;
        let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
        let _outbox = spawn((), &Authenticator::default(), own, inbox.clone());
        let count = 3 * INBOX_FRAMES_MAX as u64;
        let frames: Vec<u8> = (0..count).flat_map(|nonce| ping(nonce).to_vec()).collect();
        let writing = tokio::spawn(async move { remote.write_all(&frames).await.map(|()| remote) });
        while inbox.capacity() > 0 {
            tokio::task::yield_now().await;
        }
        for expected in 0..count {
            let Some(((), ConnectionEvent::Message { message: Message::Ping { nonce }, .. })) =
                next_event(&mut events).await
            else {
                panic!("ping {expected} is missing");
            };
            assert_eq!(nonce, expected);
        }
        drop(writing.await);
    }

    #[tokio::test(start_paused = true)]
    async fn inbox_holds_few_large_messages() {
        for (bytes, expected) in [(0, 1_024), (4 << 10, 1_024), (64 << 10, 64), (10 << 20, 1)] {
            let (sender, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
            let inbox = Inbox::from(sender);
            let is_queued =
                async || timeout(LINGER, inbox.send((), ConnectionEvent::Drained, bytes)).await == Ok(true);
            while is_queued().await {}
            assert_eq!(events.len(), expected);
            next_event(&mut events).await.unwrap();
            assert!(is_queued().await);
        }
    }

    #[tokio::test]
    async fn ping_overtakes_gossip_but_the_end_does_not() {
        let (mut remote, own) = pair().await;
        let ((usual, mut events), (queue, mut gossip)) = (mpsc::channel(4), mpsc::unbounded_channel());
        let _outbox = spawn((), &Authenticator::default(), own, Inbox::with_gossip_queue(usual, queue));
        let frame = |message| codec::encode(&message, Wire::Native, ME.parse().unwrap());
        let recent = Message::Link(LinkMessage::Recent(Vec::new()));
        remote
            .write_all(&[frame(recent), ping(1), frame(Message::Close(CloseReason::Full))].concat())
            .await
            .unwrap();
        let first = next_event(&mut events).await.unwrap().1;
        assert!(matches!(first, ConnectionEvent::Message { message: Message::Ping { .. }, .. }), "{first:?}");
        assert!(events.is_empty(), "the close must wait for the gossip");
        assert!(gossip.recv().await.unwrap().message.is_gossip());
        let last = next_event(&mut events).await.unwrap().1;
        assert!(matches!(last, ConnectionEvent::Message { message: Message::Close(_), .. }), "{last:?}");
    }

    #[tokio::test]
    async fn seed_messages_bypass_full_inbox() {
        let (mut peer, peer_stream) = pair().await;
        let (mut seed, seed_stream) = pair().await;
        let (usual, waiting) = mpsc::channel(1);
        let (seed_queues, mut received) = mpsc::channel(1);
        let handovers = mpsc::channel(1).0;
        let inbox = || Inbox::with_seed_queues(usual.clone(), seed_queues.clone(), handovers.clone());
        let _outboxes = [
            spawn(1, &Authenticator::default(), peer_stream, inbox()),
            spawn(2, &Authenticator::default(), seed_stream, inbox()),
        ];
        let me = ME.parse().unwrap();
        peer.write_all(&[ping(1), ping(2)].concat()).await.unwrap();
        while waiting.is_empty() {
            tokio::task::yield_now().await;
        }
        let sent = Message::Mesh(MeshMessage::Directory(DirectoryState::default()));
        seed.write_all(&codec::encode(&sent, Wire::Native, me)).await.unwrap();
        let Some((2, ConnectionEvent::Message { message, .. })) = received.recv().await else {
            panic!("expected a message from the seed")
        };
        assert_eq!(message, sent);
    }

    #[tokio::test]
    async fn handover_keeps_buffered_frames() {
        let (mut remote, own) = pair().await;
        let usual = mpsc::channel(1).0;
        let (seed_queues, mut received) = mpsc::channel(1);
        let (handovers, mut handed_over) = mpsc::channel(1);
        let _outbox =
            spawn(1, &Authenticator::default(), own, Inbox::with_seed_queues(usual, seed_queues, handovers));
        let hello = LogHello { from: SeedId(1), directory_id: 2, process: 3, has_history: true, to: 4 };
        let first = Message::Log(LogMessage::Hello(hello));
        let first = codec::encode(&first, Wire::Native, ME.parse().unwrap());
        remote.write_all(&[first, ping(5)].concat()).await.unwrap();
        let handover = handed_over.recv().await.unwrap();
        assert_eq!(handover.hello, hello);
        assert!(
            matches!(received.recv().await, Some((1, ConnectionEvent::Ended(None)))),
            "the first owner must see the connection end"
        );
        let (inbox, mut events) = mpsc::channel(1);
        let outbox = resume((), handover, inbox).unwrap();
        let Some(((), ConnectionEvent::Message { message, .. })) = next_event(&mut events).await else {
            panic!("the buffered message was lost")
        };
        assert_eq!(message, Message::Ping { nonce: 5 });
        outbox.send(ping(6), false).unwrap();
        outbox.close();
        let mut read = Vec::new();
        remote.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, ping(6));
    }

    #[tokio::test]
    async fn outbox_limits_frames_and_bytes() {
        let (_remote, own) = pair().await;
        let outbox = spawn((), &Authenticator::default(), own, mpsc::channel(1).0);
        // Nothing is written in between, because the writer task runs only when this task yields.
        for _ in 0..OUTBOX_FRAMES_MAX {
            assert_eq!(outbox.send(ping(1), false), Ok(()));
        }
        assert_eq!(outbox.send(ping(1), false), Err(Overflow));
        let (_remote, own) = pair().await;
        let outbox = spawn((), &Authenticator::default(), own, mpsc::channel(1).0);
        let large = Bytes::from(vec![0; 1 << 20]);
        for _ in 0..OUTBOX_BYTES_MAX / large.len() {
            assert_eq!(outbox.send(large.clone(), false), Ok(()));
        }
        assert_eq!(outbox.send(ping(1), false), Err(Overflow));
    }

    #[tokio::test]
    async fn another_connection_writes_between_fragments() {
        let ((_joiner, long), (_reader, short)) = (pair().await, pair().await);
        let (inbox, mut events) = mpsc::channel(4);
        let long = spawn("long", &Authenticator::default(), long, inbox.clone());
        let short = spawn("short", &Authenticator::default(), short, inbox);
        long.yield_between_fragments();
        let send = |outbox: &Outbox, bytes| {
            let message = Message::Close(CloseReason::Protocol("x".repeat(bytes)));
            outbox.send(codec::encode(&message, Wire::Native, ME.parse().unwrap()), false).unwrap();
            outbox.mark();
        };
        // After one write, neither task waits for its socket.
        for outbox in [&long, &short] {
            send(outbox, 1);
            next_event(&mut events).await.unwrap();
        }
        send(&long, 2 * WRITE_BYTES);
        send(&short, 1);
        std::assert_matches!(next_event(&mut events).await, Some(("short", ConnectionEvent::Drained)));
    }

    #[tokio::test]
    async fn urgent_frame_overtakes_large_backlog() {
        let (mut remote, own) = pair().await;
        let outbox = spawn((), &Authenticator::default(), own, mpsc::channel(1).0);
        // Nothing is written in between, because the writer task runs only when this task yields.
        let me = ME.parse().unwrap();
        let send_ping = |nonce| outbox.send_message(&Message::Ping { nonce }, Wire::Native, me).unwrap();
        outbox.send(Bytes::from_static(b"little"), false).unwrap();
        send_ping(1);
        outbox.send(Bytes::from(vec![0; WRITE_BYTES]), false).unwrap();
        send_ping(2);
        outbox.close();
        let mut read = Vec::new();
        remote.read_to_end(&mut read).await.unwrap();
        let expected = [&ping(2)[..], b"little", &ping(1), &[0; WRITE_BYTES]].concat();
        assert!(read == expected, "{} bytes, of which the first are {:?}", read.len(), &read[..20]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_new_connection_times_out() {
        let (_remote, own) = pair().await;
        let (inbox, mut events) = mpsc::channel(1);
        let _outbox = spawn((), &Authenticator::default(), own, inbox);
        let early = FIRST_FRAME_TIME_MAX - Duration::from_millis(10);
        assert!(timeout(early, next_event(&mut events)).await.is_err(), "closed before the timeout");
        let Some(((), ConnectionEvent::Ended(Some(reason)))) = next_event(&mut events).await else {
            panic!("expected the connection to end")
        };
        assert_eq!(reason, Violation::NoMessage);
    }

    /// Each fragment is a complete frame, so the timeout must apply to the whole message.
    #[tokio::test(start_paused = true)]
    async fn unfinished_fragmented_message_times_out() {
        let (mut remote, own) = pair().await;
        let (inbox, mut events) = mpsc::channel(1);
        let _outbox = spawn((), &Authenticator::default(), own, inbox);
        remote.write_all(&[0, 0, 0, 2, 0xfe, 1]).await.unwrap();
        let early = FRAME_TIME_MAX - Duration::from_millis(10);
        assert!(timeout(early, next_event(&mut events)).await.is_err(), "closed before the timeout");
        let Some(((), ConnectionEvent::Ended(Some(reason)))) = next_event(&mut events).await else {
            panic!("expected the connection to end")
        };
        assert_eq!(reason, Violation::TooSlow);
    }

    #[tokio::test(start_paused = true)]
    async fn message_above_the_minimum_rate_may_take_a_minute() {
        let (mut remote, own) = pair().await;
        remote.set_nodelay(true).unwrap();
        let (inbox, mut events) = mpsc::channel(INBOX_FRAMES_MAX);
        let _outbox = spawn((), &Authenticator::default(), own, inbox);
        let message = Message::Close(CloseReason::Protocol("x".repeat(72_000)));
        for part in codec::encode(&message, Wire::Native, ME.parse().unwrap()).chunks(1_200) {
            remote.write_all(part).await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }
        std::assert_matches!(events.recv().await, Some(((), ConnectionEvent::Progress(it))) if it.is_inbound);
        std::assert_matches!(next_event(&mut events).await, Some(((), ConnectionEvent::Message { .. })));
    }

    #[cfg(feature = "tls")]
    #[tokio::test]
    async fn incomplete_tls_record_is_progress() {
        use crate::net::Identity;

        let auth = Authenticator::secure(&crate::SecretKey::from_bytes([1; 32]).into(), []).unwrap();
        let ((remote, near), (far, own)) = (pair().await, pair().await);
        let ((from_remote, mut to_remote), (mut from_own, mut to_own)) =
            (near.into_split(), far.into_split());
        // The relay passes the handshake and about half of the first record.
        let mut from_remote = from_remote.take(8_000);
        let relay = async {
            tokio::join!(
                tokio::io::copy(&mut from_remote, &mut to_own),
                tokio::io::copy(&mut from_own, &mut to_remote)
            )
        };
        let first_event = async {
            let (remote, own) = tokio::join!(
                auth.secure_outbound(remote, Identity::Any(Wire::Native)),
                auth.secure_inbound(own)
            );
            let (inbox, mut events) = mpsc::channel(1);
            let _receiver = spawn((), &auth, own.unwrap(), inbox);
            let sender = spawn((), &auth, remote.unwrap(), mpsc::channel(1).0);
            sender.send(vec![0; 16_000].into(), false).unwrap();
            events.recv().await.unwrap().1
        };
        tokio::select! {
            event = first_event => assert!(matches!(event, ConnectionEvent::Progress(it) if it.is_inbound), "{event:?}"),
            ended = relay => panic!("the relay ended: {ended:?}"),
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn writer_reports_the_progress_of_a_slow_reader() {
        let (mut remote, own) = pair().await;
        let (inbox, mut events) = mpsc::channel(1);
        let outbox = spawn((), &Authenticator::default(), own, inbox);
        outbox.send(vec![0; OUTBOX_BYTES_MAX].into(), false).unwrap();
        while events.is_empty() {
            remote.read_exact(&mut vec![0; 16 << 10]).await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
        std::assert_matches!(
            events.recv().await,
            Some(((), ConnectionEvent::Progress(it))) if !it.is_inbound
        );
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn kernel_timeout_grows_only_during_progress() {
        use crate::net::tcp::{ACK_TIMEOUT, notice_vanishing, send_queue};

        let (mut remote, own) = pair().await;
        notice_vanishing(&own, ACK_TIMEOUT);
        let queue = send_queue(&own);
        let (inbox, _events) = mpsc::channel(1);
        let outbox = spawn((), &Authenticator::default(), own, inbox);
        outbox.send(vec![0; OUTBOX_BYTES_MAX].into(), false).unwrap();
        let mut unread = OUTBOX_BYTES_MAX;
        while queue.ack_timeout() <= Some(2 * ACK_TIMEOUT + Duration::from_millis(200)) {
            assert!(unread > 0, "the timeout did not grow");
            unread -= remote.read_exact(&mut vec![0; 16 << 10]).await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
        remote.read_exact(&mut vec![0; unread]).await.unwrap();
        tokio::time::pause();
        sleep(ACK_TIMEOUT + Duration::from_secs(1)).await;
        assert_eq!(queue.ack_timeout(), Some(ACK_TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_write_closes_connection() {
        let (mut remote, own) = pair().await;
        let (inbox, mut events) = mpsc::channel(4);
        let outbox = spawn((), &Authenticator::default(), own, inbox);
        remote.write_all(&ping(1)).await.unwrap();
        std::assert_matches!(next_event(&mut events).await, Some(((), ConnectionEvent::Message { .. })));
        // This exceeds both socket buffers, and the remote end does not read.
        assert_eq!(outbox.send(Bytes::from(vec![0; OUTBOX_BYTES_MAX - 1]), false), Ok(()));
        let early = WRITE_TIME_MAX - Duration::from_millis(10);
        assert!(timeout(early, next_event(&mut events)).await.is_err(), "closed before the timeout");
        std::assert_matches!(next_event(&mut events).await, Some(((), ConnectionEvent::Ended(None))));
    }
}
