//! The UDP socket and the TCP listener of `--dns`, and the thread that serves them.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::access::denials::Denial;
use coterie_common::net::Failure;
use coterie_common::net::listener::accept;
use coterie_common::net::ports::bind_advice;
use coterie_common::net::tcp::{self, Bound, TcpListener, TcpStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::counters::DnsCounters;
use super::options::Settings;
use super::responder::{Responder, Transport, count};
use super::udp::{self, Ends};
use crate::{KnownMembers, NodeApi};

/// The maximum number of TCP connections. A further one replaces the oldest.
const CONNECTIONS_MAX: usize = 64;

/// The time in which a TCP client must send a request and read its response. It also limits the idle time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a request. A query with the longest name and the usual EDNS options is below 512 bytes.
const REQUEST_BYTES_MAX: usize = 4_096;

/// How many free TCP ports to try for port 0. The UDP port of the same number may be in use.
const FREE_PORT_ATTEMPTS: usize = 32;

/// The number of refused clients that wait for the event log, and the pause after each. The source of a packet can be forged,
/// so DNS gets only a fifth of the node's lines for denials.
const REFUSALS_QUEUED_MAX: usize = 10;
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// A running DNS server.
#[derive(Debug)]
pub(crate) struct DnsServer {
    address: SocketAddr,
    responder: Arc<Responder>,
    runtime: Handle,
}

impl DnsServer {
    /// Binds `at` and starts the thread.
    pub(super) fn start(at: SocketAddr, settings: Settings) -> Result<Self, Failure> {
        let (listener, socket) = bind(at).map_err(|error| {
            Failure::running(format!("--dns {at}: cannot listen: {error}{}", bind_advice(at, &error)))
        })?;
        let address = listener.local_addr()?;
        let responder = Arc::new(Responder::with_settings(settings));
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        {
            let _inside = handle.enter();
            handle.spawn(serve_udp(UdpSocket::from_std(socket)?, Arc::clone(&responder)));
            handle.spawn(serve_tcp(tcp::adopt(listener)?, Arc::clone(&responder)));
        }
        // The thread keeps the normal priority, because requests of other programs wait for its answers.
        std::thread::Builder::new()
            .name("dns".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        tracing::info!("--dns listens at {address}");
        Ok(DnsServer { address, responder, runtime: handle })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn counters(&self) -> Arc<DnsCounters> {
        Arc::clone(&self.responder.counters)
    }

    /// Answers from the state of `node` from now on. Returns the runtime of the server's thread.
    pub(crate) fn serve(&self, node: &Arc<dyn NodeApi>, known: watch::Receiver<KnownMembers>) -> Handle {
        self.responder
            .only_passing
            .get_or_init(|| node.registrations().map_or_default(|it| it.only_passing()));
        let (refused, clients) = mpsc::channel(REFUSALS_QUEUED_MAX);
        self.responder.refused.get_or_init(|| refused);
        self.runtime.spawn(record_refusals(clients, Arc::clone(node)));
        let own = Arc::clone(node);
        self.responder.follow(node.catalog(), known, node.leaders(), Box::new(move || own.member_address()));
        self.runtime.clone()
    }
}

/// Passes each refused client to the node's log of denials.
async fn record_refusals(mut clients: mpsc::Receiver<IpAddr>, node: Arc<dyn NodeApi>) {
    while let Some(client) = clients.recv().await {
        let (action, reason) = ("dns_query".to_owned(), "--dns-allow excludes this address".to_owned());
        node.record_denial(Denial { from: client.to_string(), action, reason, token: None }).await;
        sleep(REFUSAL_PAUSE).await;
    }
}

/// Binds one port for both TCP and UDP.
fn bind(at: SocketAddr) -> io::Result<(Bound, std::net::UdpSocket)> {
    let mut attempts_left = if at.port() == 0 { FREE_PORT_ATTEMPTS } else { 1 };
    loop {
        attempts_left -= 1;
        let listener = tcp::bind_blocking(at)?;
        match udp::bind(listener.local_addr()?) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && attempts_left > 0 => {}
            socket => return Ok((listener, socket?)),
        }
    }
}

async fn serve_udp(socket: UdpSocket, responder: Arc<Responder>) {
    let mut packet = vec![0; REQUEST_BYTES_MAX];
    loop {
        // An error concerns one packet or one client. The client sends its query again.
        if let Ok((length, ends)) = udp::receive(&socket, &mut packet).await
            && let Some(response) = responder.respond_to(ends, &packet[..length], Transport::Udp)
        {
            let _ = udp::send(&socket, &response, ends).await;
        }
    }
}

async fn serve_tcp(listener: TcpListener, responder: Arc<Responder>) {
    let mut open = VecDeque::<JoinHandle<_>>::new();
    loop {
        let stream = accept(&listener).await;
        let Ok(client) = stream.peer_addr() else { continue };
        if !responder.admit(client) {
            count(&responder.counters.refusals);
            continue;
        }
        open.retain(|task| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(tokio::spawn(serve_connection(stream, client, Arc::clone(&responder))));
        // Let the task read its request before further connections can replace it.
        yield_now().await;
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    client: SocketAddr,
    responder: Arc<Responder>,
) -> io::Result<!> {
    loop {
        timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, client, &responder)).await??;
        // A client that pipelines large queries must not keep the thread from following the view.
        yield_now().await;
    }
}

/// Reads one request and writes its response. Each has a length prefix of two bytes.
async fn exchange(stream: &mut TcpStream, client: SocketAddr, responder: &Responder) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > REQUEST_BYTES_MAX {
        count(&responder.counters.queries);
        count(&responder.counters.bad_packets);
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut packet = vec![0; length];
    stream.read_exact(&mut packet).await?;
    let ends = Ends { client, asked: stream.local_addr()?.ip() };
    let response = responder.respond_to(ends, &packet, Transport::Tcp).ok_or(io::ErrorKind::InvalidData)?;
    let prefix = u16::try_from(response.len()).map_err(io::Error::other)?.to_be_bytes();
    stream.write_all(&[&prefix, response.as_slice()].concat()).await
}
