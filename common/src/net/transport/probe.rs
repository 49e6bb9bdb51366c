//! Executes a probe of one run ID at one address.
//!
//! An open connection proves nothing, because the kernel also accepts for a paused process. Only a `Pong` with the
//! expected run ID proves that the member is alive. A refused connection counts as a death at once, although a
//! firewall or a proxy can refuse in place of a running member.
//!
//! Silence on one connection may be packet loss, because the kernel retransmits a SYN only after a second. The probe
//! therefore opens further connections on a schedule, until one gives a result or the timeout expires. If a connection
//! to the suspect broke, one must open within a shorter timeout. A connection that opens slowly shows that the host is
//! distant, and extends the wait for the answer.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::auth::{Authenticator, Identity};
use super::dial::is_hang_up;
use super::icmp::Pinger;
use super::stream::Stream;
use super::tcp::connect;
use crate::base::clock::Clock;
use crate::net::platform::is_own_shortage;
use crate::wire::codec::{self, Decoded};
use crate::wire::frame::Frames;
use crate::{Address, Effort, Finding, HostEvidence, Instant, Message, ProbeOrder, RunId};

/// The delay before the ICMP ping. A refusal within this time already shows that the host is up.
const ICMP_AFTER: Duration = Duration::from_millis(5);

/// The timer delay at which this process counts as stalled or starved.
const STALL_THRESHOLD: Duration = Duration::from_millis(100);

/// The nonce of the ping. It can be constant, because each attempt has its own connection.
const NONCE: u64 = 7;

/// Executes the probes of one node.
#[derive(Clone)]
pub struct Prober {
    me: Address,
    icmp: Arc<Pinger>,
    auth: Authenticator,
}

/// The outcome of one connection of a probe.
enum Attempt {
    /// A process answered with this run ID, which is [`RunId::NONE`] if it sent none.
    Answered(RunId),
    Refused,
    /// The connection closed without an answer. The process may just have been killed, so the probe retries at once.
    Closed,
    LocalShortage,
    Failed,
}

impl Prober {
    /// Creates a prober that sends its pings as `me`.
    pub fn new(me: Address, icmp: Arc<Pinger>, auth: Authenticator) -> Self {
        Prober { me, icmp, auth }
    }

    /// Executes `order`, and returns the finding, the result of the concurrent ICMP ping, and the time that the first
    /// open connection took to open.
    pub async fn probe(&self, order: ProbeOrder) -> (Finding, HostEvidence, Option<Duration>) {
        let icmp = async {
            sleep(ICMP_AFTER).await;
            // The ping must time out before the probe does, or its silence would not be reported.
            let icmp_timeout = order.connect_timeout.saturating_sub(ICMP_AFTER * 4);
            self.icmp.ping(order.address.ip(), icmp_timeout).await
        };
        let shortages = AtomicU32::new(0);
        let is_delayed = AtomicBool::new(false);
        let opened = Arc::new(OpenConnections::default());
        let silence = async {
            // If the timer fired late, this node may not have processed the events that arrived meanwhile.
            let in_time = sleep_on_time(order.connect_timeout).await;
            let has_opened = opened.connect_time().is_some();
            let in_time = in_time && (has_opened || !is_delayed.load(Ordering::Relaxed));
            if in_time && !has_opened {
                return Finding::Silent;
            }
            let timeout = order.timeout_at(opened.connect_time().unwrap_or_default());
            let rest = timeout.saturating_sub(order.connect_timeout);
            // Without a second wait, the first one's lateness stands.
            let in_time = if rest.is_zero() { in_time } else { sleep_on_time(rest).await };
            if in_time { Finding::Silent } else { Finding::CannotProbe }
        };
        let probe = async {
            tokio::select! {
                biased;
                finding = self.attempts(order, &shortages, &is_delayed, &opened) => finding,
                // Silence counts only if no attempt failed for lack of local resources.
                silence = silence => match shortages.load(Ordering::Relaxed) {
                    0 => silence,
                    _ => Finding::CannotProbe,
                },
            }
        };
        tokio::pin!(icmp, probe);
        let mut host = HostEvidence::Unknown;
        let mut icmp_pending = true;
        loop {
            tokio::select! {
                biased;
                finding = &mut probe => return (finding, host, opened.connect_time()),
                evidence = &mut icmp, if icmp_pending => {
                    host = evidence;
                    icmp_pending = false;
                }
            }
        }
    }

