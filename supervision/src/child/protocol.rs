//! The messages between a wrapper and its supervisor, whose stdin is one end of a socket pair.
//!
//! The wrapper first sends one byte with descriptors, and a line with the command. After that, each line from the wrapper
//! is an [`Order`], and each line from the supervisor is a [`Notice`].

use std::fmt;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};

use super::launcher::Launcher;
use super::reaper::Scope;
use super::witness::Testimony;

const SCOPES: [(Scope, &str); 3] =
    [(Scope::Command, "command"), (Scope::Group, "group"), (Scope::Tree, "tree")];

/// A message to the supervisor.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Start the command with these further variables, which contain no white space.
    Run(Vec<(String, String)>),
    /// Kill all processes at this time on the clock that includes suspend.
    Deadline(Duration),
    Signal(Scope, Signal),
    /// Kill all processes now.
    Kill,
    /// If the wrapper dies, report that. The text is that of a [`Testimony`].
    Witness(String),
    /// Kill all processes and exit without a report, because the wrapper may run further commands.
    End,
}

impl Order {
    pub(super) fn parse(line: &str) -> Option<Self> {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        Some(match kind {
            "run" => {
                let variables = rest.split_whitespace().filter_map(|word| word.split_once('='));
                Order::Run(variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
            }
            "deadline" => Order::Deadline(Duration::from_nanos(rest.parse().ok()?)),
            "signal" => {
                let (scope, number) = rest.split_once(' ')?;
                let (scope, _) = SCOPES.into_iter().find(|(_, name)| *name == scope)?;
                Order::Signal(scope, Signal::from_named_raw(number.parse().ok()?)?)
            }
            "kill" => Order::Kill,
            "witness" => Order::Witness(Testimony::parse(rest).map(|_| rest.to_owned())?),
            "end" => Order::End,
            _ => return None,
        })
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Order::Run(variables) => {
                f.write_str("run")?;
                variables.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
            }
            Order::Deadline(time) => write!(f, "deadline {}", time.as_nanos().min(u64::MAX.into())),
            Order::Signal(scope, signal) => {
                let name = SCOPES.into_iter().find_map(|(it, name)| (it == *scope).then_some(name));
                write!(f, "signal {} {}", name.unwrap_or_default(), signal.as_raw())
            }
            Order::Kill => f.write_str("kill"),
            Order::Witness(testimony) => write!(f, "witness {testimony}"),
            Order::End => f.write_str("end"),
        }
    }
}

/// A message from the supervisor. It sends each kind at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Ready,
    Started(Pid),
    /// The deadline has come, and the kill begins.
    Expired,
    /// The command itself has exited.
    Exited(ExitStatus),
    /// The command and all its descendants have ended.
    Ended,
}

impl Notice {
    pub(super) fn parse(line: &str) -> Option<Self> {
        Some(match line.split_once(' ').unwrap_or((line, "")) {
            ("ready", "") => Notice::Ready,
            // To the kernel, group 1 means every process.
            ("started", id) => Notice::Started(Pid::from_raw(id.parse().ok().filter(|id| *id > 1)?)?),
            ("expired", "") => Notice::Expired,
            ("exited", status) => Notice::Exited(ExitStatus::from_raw(status.parse().ok()?)),
            ("ended", "") => Notice::Ended,
            _ => return None,
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Notice::Ready => f.write_str("ready"),
            Notice::Started(id) => write!(f, "started {}", id.as_raw_nonzero()),
            Notice::Expired => f.write_str("expired"),
            Notice::Exited(status) => write!(f, "exited {}", status.into_raw()),
            Notice::Ended => f.write_str("ended"),
        }
    }
}

/// Writes one message. Fails if the other process has exited or has stopped reading.
pub(super) fn send(mut socket: &UnixStream, message: &impl fmt::Display) -> io::Result<()> {
    socket.write_all(format!("{message}\n").as_bytes())
}

/// One end of the socket pair.
#[derive(Debug)]
pub(super) struct Channel {
    lines: Lines<BufReader<tokio::net::UnixStream>>,
    /// The same socket, for writes that must not depend on what the runtime has polled.
    pub(super) socket: UnixStream,
}

impl Channel {
    fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Channel {
            lines: BufReader::new(tokio::net::UnixStream::from_std(socket.try_clone()?)?).lines(),
            socket,
        })
    }

    /// Returns the wrapper's end, and the supervisor's stdin. `descriptors` are the command's stdin and the file for the
    /// mark of its end, of which the last or both may be missing.
    pub(super) fn open(descriptors: &[BorrowedFd<'_>]) -> io::Result<(Self, OwnedFd)> {
        let (own, remote) = UnixStream::pair()?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(descriptors));
        }
        sendmsg(&own, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        Ok((Channel::new(own)?, remote.into()))
    }

    /// Returns the supervisor's end, and the descriptors of [`open`](Self::open).
    pub(super) fn accept(socket: UnixStream) -> io::Result<(Self, Vec<OwnedFd>)> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let (mut control, mut descriptors) = (RecvAncillaryBuffer::new(&mut space), Vec::new());
        recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                descriptors.extend(received);
            }
        }
        descriptors.iter().try_for_each(|it| fcntl_setfd(it, FdFlags::CLOEXEC))?;
        Ok((Channel::new(socket)?, descriptors))
    }

    /// Sends the command, which can be longer than the socket's buffer.
    pub(super) async fn send_command(&mut self, launcher: &Launcher) -> io::Result<()> {
        self.lines.get_mut().write_all(format!("{}\n", launcher.to_line()).as_bytes()).await
    }

    /// Returns the next message that `parse` accepts, or `None` when the other process has closed the socket. It is
    /// cancel safe.
    pub(super) async fn next<T>(&mut self, parse: fn(&str) -> Option<T>) -> Option<T> {
        loop {
            if let Some(message) = parse(&self.lines.next_line().await.ok()??) {
                return Some(message);
            }
        }
    }
}
