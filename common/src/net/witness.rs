//! The exchange with which a member makes the peer on its host its witness, over that peer's Unix socket.
//!
//! ```text
//! member                                                   peer
//!   | "EXIT statement\n", with the member's own pidfd ------> |
//!   | <-------------------------- "OK\n" or "ERROR reason\n" |
//!   |     ... the connection stays open, and is silent ...    |
//! ```
//!
//! The member passes a pidfd, because the socket itself would name a relay in between. The peer requires the end of both
//! that process and the connection, because a forked child that continues the member has inherited the connection.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recv, recvmsg, sendmsg,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Interest};
use tokio::net::{UnixSocket, UnixStream};
use tokio::time::timeout;

use super::platform::Process;
use super::transport::marks::Marking;
use crate::wire::message::ExitStatement;

/// The first bytes of a member's request. No route of the HTTP API has this method.
const PREFIX: &str = "EXIT ";

/// The maximum length of a request and of an answer.
const LINE_BYTES_MAX: usize = 512;

/// How long after the end of its connection a member's process may end. An exiting process closes its descriptors first.
const EXIT_TIME_MAX: Duration = Duration::from_secs(5);

#[cfg(target_os = "linux")]
const FLAGS: (SendFlags, RecvFlags) = (SendFlags::NOSIGNAL, RecvFlags::CMSG_CLOEXEC);
#[cfg(not(target_os = "linux"))]
const FLAGS: (SendFlags, RecvFlags) = (SendFlags::empty(), RecvFlags::empty());

/// A member's connection to its witness. Dropping it withdraws the statement.
#[derive(Debug)]
pub struct WitnessLink(UnixStream);

impl WitnessLink {
    /// Gives `statement` to the peer at `socket`, which then watches `process`.
    pub async fn open(socket: &Path, statement: &ExitStatement, process: &Process) -> io::Result<Self> {
        let own = {
            let marking = Marking::begin();
            let own = UnixSocket::new_stream()?;
            marking.mark(&(&own).into());
            own
        };
        let mut stream = own.connect(socket).await?;
        let line = format!("{PREFIX}{statement}\n");
        let send = || {
            let (pidfd, mut space) =
                ([process.as_fd()], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&pidfd));
            Ok(sendmsg(&stream, &[IoSlice::new(line.as_bytes())], &mut control, FLAGS.0)?)
        };
        stream.async_io(Interest::WRITABLE, send).await?;
        let mut answer = String::new();
        BufReader::new((&mut stream).take(LINE_BYTES_MAX as u64)).read_line(&mut answer).await?;
        match answer.trim_end() {
            "OK" => Ok(WitnessLink(stream)),
            "" => Err(io::Error::other("the peer has closed the connection")),
            other => Err(io::Error::other(
                other.strip_prefix("ERROR ").unwrap_or("another program than a peer answers").to_owned(),
            )),
        }
    }

    /// Waits until the witness has closed the connection.
    pub async fn closed(&mut self) {
        while let Ok(1..) = self.0.read(&mut [0; 64]).await {}
    }
}

/// Waits for the first bytes of a connection, and returns whether they are those of a member. It consumes nothing.
pub async fn is_member(stream: &UnixStream) -> io::Result<bool> {
    let mut start = [0; PREFIX.len()];
    stream.async_io(Interest::READABLE, || Ok(recv(stream, &mut start, RecvFlags::PEEK)?)).await?;
    Ok(start == PREFIX.as_bytes())
}

/// Returns the statement in a member's request.
pub fn parse_request(bytes: &[u8]) -> Result<ExitStatement, &'static str> {
    let line = std::str::from_utf8(bytes).ok().and_then(|it| it.strip_circumfix(PREFIX, '\n'));
    line.ok_or("expected one line of at most 512 bytes, in one message")?.parse()
}

/// A member that a peer watches.
#[derive(Debug)]
pub struct WatchedMember(UnixStream);

impl WatchedMember {
    /// Takes a connection for which [`is_member`] holds.
    pub fn new(stream: UnixStream) -> Self {
        WatchedMember(stream)
    }

    /// Reads the request. The error is for [`refuse`](Self::refuse).
    pub async fn request(&self) -> Result<(ExitStatement, Process), String> {
        let (mut line, mut pidfd) = ([0; LINE_BYTES_MAX], None);
        let receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let received = recvmsg(&self.0, &mut [IoSliceMut::new(&mut line)], &mut control, FLAGS.1)?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                    descriptors.for_each(|it| pidfd = Some(it));
                }
            }
            Ok(received.bytes)
        };
        let length = self.0.async_io(Interest::READABLE, receive).await.map_err(|error| error.to_string())?;
        let statement = parse_request(&line[..length])?;
        let pidfd =
            pidfd.ok_or("no pidfd has arrived; connect to the peer's socket directly, without a relay")?;
        let process =
            Process::from_descriptor(pidfd).map_err(|error| format!("cannot use the pidfd: {error}"))?;
        Ok((statement, process))
    }

    /// Answers the request with an error.
    pub async fn refuse(mut self, reason: &str) {
        let _ = self.0.write_all(format!("ERROR {reason}\n").as_bytes()).await;
    }

    /// Accepts the request, and waits until the connection ends. Returns whether `process` has ended too.
    pub async fn watch(mut self, process: &Process) -> bool {
        // The member may have died already.
        let _ = self.0.write_all(b"OK\n").await;
        // A member that exits with an unread answer resets the connection.
        let is_closed = match self.0.read(&mut [0]).await {
            Ok(count) => count == 0,
            Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
        };
        drop(self);
        is_closed && timeout(EXIT_TIME_MAX, process.ended()).await.is_ok()
    }
}
