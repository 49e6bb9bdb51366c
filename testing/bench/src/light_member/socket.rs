//! A light member's connection. It has no tasks of its own, and holds no buffer while it is idle.

use std::io;
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use coterie_common::net::{Authenticator, Identity, Stream};
use coterie_common::wire::fragment::{FRAGMENT_BYTES, Reassembler};
use coterie_common::wire::frame::Frames;
use coterie_common::{Address, Message, Wire, wire::codec};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

/// Returns the loopback address of member `number`.
pub(crate) fn address_of(number: u32) -> Ipv4Addr {
    let [_, high, middle, low] = (number + 256).to_be_bytes();
    Ipv4Addr::new(127, 64 + high, middle, low)
}

/// Connects to `seed` from the loopback address `from`. The seed counts each source address as a separate host.
pub(crate) async fn connect_from(from: Ipv4Addr, seed: Address) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from.into(), 0))?;
    let stream = socket.connect(seed.socket()).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) struct Socket {
    pub(crate) remote: Address,
    stream: Stream,
    frames: Frames,
    reassembler: Reassembler,
    is_broken: bool,
}

impl Socket {
    /// Connects from the address of member `number`.
    pub(crate) async fn connect(number: u32, remote: Address, auth: &Authenticator) -> io::Result<Self> {
        let stream = connect_from(address_of(number), remote).await?;
        let stream = auth.secure_outbound(stream, Identity::Seed(&remote.to_string())).await?;
        Ok(Socket {
            remote,
            stream,
            frames: Frames::default(),
            reassembler: Reassembler::default(),
            is_broken: false,
        })
    }

    /// Writes a message. A member sends so little that a full send buffer ends the connection.
    pub(crate) fn send(&mut self, message: &Message) {
        let frame = codec::encode(message, Wire::Native, self.remote);
        let (mut stream, cx) = (Pin::new(&mut self.stream), &mut Context::from_waker(Waker::noop()));
        // Tokio would otherwise pretend that a busy task's socket is full.
        let writing = std::future::poll_fn(|cx| {
            let written = ready!(stream.as_mut().poll_write(cx, &frame))?;
            stream.as_mut().poll_flush(cx).map_ok(|()| written)
        });
        let written = std::pin::pin!(tokio::task::coop::unconstrained(writing)).poll(cx);
        self.is_broken |= !matches!(written, Poll::Ready(Ok(bytes)) if bytes == frame.len());
    }

    /// Polls for the payload of the next message, or `None` at the end of the connection. An error is a violation of
    /// the protocol.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, String>> {
        while !self.is_broken {
            while let Some(frame) = self.frames.next_frame().map_err(|error| error.to_string())? {
                if let Some(payload) = self.reassembler.push(frame).map_err(|error| error.to_string())? {
                    return Poll::Ready(Ok(Some(payload)));
                }
            }
            if !self.frames.is_inside_frame() {
                self.frames = Frames::default();
            }
            let mut space = [MaybeUninit::uninit(); FRAGMENT_BYTES];
            let mut read = ReadBuf::uninit(&mut space);
            let result = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read));
            self.is_broken = result.is_err() || read.filled().is_empty();
            self.frames.buffer().extend_from_slice(read.filled());
        }
        Poll::Ready(Ok(None))
    }
}
