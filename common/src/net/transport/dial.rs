//! Outbound TCP connections, to an address or a host name.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::resolve;
use super::tcp::{ACK_TIMEOUT, TcpStream, connect, notice_vanishing};
use crate::Address;
use crate::net::lock;

/// The local address of each seed that runs on this host behind NAT, by its name in the seed list.
static OWN_SEEDS: Mutex<BTreeMap<String, Address>> = Mutex::new(BTreeMap::new());

/// Makes this process try `local` first, whenever it dials the seed `name`.
pub fn route_seed(name: &str, local: Address) {
    lock(&OWN_SEEDS).insert(name.to_owned(), local);
}

/// Returns the address that [`route_seed`] has set for the seed `name`.
pub(super) fn local_route(name: &str) -> Option<Address> {
    lock(&OWN_SEEDS).get(name).copied()
}

/// Locks the routes of [`route_seed`], for a fork.
pub(super) fn lock_routes() -> MutexGuard<'static, BTreeMap<String, Address>> {
    lock(&OWN_SEEDS)
}

/// Opens a connection to `address`, or fails after `time_limit`.
pub async fn dial(address: Address, time_limit: Duration) -> io::Result<TcpStream> {
    let stream = timeout(time_limit, connect(address.socket())).await;
    let stream = stream.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    stream.set_nodelay(true)?;
    notice_vanishing(&stream, ACK_TIMEOUT);
    Ok(stream)
}

/// The delay before dialling a host's next address while the previous dial is still pending.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Opens a connection to `host`, an IP address or a name, and `port`.
pub async fn dial_host(host: &str, port: u16, time_limit: Duration) -> Result<TcpStream, String> {
    dial_any(resolve::resolve_all(host, port).await?, time_limit).await
}

/// Like [`dial_host`], for a seed. It uses the seed's last addresses while the name server fails.
///
/// The kernel retransmits a SYN after 1 s. With `repeat_after`, this opens another connection at that interval
/// until one attempt ends.
pub async fn dial_seed(
    host: &str,
    port: u16,
    time_limit: Duration,
    repeat_after: Option<Duration>,
) -> Result<TcpStream, String> {
    let addresses = resolve::resolve_seed(host, port).await?;
    let interval = repeat_after.unwrap_or(Duration::MAX);
    let stream = repeat_while_pending(interval, || dial_any(addresses.clone(), time_limit)).await?;
    if let Ok(remote) = stream.peer_addr() {
        resolve::record_working(host, remote.ip());
    }
    Ok(stream)
}

/// Starts another `attempt` every `interval` until one has ended, and returns its result. Earlier attempts continue, so
/// a slow path connects too.
async fn repeat_while_pending<T: Send + 'static, F>(
    interval: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, String>
where
    F: Future<Output = Result<T, String>> + Send + 'static,
{
    let mut attempts = JoinSet::new();
    loop {
        attempts.spawn(attempt());
        if let Ok(Some(result)) = timeout(interval, attempts.join_next()).await {
            return result.map_err(|error| error.to_string())?;
        }
    }
}

/// Some addresses of a name may be dead. As in RFC 8305, the next address is tried when a dial fails or is slow, and
/// the first connection wins.
async fn dial_any(addresses: Vec<Address>, time_limit: Duration) -> Result<TcpStream, String> {
    let mut addresses = addresses.into_iter();
    let mut dials = JoinSet::new();
    let mut failed = None;
    loop {
        match addresses.next() {
            Some(address) => drop(dials.spawn(dial(address, time_limit))),
            None if dials.is_empty() => {
                return Err(failed.unwrap_or_else(|| "does not resolve to an address".to_owned()));
            }
            None => {}
        }
        let pause = if addresses.len() > 0 { NEXT_ADDRESS_AFTER } else { time_limit };
        match timeout(pause, dials.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(error)))) => failed = Some(describe(&error)),
            Ok(Some(Err(error))) => failed = Some(error.to_string()),
            // Either the next address is due, or all dials are pending and will time out.
            Ok(None) | Err(_) => {}
        }
    }
}

/// Returns whether the remote end accepted the connection and then closed it.
///
/// The error kind depends on timing: a killed process resets a connection with unread data, and a later write fails.
/// TLS reports an unexpected end of file.
pub fn is_hang_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof)
}

/// Describes a dial error for the user.
fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "refused the connection".to_owned(),
        io::ErrorKind::TimedOut => "does not answer".to_owned(),
        _ => error.to_string(),
    }
}

/// Describes the error of an outbound TLS handshake for the user.
pub(super) fn describe_handshake(error: &io::Error) -> String {
    if is_hang_up(error) {
        "closed the connection during the TLS handshake; it may run without keys in its seed list".to_owned()
    } else if error.kind() == io::ErrorKind::InvalidData {
        format!("failed the TLS handshake ({error}); it is probably not a node of a secure Coterie cluster")
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns when a dial ends if the host ignores connections before `back_at`, and later ones take `round_trip`.
    #[expect(clippy::disallowed_methods, reason = "the paused clock of Tokio")]
    async fn dial_time(back_at: Duration, round_trip: Duration) -> (Result<(), String>, Duration) {
        let start = Instant::now();
        let attempt = || async move {
            let is_back = start.elapsed() >= back_at;
            sleep(if is_back { round_trip } else { 2_000 * MS }).await;
            is_back.then_some(()).ok_or_else(|| "does not answer".to_owned())
        };
        (repeat_while_pending(125 * MS, attempt).await, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_dial_reaches_a_returning_host_and_a_distant_one() {
        assert_eq!(dial_time(300 * MS, MS).await, (Ok(()), 376 * MS));
        assert_eq!(dial_time(Duration::ZERO, 600 * MS).await, (Ok(()), 600 * MS));
        assert_eq!(dial_time(9_000 * MS, MS).await, (Err("does not answer".to_owned()), 2_000 * MS));
    }
}
