//! The process that kills the command's group when the wrapper cannot, and the wrapper's handle to it.
//!
//! The supervisor's stdin is one end of a socket pair. It writes one byte when it is ready. The wrapper then writes
//! orders, one per line: the group's ID, and the deadline in nanoseconds on the clock that includes suspend. The
//! supervisor kills the group at the latest order's deadline, or when the socket closes. It writes a second byte first,
//! so the wrapper can tell this kill from any other.
//!
//! The order `exit SEEDS STATEMENT` makes the supervisor a [witness](super::witness), and `end` withdraws that for good.
//! Its stdout is the reading end of the pipe that the command inherits.

use std::ffi::OsStr;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::net::Failure;
use coterie_common::net::platform::Process;
use coterie_common::wire::message::ExitStatement;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::exit_with;
use super::helper::{SUPERVISOR, helper};
use super::signals::Signals;
use super::witness::Testimony;

/// The longest sleep before a deadline. Timers do not count time in system suspend, but the lease does.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// The wrapper's handle to a supervisor. Dropping it ends the supervisor, which kills the group that it was given.
#[derive(Debug)]
pub struct Supervisor {
    socket: tokio::net::UnixStream,
    /// The same socket, for calls that must not depend on what the runtime has polled.
    direct: UnixStream,
    /// The writing end of the pipe that marks the command's processes.
    marker: PipeWriter,
    child: tokio::process::Child,
}

/// Gives the wrapper's exit statement to a supervisor.
#[derive(Debug)]
pub struct StatementSender(UnixStream);

impl StatementSender {
    /// Replaces the statement and the `seeds`, each of which is `HOST:PORT` or `KEY@HOST:PORT`.
    pub fn send(&self, statement: &ExitStatement, seeds: &[String]) -> io::Result<()> {
        (&self.0).write_all(format!("exit {} {statement}\n", seeds.join(",")).as_bytes())
    }
}

impl Drop for Supervisor {
    /// Withdraws the statement, because this supervisor would not know of the wrapper's later commands.
    fn drop(&mut self) {
        // The first line feed ends an order that a full socket has cut off.
        if (&self.direct).write_all(b"\nend\n").is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock) {
            let _ = self.child.start_kill();
        }
    }
}

impl Supervisor {
    /// Starts a supervisor with the process name `name`, and waits until it is ready.
    pub async fn start(name: &str) -> io::Result<Self> {
        let (direct, remote) = UnixStream::pair()?;
        let (marked, marker) = io::pipe()?;
        // In a group of its own, the supervisor is out of reach of signals for the wrapper's group.
        let child = tokio::process::Command::from(helper(SUPERVISOR)?)
            .arg(name)
            .process_group(0)
            .stdin(OwnedFd::from(remote))
            .stdout(marked)
            .spawn()?;
        direct.set_nonblocking(true)?;
        let mut socket = tokio::net::UnixStream::from_std(direct.try_clone()?)?;
        socket.read_u8().await?;
        Ok(Supervisor { socket, direct, marker, child })
    }

    /// Returns the descriptor that the command must inherit if this supervisor gets an exit statement.
    pub fn marker(&self) -> BorrowedFd<'_> {
        self.marker.as_fd()
    }

    /// Returns the sender of exit statements. It has no effect once this handle is dropped.
    pub fn statements(&self) -> io::Result<StatementSender> {
        self.direct.try_clone().map(StatementSender)
    }

    /// Orders the kill of `group` at `deadline`, which may be `Duration::MAX`. Fails if the supervisor has exited or has stopped reading.
    pub fn watch(&self, group: Pid, deadline: Duration) -> io::Result<()> {
        let nanos = u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX);
        (&self.direct).write_all(format!("{} {nanos}\n", group.as_raw_nonzero()).as_bytes())
    }

    /// Withdraws the order, because the kernel may now reuse the group's ID.
    pub fn release(self) {
        let _ = (&self.direct).write_all(b"none\n");
    }

    /// Returns whether the supervisor has begun to kill the group. It returns true at most once.
    pub fn take_kill_notice(&self) -> bool {
        matches!((&self.direct).read(&mut [0]), Ok(1))
    }

    /// Waits until the supervisor has ended. Returns whether it was because of the deadline.
    pub async fn ended(&mut self) -> bool {
        self.socket.read_u8().await.is_ok()
    }
}

/// Runs the supervisor.
pub(super) fn supervise(name: &OsStr) -> ExitCode {
    // With another name, the supervisor survives `killall -9 coterie`.
    #[cfg(target_os = "linux")]
    let _ = std::ffi::CString::new(name.as_encoded_bytes()).map(|name| rustix::thread::set_name(&name));
    #[cfg(not(target_os = "linux"))]
    let _ = name;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| runtime.block_on(follow_orders()));
    exit_with("coterie", result.map(|()| 0).map_err(Failure::from))
}

async fn follow_orders() -> io::Result<()> {
    // A service manager may signal every process of the service. The supervisor must outlast the grace time.
    let _ignored = Signals::install()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.local_addr()?;
    socket.set_nonblocking(true)?;
    let (orders, mut notices) = tokio::net::UnixStream::from_std(socket)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    // The wrapper sends no order before the first byte, so a statement proves that this was its pidfd.
    let wrapper = Process::parent();
    // If the wrapper has already exited, the next read says so.
    let _ = notices.write_u8(0).await;
    let (mut order, mut testimony) = (None, None);
    let is_abandoned = loop {
        tokio::select! {
            biased;
            line = orders.next_line() => match line.ok().flatten().as_deref() {
                Some("") => {}
                Some("end") => break false,
                Some(line) => match line.strip_prefix("exit ") {
                    Some(text) => testimony = Testimony::parse(text),
                    None => order = parse_order(line),
                },
                None => break true,
            },
            () = reach(order.map(|(_, deadline)| deadline)) => break false,
        }
    };
    if let Some((group, _)) = order {
        let _ = notices.write_u8(0).await;
        let _ = kill_process_group(group, Signal::KILL);
    }
    if let (true, Some(testimony), Ok(wrapper)) = (is_abandoned, testimony, wrapper) {
        let left = order.map(|(_, deadline)| deadline.saturating_sub(time_including_suspend()));
        let marker = io::stdout().as_fd().try_clone_to_owned()?;
        let time = left.unwrap_or_default().min(*LEASE_RANGE.end());
        testimony.give(&wrapper, order.map(|(group, _)| group), marker, time).await;
    }
    Ok(())
}

pub(super) fn parse_order(line: &str) -> Option<(Pid, Duration)> {
    let (group, nanos) = line.split_once(' ')?;
    // To the kernel, group 1 means every process.
    let group = Pid::from_raw(group.parse().ok().filter(|group| *group > 1)?)?;
    Some((group, Duration::from_nanos(nanos.parse().ok()?)))
}

/// Waits until the clock that includes suspend reaches `deadline`, or forever if there is none.
async fn reach(deadline: Option<Duration>) {
    let Some(deadline) = deadline.filter(|deadline| deadline.as_nanos() < u64::MAX.into()) else {
        return std::future::pending().await;
    };
    while let Some(left) = deadline.checked_sub(time_including_suspend()) {
        tokio::time::sleep(left.min(SLEEP_MAX)).await;
    }
}
