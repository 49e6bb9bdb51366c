//! TCP from the operating system or, under `--cfg coterie_simulated`, from the turmoil simulator.
//!
//! All other code uses the types of this module, so the same nodes run on both. Only this module omits features that
//! the simulated network lacks, such as socket options.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::time::sleep;

use crate::Instant;
use crate::base::clock::Clock;
use crate::net::platform::SendQueue;

#[cfg(not(coterie_simulated))]
pub(super) use real::accept_once;
#[cfg(not(coterie_simulated))]
pub use real::{Bound, Detached, adopt, attach, bind, connect, detach, is_local, notice_vanishing};
#[cfg(coterie_simulated)]
pub(super) use simulated::accept_once;
#[cfg(coterie_simulated)]
pub use simulated::{Bound, Detached, adopt, attach, bind, connect, detach, is_local, notice_vanishing};
#[cfg(not(coterie_simulated))]
pub use tokio::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};
#[cfg(coterie_simulated)]
pub use turmoil::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};

/// The time without an acknowledgement after which the kernel closes a connection.
pub const ACK_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum TCP segment size: the 1,280 bytes that every IPv6 path and almost every IPv4 path carries, minus
/// headers.
///
/// Some tunnels and firewalls silently drop larger packets. Pings would then pass, but a member list never would.
const SEGMENT_BYTES: u32 = 1_220;

/// The maximum size of one write. The simulated network delivers a write at once, so a long one would show no progress.
pub(super) const WRITE_BYTES_MAX: usize =
    if cfg!(coterie_simulated) { SEGMENT_BYTES as usize } else { usize::MAX };

/// How long to retry binding an address that the previous process, or its child, still holds.
const IN_USE_MAX: Duration = Duration::from_secs(1);

/// The interval between attempts to bind an address that is in use.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Listens at `address`, and retries for up to a second while the address is in use.
pub async fn bind_with_retry(address: SocketAddr) -> io::Result<Bound> {
    let clock = Clock::start();
    loop {
        match bind(address) {
            Err(error) if may_retry(&error, &clock) => sleep(BIND_RETRY_INTERVAL).await,
            bound => return bound,
        }
    }
}

/// Like [`bind_with_retry`], but blocks the thread. Call it only before the node starts.
pub fn bind_blocking(address: SocketAddr) -> io::Result<Bound> {
    let clock = Clock::start();
    loop {
        match bind(address) {
            Err(error) if may_retry(&error, &clock) => crate::base::clock::sleep_thread(BIND_RETRY_INTERVAL),
            bound => return bound,
        }
    }
}

fn may_retry(error: &io::Error, clock: &Clock) -> bool {
    error.kind() == io::ErrorKind::AddrInUse && clock.now() < Instant::START + IN_USE_MAX
}

/// Returns the address at which this host reaches its own `listener`. A wildcard address becomes the loopback address.
pub fn local_dial_address(listener: SocketAddr) -> SocketAddr {
    let ip = match listener.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() && is_local(Ipv6Addr::LOCALHOST.into()) => {
            Ipv6Addr::LOCALHOST.into()
        }
        // Containers often have IPv6 turned off. The listener accepts IPv4 too.
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listener.port())
}

/// Returns the kernel's send queue of `stream`. That of a simulated connection is always empty.
pub(super) fn send_queue(stream: &TcpStream) -> SendQueue {
    #[cfg(not(coterie_simulated))]
    {
        SendQueue::of(&stream.into())
    }
    #[cfg(coterie_simulated)]
    {
        let _ = stream;
        SendQueue::default()
    }
}

#[cfg(not(coterie_simulated))]
mod real {
    use std::io;
    use std::net::{IpAddr, SocketAddr, UdpSocket};
    use std::time::Duration;

    use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::super::marks::Marking;
    use super::SEGMENT_BYTES;
    use crate::net::platform::{is_own_shortage, limit_segments, prefer_stable_source, set_ack_timeout};

    /// The listen backlog. It holds 1,000 simultaneous connections with a margin.
    ///
    /// Windows refuses connections beyond the backlog, which a probe takes for a crash. It can limit a positive value
    /// to 200, and reads a negative one as `SOMAXCONN_HINT`.
    const BACKLOG: i32 = if cfg!(windows) { -4_096 } else { 4_096 };

    /// The idle time before the first keepalive probe. Up to 12 probes follow, one second apart.
    ///
    /// At 20% loss in each direction, three probes in a row fail once in 20 times (0.36^3), and 12 once in 200,000.
    const KEEPALIVE_IDLE: Duration = Duration::from_secs(3);
    const KEEPALIVE_PROBES: u32 = 12;
    const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

    /// A listening socket that is not yet registered with a runtime.
    pub type Bound = std::net::TcpListener;

