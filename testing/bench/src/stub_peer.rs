//! Stub peers that only answer probes.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use coterie_common::net::tcp::{self, TcpListener};
use coterie_common::net::{Authenticator, ConnectionEvent, connection, listener};
use coterie_common::{Address, Incarnation, Message, RunId};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

/// A stub peer at one address. It stops listening when it is dropped.
#[derive(Debug)]
pub struct StubPeer {
    address: Address,
    run_id: Arc<AtomicU64>,
    task: AbortHandle,
}

impl StubPeer {
    /// Starts listening at `address`.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_with(address, Authenticator::default())
    }

    /// Starts listening at `address`, with the key of `auth` in a secure cluster.
    pub(crate) fn bind_with(address: SocketAddr, auth: Authenticator) -> io::Result<Self> {
        let socket = tcp::bind(address)?;
        let address = Address::new(address.ip(), socket.local_addr()?.port());
        let run_id = Arc::new(AtomicU64::new(0));
        let current = Arc::clone(&run_id);
        let identity_at = move |_| (address, RunId(current.load(Ordering::Relaxed)));
        let answering = answer_probes(tcp::adopt(socket)?, auth, identity_at);
        Ok(StubPeer { address, run_id, task: tokio::spawn(answering).abort_handle() })
    }

    /// Returns the address at which the stub listens.
    pub fn address(&self) -> Address {
        self.address
    }

    /// Sets the run ID with which the stub answers probes.
    pub fn set_run_id(&self, run_id: RunId) {
        self.run_id.store(run_id.0, Ordering::Relaxed);
    }
}

impl Drop for StubPeer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// One listener that acts as a separate stub peer at every address of this host.
#[derive(Debug)]
pub struct StubPeers {
    port: u16,
    task: AbortHandle,
}

impl StubPeers {
    /// Starts listening on a free port.
    pub fn bind_any_port() -> io::Result<Self> {
        let socket = tcp::bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
        let port = socket.local_addr()?.port();
        let identity_at = |at: SocketAddr| (Address::from(at), run_id_at(at.ip()));
        Ok(StubPeers {
            port,
            task: tokio::spawn(answer_probes(tcp::adopt(socket)?, Authenticator::default(), identity_at))
                .abort_handle(),
        })
    }

    /// Returns the port that all the stubs share.
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl Drop for StubPeers {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the run ID with which [`StubPeers`] answers at `ip`. It differs for each address.
pub fn run_id_at(ip: IpAddr) -> RunId {
    match ip {
        IpAddr::V4(ip) => RunId(u64::from(ip.to_bits())),
        IpAddr::V6(ip) => RunId(ip.to_bits() as u64),
    }
}

/// Answers pings. `identity_at` maps a connection's local address to the address and run ID in the pong.
async fn answer_probes(
    socket: TcpListener,
    auth: Authenticator,
    identity_at: impl Fn(SocketAddr) -> (Address, RunId),
) {
    let (events, mut inbox) = mpsc::channel(64);
    let mut outboxes = BTreeMap::new();
    let mut last = 0_u64;
    let (arrivals, mut streams) = mpsc::channel(1);
    let mut accepting = JoinSet::new();
    accepting.spawn(listener::accept_loop(socket, auth.clone(), arrivals, |stream| stream));
    loop {
        tokio::select! {
            Some(stream) = streams.recv() => {
                // This fails if the connection is already closed.
                let Ok(at) = stream.local_addr() else { continue };
                last += 1;
                outboxes.insert(last, (at, connection::spawn(last, &auth, stream, events.clone())));
            }
            Some((key, event)) = inbox.recv() => match event {
                ConnectionEvent::Message { wire, message: Message::Ping { nonce } } => {
                    if let Some((at, outbox)) = outboxes.get(&key) {
                        let (address, run_id) = identity_at(*at);
                        let incarnation = Some(Incarnation::NONE);
                        let pong = Message::Pong { nonce, address, run_id: Some(run_id), incarnation, ready: true };
                        let _ = outbox.send_message(&pong, wire, address);
                    }
                }
                ConnectionEvent::Message { .. } | ConnectionEvent::Progress(_) | ConnectionEvent::Drained => {}
                ConnectionEvent::Ended(_) => {
                    outboxes.remove(&key);
                }
            },
        }
    }
}
