//! Dials another seed, and checks whether its process has crashed.

use std::io;
use std::time::Duration;

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::resolve::resolve_seed;
use coterie_common::net::{Authenticator, Identity, Stream, dial};
use coterie_common::{Address, Backoff};
use tokio::io::AsyncReadExt;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The timeout for dialling another seed.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses, in milliseconds, before each try of a port that accepts connections and closes them. A killed process
/// may have to wait for a CPU before it closes its port.
const PORT_RETRY_PAUSES_MS: [u64; 6] = [0, 1, 2, 4, 8, 16];

/// The time within which a dying process closes a connection that it has just accepted. A process that keeps it open
/// longer counts as alive, and Raft's election timeout applies as usual.
const CLOSES_WITHIN: Duration = Duration::from_millis(20);

/// The time without a TCP acknowledgement after which a mesh connection is dropped and redialled. Before Linux 6.15,
/// the kernel retransmits 0.2, 0.6, 1.4, 3 and 6.2 s after the network fails, and then only at 12.6 s. Without this
/// limit, a partition of just over 6 s would silence this seed for 6 s more.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(7);

/// Returns a new backoff for redialling another seed.
pub(super) fn redial_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(50), Duration::from_secs(1))
}

/// Dials another seed after `pause`, or as soon as `at_once` is notified.
pub(super) async fn dial(
    auth: &Authenticator,
    seed: SeedEntry,
    pause: Duration,
    at_once: &Notify,
) -> Result<Stream, String> {
    tokio::select! {
        () = tokio::time::sleep(pause) => {}
        () = at_once.notified() => {}
    }
    let name = seed.to_string();
    let stream = auth.dial_named(&name, Identity::Seed(&name), DIAL_TIMEOUT).await?;
    stream.enable_keepalive(UNACKNOWLEDGED_TIMEOUT);
    Ok(stream)
}

/// Whether every address of `seed` refuses connections, which suggests that it has crashed.
pub(super) async fn refuses_connections(seed: &SeedEntry) -> bool {
    let Ok(addresses) = resolve_seed(&seed.host, seed.port).await else { return false };
    for address in addresses {
        if !is_refused(address).await {
            return false;
        }
    }
    true
}

/// Whether `address` refuses connections. Tries several times, because a killed process closes its sockets one by one
/// and may accept another connection before it closes its port.
async fn is_refused(address: Address) -> bool {
    for pause in PORT_RETRY_PAUSES_MS.map(Duration::from_millis) {
        tokio::time::sleep(pause).await;
        match dial::dial(address, DIAL_TIMEOUT).await {
            Ok(mut stream) => match timeout(CLOSES_WITHIN, stream.read_u8()).await {
                Ok(Err(_)) => {}
                // The process sent data or kept the connection open, so it is alive.
                Ok(Ok(_)) | Err(_) => return false,
            },
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return true,
            Err(error) if dial::is_hang_up(&error) => {}
            Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn notification_ends_dial_pause() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let seed = SeedEntry { host: "127.0.0.1".to_owned(), port, key: None };
        let at_once = Notify::new();
        at_once.notify_one();
        let auth = Authenticator::default();
        let dialled = dial(&auth, seed, Duration::from_hours(1), &at_once);
        let dialled =
            timeout(Duration::from_secs(30), dialled).await.expect("the notification ends the pause");
        assert!(dialled.is_ok(), "{dialled:?}");
    }
}
