//! The outbound connections to the other seeds, and the check for a crashed seed.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::message::{MeshMessage, SeedId};
use coterie_common::net::resolve::resolve_all;
use coterie_common::net::{Authenticator, Identity, Outbox, Stream, dial};
use coterie_common::seed_list::SeedEntry;
use coterie_common::{Address, Message, Wire};
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::replication::RaftClient;
use crate::raft::network::Transport;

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

/// The connections that this seed has dialled.
///
/// openraft's tasks share it and send requests without passing through the core. It holds no protocol state.
#[derive(Debug)]
pub(super) struct Mesh {
    me: Address,
    links: Mutex<BTreeMap<SeedId, SeedLink>>,
}

#[derive(Debug)]
struct SeedLink {
    /// The connection ID.
    id: u64,
    outbox: Outbox,
    /// The Raft connection to the same seed. It is closed with this link.
    raft: RaftClient,
    /// Whether Raft may send to this seed. If the local log belongs to a cluster, it must record the seed's directory
    /// ID.
    accepts_raft: bool,
}

impl Mesh {
    pub(super) fn new(me: Address) -> Self {
        Mesh { me, links: Mutex::default() }
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<SeedId, SeedLink>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers connection `id` after the dialled seed has sent its hello. A repeated hello changes nothing.
    pub(super) fn connect(&self, seed: SeedId, id: u64, outbox: &Outbox, raft: impl FnOnce() -> RaftClient) {
        let mut links = self.links();
        if links.get(&seed).is_none_or(|link| link.id != id) {
            links.insert(seed, SeedLink { id, outbox: outbox.clone(), raft: raft(), accepts_raft: false });
        }
    }

    /// Sets whether Raft may send to `seed`.
    pub(super) fn set_accepts_raft(&self, seed: SeedId, accepts_raft: bool) {
        if let Some(link) = self.links().get_mut(&seed) {
            link.accepts_raft = accepts_raft;
        }
    }

    /// Removes the link to `seed`. Pending Raft requests to it fail.
    pub(super) fn disconnect(&self, seed: SeedId) {
        self.links().remove(&seed);
    }

    /// Sends a message to a seed, if it is connected.
    pub(super) fn send(&self, to: SeedId, message: MeshMessage) {
        if let Some(link) = self.links().get(&to)
            && link.outbox.send_message(&Message::Mesh(message), Wire::Native, self.me).is_err()
        {
            link.outbox.abort();
        }
    }

    /// Sends a message to every connected seed.
    pub(super) fn send_to_all(&self, message: &MeshMessage) {
        let seeds: Vec<SeedId> = self.links().keys().copied().collect();
        seeds.into_iter().for_each(|seed| self.send(seed, message.clone()));
    }

    /// Describes the seeds that have a mesh connection but no Raft connection, if there are any.
    pub(super) fn raft_connection_warning(&self) -> Option<String> {
        let warnings: Vec<String> = self.links().values().filter_map(|link| link.raft.warning()).collect();
        (!warnings.is_empty()).then(|| warnings.join(", "))
    }
}

impl Transport for Mesh {
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes> {
        let (reply, answer) = oneshot::channel();
        if let Some(link) = self.links().get(&to).filter(|link| link.accepts_raft) {
            link.raft.call(request, reply);
        }
        answer
    }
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

/// Whether every address of `seed` refuses connections, which means that its process is gone.
pub(super) async fn refuses_connections(seed: &SeedEntry) -> bool {
    let Ok(addresses) = resolve_all(&seed.host, seed.port).await else { return false };
    for address in addresses {
        if !is_refused(address).await {
            return false;
        }
    }
    true
}

/// Tries several times, because a killed process closes its sockets one by one and may accept another connection before
/// it closes its port.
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