    /// Listens at `address`. `SO_REUSEADDR` lets a restarted node bind its port while old connections linger.
    /// `[::]` accepts both address families, whatever the system's default is.
    pub fn bind(address: SocketAddr) -> io::Result<Bound> {
        let marking = Marking::begin();
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        marking.mark(&SockRef::from(&socket));
        // On Windows the option would let a second process bind a port that is in use.
        #[cfg(not(windows))]
        socket.set_reuse_address(true)?;
        if address.is_ipv6() && address.ip().is_unspecified() {
            // A system that rejects the option still accepts IPv6.
            let _ = socket.set_only_v6(false);
        }
        // Accepted sockets inherit this option.
        limit_segments(&SockRef::from(&socket), SEGMENT_BYTES);
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(socket.into())
    }

    /// Opens a connection.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        let socket = {
            let marking = Marking::begin();
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            marking.mark(&SockRef::from(&socket));
            socket
        };
        limit_segments(&SockRef::from(&socket), SEGMENT_BYTES);
        if address.is_ipv6() {
            // `auto` advertises this source address, and a session must outlast a temporary one.
            prefer_stable_source(&SockRef::from(&socket));
        }
        // Linux then lets a node listen on the port that this connection happens to get.
        #[cfg(target_os = "linux")]
        socket.set_reuseaddr(true)?;
        #[cfg(windows)]
        if address.ip().is_loopback() {
            crate::net::platform::report_refusal_at_once(&SockRef::from(&socket));
        }
        let stream = socket.connect(address).await?;
        // If nothing listens on a local port in the ephemeral range, a socket can get that port and connect to itself.
        if stream.local_addr().is_ok_and(|local| local == address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(stream)
    }

    /// Waits for the next connection, or the next error.
    pub(in crate::net) async fn accept_once(listener: &TcpListener) -> io::Result<TcpStream> {
        std::future::poll_fn(|cx| {
            let marking = Marking::begin();
            listener.poll_accept(cx).map_ok(|(stream, _)| {
                marking.mark(&SockRef::from(&stream));
                stream
            })
        })
        .await
    }

    /// Returns whether this host has the address `ip`. If a shortage prevents the check, it assumes so.
    pub fn is_local(ip: IpAddr) -> bool {
        match UdpSocket::bind((ip, 0)) {
            Ok(_) => true,
            Err(error) => error.kind() != io::ErrorKind::AddrNotAvailable && is_own_shortage(&error),
        }
    }

    /// Registers a listening socket with the current runtime.
    pub fn adopt(bound: Bound) -> io::Result<TcpListener> {
        TcpListener::from_std(bound)
    }

    /// A connection that is not registered with a runtime.
    pub type Detached = std::net::TcpStream;

    /// Deregisters a connection from its runtime.
    pub fn detach(stream: TcpStream) -> io::Result<Detached> {
        stream.into_std()
    }

    /// Registers a connection with the current runtime.
    pub fn attach(detached: Detached) -> io::Result<TcpStream> {
        TcpStream::from_std(detached)
    }

    /// Makes the kernel retransmit quickly, and close the connection if the remote end acknowledges nothing for
    /// `after`.
    pub fn notice_vanishing(stream: &TcpStream, after: Duration) {
        let socket = SockRef::from(stream);
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_PROBES);
        // The socket works without this option. It only detects a dead connection later.
        let _ = socket.set_tcp_keepalive(&keepalive);
        set_ack_timeout(&socket, after);
    }
}

#[cfg(coterie_simulated)]
mod simulated {
    use std::future::Future;
    use std::io;
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use turmoil::net::{TcpListener, TcpStream};

    /// A listener on the current simulated host.
    pub type Bound = TcpListener;

    /// Listens at the port of `address` on the current simulated host.
    pub fn bind(address: SocketAddr) -> io::Result<Bound> {
        let bound = pin!(TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())));
        match bound.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(bound) => bound,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Opens a connection.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    /// Waits for the next connection, or the next error.
    pub(in crate::net) async fn accept_once(listener: &TcpListener) -> io::Result<TcpStream> {
        listener.accept().await.map(|(stream, _)| stream)
    }

    /// Returns `true`, because a simulated host binds a port whatever the address is.
    pub fn is_local(_: IpAddr) -> bool {
        true
    }

    /// Returns the listener, which already belongs to the host's runtime.
    pub fn adopt(bound: Bound) -> io::Result<TcpListener> {
        Ok(bound)
    }

    /// A connection, which always belongs to the host's runtime.
    pub type Detached = TcpStream;

    /// Returns the connection unchanged.
    pub fn detach(stream: TcpStream) -> io::Result<Detached> {
        Ok(stream)
    }

    /// Returns the connection unchanged.
    pub fn attach(detached: Detached) -> io::Result<TcpStream> {
        Ok(detached)
    }

    /// Does nothing, because simulated connections have no keepalive. Simulated networks therefore only delay data, and
    /// lose it only when a host stops.
    pub fn notice_vanishing(_: &TcpStream, _: Duration) {}
}
