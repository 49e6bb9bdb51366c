//! TCP: the operating system's, or, under `--cfg coterie_simulated`, that of a simulation.
//!
//! Everything above names these types and no others, so that the very same nodes run on either. What a simulated
//! network does not have, such as socket options, is left out here and nowhere else.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::time::sleep;

use crate::Instant;
use crate::clock::Clock;

#[cfg(not(coterie_simulated))]
pub use real::{Bound, Detached, adopt, attach, bind, connect, detach, notice_vanishing};
#[cfg(coterie_simulated)]
pub use simulated::{Bound, Detached, adopt, attach, bind, connect, detach, notice_vanishing};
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

/// After so long without an acknowledgement the other end of a connection has vanished.
pub const VANISHED_AFTER: Duration = Duration::from_secs(15);

/// How long an address may stay in use that a node wants to listen at: by the process before it, or by a child of that.
const IN_USE_MAX: Duration = Duration::from_secs(1);

/// How often it is tried meanwhile.
const TRIED_EVERY: Duration = Duration::from_millis(20);

/// Listens at `address`, as soon as that is free.
pub async fn bind_soon(address: SocketAddr) -> io::Result<Bound> {
    let clock = Clock::start();
    loop {
        match bind(address) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse && clock.now() < Instant::START + IN_USE_MAX =>
            {
                sleep(TRIED_EVERY).await;
            }
            bound => return bound,
        }
    }
}

/// The first bytes that have come, which are read again later.
#[cfg(feature = "tls")]
pub(super) async fn peek(stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
    stream.peek(into).await
}

/// Where this host reaches a socket of its own: one that listens at every address is reached at the loopback.
pub fn from_here(listener: SocketAddr) -> SocketAddr {
    let ip = match listener.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listener.port())
}

#[cfg(not(coterie_simulated))]
mod real {
    use std::io;
    use std::net::SocketAddr;
    use std::time::Duration;

    use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use crate::net::platform::{give_up_unacknowledged, limit_segments};

    /// Connections that may wait to be accepted: a thousand that arrive together, with room.
    const BACKLOG: i32 = 4_096;

    /// Silence of a connection before the kernel asks whether the other end's is still there, and how often it asks, a
    /// second apart. Where one packet in five is lost in either direction, three questions in a row go unanswered
    /// every twenty times (0.36^3), and did; twelve once in 200,000.
    const ASK_AFTER: Duration = Duration::from_secs(3);
    const ASKS: u32 = 12;
    const ASK_EVERY: Duration = Duration::from_secs(1);

    /// What a packet of ours carries at most. Every path of IPv6 takes packets of 1,280 bytes, of which 60 are headers,
    /// and so does about every one of IPv4. Larger ones are lost on some, behind tunnels and firewalls, and nobody is
    /// told: then pings pass, and a list of members never does.
    const SEGMENT_BYTES: u32 = 1_220;

    /// A socket that listens, before there is a runtime for it.
    pub type Bound = std::net::TcpListener;

    /// Listens at `address`. SO_REUSEADDR lets a restarted node have its port while old connections linger.
    pub fn bind(address: SocketAddr) -> io::Result<Bound> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // On Windows the option would let a second process bind a port that is in use.
        #[cfg(not(windows))]
        socket.set_reuse_address(true)?;
        // Those that are accepted have it from this one.
        limit_segments(&SockRef::from(&socket), SEGMENT_BYTES);
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(socket.into())
    }

    /// Opens a connection.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        limit_segments(&SockRef::from(&socket), SEGMENT_BYTES);
        socket.connect(address).await
    }

    /// Gives a bound socket to the runtime.
    pub fn adopt(bound: Bound) -> io::Result<TcpListener> {
        TcpListener::from_std(bound)
    }

    /// A connection that no runtime looks after.
    pub type Detached = std::net::TcpStream;

    /// Takes a connection from the runtime that looks after it.
    pub fn detach(stream: TcpStream) -> io::Result<Detached> {
        stream.into_std()
    }

    /// Gives it to the runtime on which this is called.
    pub fn attach(detached: Detached) -> io::Result<TcpStream> {
        TcpStream::from_std(detached)
    }

    /// Has the kernel end a connection whose other end has vanished without a word: after so long without an
    /// acknowledgement. And has it repeat often what is lost.
    pub fn notice_vanishing(stream: &TcpStream, after: Duration) {
        let socket = SockRef::from(stream);
        let keepalive = TcpKeepalive::new().with_time(ASK_AFTER).with_interval(ASK_EVERY).with_retries(ASKS);
        // A socket without this option still works; only such an end is noticed later.
        let _ = socket.set_tcp_keepalive(&keepalive);
        give_up_unacknowledged(&socket, after);
    }
}

#[cfg(coterie_simulated)]
mod simulated {
    use std::future::Future;
    use std::io;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use turmoil::net::{TcpListener, TcpStream};

    /// A listener of the host on which this runs.
    pub type Bound = TcpListener;

    /// Listens at the port of `address`; the host is known.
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

    /// It belongs to the host's runtime already.
    pub fn adopt(bound: Bound) -> io::Result<TcpListener> {
        Ok(bound)
    }

    /// A connection; it belongs to the host's runtime all the time.
    pub type Detached = TcpStream;

    /// Nothing is to be done.
    pub fn detach(stream: TcpStream) -> io::Result<Detached> {
        Ok(stream)
    }

    /// Nor here.
    pub fn attach(detached: Detached) -> io::Result<TcpStream> {
        Ok(detached)
    }

    /// No kernel watches over a simulated connection. That is why simulated networks hold what they delay and deliver
    /// it later, and lose nothing but what hosts lose when they end.
    pub fn notice_vanishing(_: &TcpStream, _: Duration) {}
}