    /// Opens connections until one gives a result. Never returns [`Finding::Silent`], because the caller owns the
    /// timeout.
    ///
    /// `opened` tracks the connections that open. `shortages` counts those that fail for lack of local resources.
    /// `is_delayed` is set if a stall of this process delays a connection by half the connect timeout.
    async fn attempts(
        &self,
        order: ProbeOrder,
        shortages: &AtomicU32,
        is_delayed: &AtomicBool,
        opened: &Arc<OpenConnections>,
    ) -> Finding {
        let clock = Clock::start();
        let mut opens_at = order.connect_schedule().into_iter().peekable();
        let mut running = JoinSet::new();
        let mut begun = 0;
        let mut may_retry = order.effort == Effort::Whole;
        while let Some(due) = opens_at.next() {
            if clock.now() >= Instant::START + due + order.connect_timeout / 2 {
                is_delayed.store(true, Ordering::Relaxed);
            }
            if opened.now.load(Ordering::Relaxed) < order.open_at_once() {
                begun += 1;
                running.spawn(self.clone().attempt(order, Arc::clone(opened)));
            }
            let next = opens_at.peek().copied();
            let pause = sleep(next.unwrap_or_default().saturating_sub(clock.now().since(Instant::START)));
            tokio::pin!(pause);
            loop {
                let ended = tokio::select! {
                    biased;
                    Some(ended) = running.join_next() => ended.unwrap_or(Attempt::Failed),
                    () = &mut pause, if next.is_some() => break,
                    // The last connection has started, and all attempts have ended.
                    else => break,
                };
                match ended {
                    Attempt::Answered(run_id) if run_id == order.run_id => return Finding::Alive,
                    Attempt::Answered(run_id) => return Finding::OtherLife(run_id),
                    Attempt::Refused => return Finding::Refused,
                    Attempt::LocalShortage => {
                        let all_short = shortages.fetch_add(1, Ordering::Relaxed) + 1 == begun;
                        if all_short && next.is_none() {
                            return Finding::CannotProbe;
                        }
                    }
                    Attempt::Closed if next.is_some() => break,
                    // The schedule has ended, but only a further connection can show that the listener has closed.
                    Attempt::Closed if std::mem::take(&mut may_retry) => {
                        begun += 1;
                        running.spawn(self.clone().attempt(order, Arc::clone(opened)));
                    }
                    Attempt::Closed | Attempt::Failed => {}
                }
            }
        }
        std::future::pending().await
    }

    /// Runs one connection of a probe, and returns its outcome.
    async fn attempt(self, order: ProbeOrder, opened: Arc<OpenConnections>) -> Attempt {
        match self.ping(order, &opened).await {
            Ok(Some(run_id)) => Attempt::Answered(run_id),
            Ok(None) => Attempt::Closed,
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Attempt::Refused,
            Err(error) if is_own_shortage(&error) => Attempt::LocalShortage,
            Err(error) if is_hang_up(&error) => Attempt::Closed,
            Err(_) => Attempt::Failed,
        }
    }

    /// Connects, pings, and returns the run ID in the `Pong`. Returns `None` if the connection ends first.
    async fn ping(&self, order: ProbeOrder, opened: &OpenConnections) -> io::Result<Option<RunId>> {
        let clock = Clock::start();
        let stream = connect(order.address.socket()).await?;
        let _open = opened.track(clock.now().since(Instant::START));
        stream.set_nodelay(true)?;
        let mut stream = self.auth.secure_outbound(stream, Identity::Any(order.wire)).await?;
        // In a secure cluster, the TLS key determines the run ID, whatever the `Pong` claims.
        let proven = stream.remote().map(|key| key.run_id(order.address));
        if proven.is_some_and(|run_id| run_id != order.run_id) {
            return Ok(proven);
        }
        stream.send_message(&Message::Ping { nonce: NONCE }, order.wire, self.me).await?;
        let pong = read_message(&mut stream, |message| match message {
            Message::Pong { run_id, nonce: NONCE | 0, .. } => Some(run_id),
            _ => None,
        });
        Ok(pong.await?.map(|claimed| proven.or(claimed).unwrap_or(RunId::NONE)))
    }
}

/// Tracks how long the first open connection of a probe took to open, and how many are open now.
#[derive(Debug, Default)]
struct OpenConnections {
    connect_time: OnceLock<Duration>,
    now: AtomicUsize,
}

impl OpenConnections {
    fn connect_time(&self) -> Option<Duration> {
        self.connect_time.get().copied()
    }

    /// Counts a connection as open until the returned guard is dropped.
    fn track(&self, connect_time: Duration) -> impl Drop {
        self.connect_time.get_or_init(|| connect_time);
        self.now.fetch_add(1, Ordering::Relaxed);
        Open(self)
    }
}

/// The guard that [`OpenConnections::track`] returns.
struct Open<'a>(&'a OpenConnections);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sleeps for `time`, and returns whether the timer fired on time.
async fn sleep_on_time(time: Duration) -> bool {
    let clock = Clock::start();
    sleep(time).await;
    clock.now() < Instant::START + time + STALL_THRESHOLD
}

/// Reads until `wanted` extracts a value from a message. Returns `None` if the connection ends or decoding fails.
pub async fn read_message<T>(
    stream: &mut Stream,
    wanted: impl Fn(Message) -> Option<T>,
) -> io::Result<Option<T>> {
    Ok(read_answer(stream, wanted).await?.ok())
}

/// Like [`read_message`], but returns the reason if the remote end closes the connection or violates the protocol.
pub(in crate::net) async fn read_answer<T>(
    stream: &mut Stream,
    wanted: impl Fn(Message) -> Option<T>,
) -> io::Result<Result<T, String>> {
    let mut frames = Frames::default();
    loop {
        while let Some(frame) = frames.next_frame().transpose() {
            let decode = |payload: bytes::Bytes| codec::decode(&payload).map_err(|error| error.to_string());
            match frame.map_err(|error| error.to_string()).and_then(decode) {
                Ok(Decoded { message, .. }) => {
                    if let Some(found) = message.and_then(&wanted) {
                        return Ok(Ok(found));
                    }
                }
                Err(violation) => return Ok(Err(violation)),
            }
        }
        frames.buffer().reserve(256);
        if stream.read_buf(frames.buffer()).await? == 0 {
            return Ok(Err("closed the connection".to_owned()));
        }
    }
}
