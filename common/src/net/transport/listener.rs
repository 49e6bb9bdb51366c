//! An accept loop that survives running out of descriptors.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::auth::Authenticator;
use super::connection::ConnectionWarnings;
use super::stream::Stream;
use super::tcp::{ACK_TIMEOUT, TcpListener, TcpStream, accept_once, notice_vanishing};
use super::violation::Violation;
use crate::Address;
use crate::access::denials::Denial;
use crate::base::clock::Clock;
use crate::base::limits::{CONNECTIONS_MAX, DESCRIPTORS_RESERVED, HANDSHAKE_TIME_MAX, HANDSHAKES_MAX};
use crate::net::lock;
use crate::net::platform::{descriptor_limit, is_own_shortage};

/// The delay before accepting again when no descriptor is available.
const NO_DESCRIPTOR_PAUSE: Duration = Duration::from_millis(50);

/// The error that currently prevents accepting. All listeners share it, because descriptors are per process.
static SHORTAGE: Mutex<Option<String>> = Mutex::new(None);

/// A guard that keeps `SHORTAGE` set until it is dropped.
struct Shortage;

impl Shortage {
    fn of(error: &io::Error) -> Self {
        *lock(&SHORTAGE) = Some(error.to_string());
        Shortage
    }
}

impl Drop for Shortage {
    fn drop(&mut self) {
        *lock(&SHORTAGE) = None;
    }
}

/// Returns the error that currently prevents accepting connections, if any.
pub(in crate::net) fn shortage() -> Option<String> {
    lock(&SHORTAGE).clone()
}

/// Locks the record of that error, for a fork.
pub(super) fn lock_shortage() -> MutexGuard<'static, Option<String>> {
    lock(&SHORTAGE)
}

/// Accepts the next connection. Waits if no descriptor is available, and skips connections that have already ended.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match accept_once(listener).await {
            Ok(stream) => {
                if stream.set_nodelay(true).is_ok() {
                    notice_vanishing(&stream, ACK_TIMEOUT);
                    return stream;
                }
            }
            Err(error) if is_own_shortage(&error) => {
                // If the shortage outlasts the pause, the next attempt sets it again before another task reads it.
                let _short = Shortage::of(&error);
                tokio::time::sleep(NO_DESCRIPTOR_PAUSE).await;
            }
            Err(_) => {}
        }
    }
}

/// Sends each connection of `listener` to `arrivals`, wrapped by `arrival`, with backpressure.
///
/// In a secure cluster, the TLS handshakes come first and run concurrently, so a slow client does not delay others.
pub async fn accept_loop<A>(
    listener: TcpListener,
    auth: Authenticator,
    arrivals: mpsc::Sender<A>,
    arrival: fn(Stream) -> A,
) {
    accept_and_report(listener, auth, arrivals, arrival, None).await;
}

/// Like [`accept_loop`]. Also sends each refused handshake to `arrivals`, wrapped by `denied`.
pub async fn accept_and_report<A>(
    listener: TcpListener,
    auth: Authenticator,
    arrivals: mpsc::Sender<A>,
    arrival: fn(Stream) -> A,
    denied: Option<fn(Denial) -> A>,
) {
    let mut handshakes = JoinSet::new();
    let mut pending = VecDeque::new();
    let clock = Clock::start();
    let mut warnings = ConnectionWarnings::default();
    while !arrivals.is_closed() {
        let arrived = tokio::select! {
            biased;
            Some(done) = handshakes.join_next() => match done {
                Ok((_, Ok(Ok(stream)))) => Some(arrival(stream)),
                Ok((Some(remote), Ok(Err(error)))) => handshake_mistake(&error).and_then(|cause| {
                    let remote = Address::to_string(&remote);
                    warnings.report(clock.now(), &remote, &cause);
                    Some(denied?(Denial::of_connection(remote, cause.to_string())))
                }),
                // The handshake timed out or was evicted, or the connection had already ended.
                Ok(_) | Err(_) => None,
            },
            stream = accept(&listener) => if auth.is_secure() {
                let auth = auth.clone();
                let remote = stream.peer_addr().ok().map(Address::from);
                let handshake = handshakes.spawn(async move {
                    (remote, timeout(HANDSHAKE_TIME_MAX, auth.secure_inbound(stream)).await)
                });
                pending.push_back((remote.map(Address::ip), handshake));
                None
            } else {
                Some(arrival(stream.into()))
            },
        };
        if let Some(event) = arrived {
            let _ = arrivals.send(event).await;
        }
        pending.retain(|(_, handshake)| !handshake.is_finished());
        if pending.len() > HANDSHAKES_MAX {
            evict_handshake(&mut pending);
        }
    }
}

/// Describes an inbound handshake that failed because of what the client sent. Returns `None` if the connection merely
/// ended, as those of TCP health checks and cancelled probes do.
fn handshake_mistake(error: &io::Error) -> Option<Violation> {
    match error.kind() {
        io::ErrorKind::Unsupported => Some(Violation::NotTls(error.to_string())),
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => {
            Some(Violation::Handshake(error.to_string()))
        }
        _ => None,
    }
}

/// Aborts the oldest handshake of the host that has the most. Legitimate handshakes finish quickly, so a stalling host
/// cannot lock out others.
fn evict_handshake(pending: &mut VecDeque<(Option<IpAddr>, AbortHandle)>) {
    let mut hosts = BTreeMap::new();
    pending.iter().for_each(|(host, _)| *hosts.entry(*host).or_insert(0) += 1);
    let busiest = hosts.into_iter().max_by_key(|(_, count)| *count).map(|(host, _)| host);
    let oldest = pending.iter().position(|(host, _)| Some(*host) == busiest);
    if let Some((_, oldest)) = oldest.and_then(|index| pending.remove(index)) {
        oldest.abort();
    }
}

/// Returns the maximum number of connections: the descriptor limit minus a reserve for files, dials and probes.
///
/// It reads the limit on each call, because the limit can be lowered at run time.
pub fn connections_max() -> usize {
    let Some(descriptors) = descriptor_limit() else { return CONNECTIONS_MAX };
    let left = descriptors.saturating_sub(descriptors / 4 + DESCRIPTORS_RESERVED);
    usize::try_from(left).unwrap_or(CONNECTIONS_MAX).clamp(1, CONNECTIONS_MAX)
}
