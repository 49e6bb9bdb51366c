//! A light member's connection. It has no tasks of its own, and holds no buffer while it is idle.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coterie_common::fragment::{FRAGMENT_BYTES, Reassembler};
use coterie_common::frame::Frames;
use coterie_common::{Address, Message, Wire, codec};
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
    stream: TcpStream,
    frames: Frames,
    reassembler: Reassembler,
    is_broken: bool,
}

impl Socket {
    /// Connects from the address of member `number`.
    pub(crate) async fn connect(number: u32, remote: Address) -> io::Result<Self> {
        let stream = connect_from(address_of(number), remote).await?;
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
        self.is_broken = self.is_broken || self.stream.try_write(&frame).ok() != Some(frame.len());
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
            self.is_broken = ready!(self.stream.poll_read_ready(cx)).is_err();
            self.frames.buffer().reserve(FRAGMENT_BYTES);
            let read =
                std::pin::pin!(tokio::io::AsyncReadExt::read_buf(&mut self.stream, self.frames.buffer()));
            match read.poll(cx) {
                Poll::Ready(Ok(0) | Err(_)) => self.is_broken = true,
                // The next pass releases an unused buffer before it waits.
                Poll::Ready(Ok(_)) | Poll::Pending => {}
            }
        }
        Poll::Ready(Ok(None))
    }
}
