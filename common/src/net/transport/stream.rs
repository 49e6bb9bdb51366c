//! A byte stream: plain TCP, or TLS over TCP in a secure cluster.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::meter::{Meter, Metered};
use super::tcp::{self, TcpStream};
use crate::net::platform::SendQueue;
use crate::{Address, Message, PublicKey, Wire, wire::codec};

#[cfg(feature = "tls")]
type TlsStream = tokio_rustls::TlsStream<DetachableTcp>;

/// The TCP stream under TLS. It is `None` while the connection moves between runtimes.
#[cfg(feature = "tls")]
#[derive(Debug)]
pub(super) struct DetachableTcp(Option<Metered<TcpStream>>);

#[cfg(feature = "tls")]
impl From<TcpStream> for DetachableTcp {
    fn from(stream: TcpStream) -> Self {
        DetachableTcp(Some(Metered { socket: stream, meter: Arc::default() }))
    }
}

#[cfg(feature = "tls")]
impl DetachableTcp {
    fn get(&self) -> io::Result<&TcpStream> {
        self.0.as_ref().map(|it| &it.socket).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn pinned(self: Pin<&mut Self>) -> io::Result<Pin<&mut Metered<TcpStream>>> {
        self.get_mut().0.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

#[cfg(feature = "tls")]
impl AsyncRead for DetachableTcp {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pinned()?.poll_read(cx, buffer)
    }
}

#[cfg(feature = "tls")]
impl AsyncWrite for DetachableTcp {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.pinned()?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned()?.poll_shutdown(cx)
    }
}

/// An open connection.
#[derive(Debug)]
pub struct Stream {
    transport: Transport,
    /// The key that the remote end proved in the TLS handshake.
    remote: Option<PublicKey>,
}

#[derive(Debug)]
enum Transport {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Secured(Box<TlsStream>),
}

/// The read half of a stream.
#[derive(Debug)]
pub(super) enum ReadHalf {
    Plain(Metered<tcp::OwnedReadHalf>),
    #[cfg(feature = "tls")]
    Secured(tokio::io::ReadHalf<TlsStream>),
}

/// The write half of a stream.
#[derive(Debug)]
pub(super) enum WriteHalf {
    Plain(Metered<tcp::OwnedWriteHalf>),
    #[cfg(feature = "tls")]
    Secured(tokio::io::WriteHalf<TlsStream>),
}

/// A stream that is moving to another runtime.
#[derive(Debug)]
pub(super) enum Detached {
    Plain(tcp::Detached),
    #[cfg(feature = "tls")]
    Secured(Box<TlsStream>, tcp::Detached),
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Stream { transport: Transport::Plain(stream), remote: None }
    }
}

impl Stream {
    /// Wraps a TLS stream whose remote end proved the key `remote`.
    #[cfg(feature = "tls")]
    pub(super) fn secured(stream: TlsStream, remote: PublicKey) -> Self {
        Stream { transport: Transport::Secured(Box::new(stream)), remote: Some(remote) }
    }

    /// Returns the key that the remote end proved, or `None` in an insecure cluster.
    pub fn remote(&self) -> Option<PublicKey> {
        self.remote
    }

    fn tcp(&self) -> io::Result<&TcpStream> {
        match &self.transport {
            Transport::Plain(stream) => Ok(stream),
            #[cfg(feature = "tls")]
            Transport::Secured(stream) => stream.get_ref().0.get(),
        }
    }

    /// Returns the local address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp()?.local_addr()
    }

    /// Returns the remote address.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.tcp()?.peer_addr()
    }

    /// Writes `message` and flushes it, because TLS may buffer the data.
    pub async fn send_message(&mut self, message: &Message, wire: Wire, me: Address) -> io::Result<()> {
        self.write_all(&codec::encode(message, wire, me)).await?;
        self.flush().await
    }

    /// Makes the kernel close the connection if the remote end acknowledges nothing for `after`.
    pub fn enable_keepalive(&self, after: Duration) {
        if let Ok(stream) = self.tcp() {
            tcp::notice_vanishing(stream, after);
        }
    }

    /// Returns the kernel's send queue. Use it only while this stream or one of its halves exists.
    pub(super) fn send_queue(&self) -> SendQueue {
        self.tcp().map_or_default(tcp::send_queue)
    }

    pub(super) fn into_split(self) -> (ReadHalf, WriteHalf, Arc<Meter>) {
        match self.transport {
            Transport::Plain(stream) => {
                let (read, write) = stream.into_split();
                let meter = Arc::default();
                let read = Metered { socket: read, meter: Arc::clone(&meter) };
                let write = Metered { socket: write, meter: Arc::clone(&meter) };
                (ReadHalf::Plain(read), WriteHalf::Plain(write), meter)
            }
            #[cfg(feature = "tls")]
            Transport::Secured(stream) => {
                let meter = stream.get_ref().0.0.as_ref().map_or_default(|it| Arc::clone(&it.meter));
                let (read, write) = tokio::io::split(*stream);
                (ReadHalf::Secured(read), WriteHalf::Secured(write), meter)
            }
        }
    }
}

impl ReadHalf {
    /// Reunites both halves, and detaches the stream from its runtime.
    pub(super) fn reunite(self, write: WriteHalf) -> Option<Detached> {
        match (self, write) {
            (ReadHalf::Plain(read), WriteHalf::Plain(write)) => {
                tcp::detach(read.socket.reunite(write.socket).ok()?).ok().map(Detached::Plain)
            }
            #[cfg(feature = "tls")]
            (ReadHalf::Secured(read), WriteHalf::Secured(write)) => {
                let mut stream = Box::new(read.unsplit(write));
                let detached_tcp = tcp::detach(stream.get_mut().0.0.take()?.socket).ok()?;
                Some(Detached::Secured(stream, detached_tcp))
            }
            #[cfg(feature = "tls")]
            (ReadHalf::Plain(_), WriteHalf::Secured(_)) | (ReadHalf::Secured(_), WriteHalf::Plain(_)) => None,
        }
    }
}

impl Detached {
    /// Attaches the stream to the current runtime. The result has no remote key, because it is already authenticated.
    pub(super) fn attach(self) -> io::Result<Stream> {
        let transport = match self {
            Detached::Plain(detached) => Transport::Plain(tcp::attach(detached)?),
            #[cfg(feature = "tls")]
            Detached::Secured(mut stream, detached_tcp) => {
                *stream.get_mut().0 = tcp::attach(detached_tcp)?.into();
                Transport::Secured(stream)
            }
        };
        Ok(Stream { transport, remote: None })
    }
}

/// Evaluates an expression on the plain or the TLS variant.
macro_rules! either {
    ($self:expr, $kind:ident, $stream:ident => $does:expr) => {
        match $self {
            $kind::Plain($stream) => $does,
            #[cfg(feature = "tls")]
            $kind::Secured($stream) => $does,
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(&mut self.get_mut().transport, Transport, stream => Pin::new(stream).poll_read(cx, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(&mut self.get_mut().transport, Transport, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.get_mut().transport, Transport, stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.get_mut().transport, Transport, stream => Pin::new(stream).poll_shutdown(cx))
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self.get_mut(), ReadHalf, half => Pin::new(half).poll_read(cx, buffer))
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), WriteHalf, half => Pin::new(half).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), WriteHalf, half => Pin::new(half).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), WriteHalf, half => Pin::new(half).poll_shutdown(cx))
    }
}
