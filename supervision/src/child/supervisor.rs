//! The process that kills the command's group when the wrapper cannot, and the wrapper's handle to it.
//!
//! The supervisor's stdin is one end of a socket pair. It writes one byte when it is ready. The wrapper then writes
//! orders, one per line: the group's ID, and the deadline in nanoseconds on the clock that includes suspend. The
//! supervisor kills the group at the latest order's deadline, or when the socket closes. It writes a second byte first,
//! so the wrapper can tell this kill from any other.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::net::Failure;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::exit_with;
use super::helper::{SUPERVISOR, helper};
use super::signals::Signals;

/// The longest sleep before a deadline. Timers do not count time in system suspend, but the lease does.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// The wrapper's handle to a supervisor. Dropping it ends the supervisor, which kills the group that it was given.
#[derive(Debug)]
pub struct Supervisor {
    socket: tokio::net::UnixStream,
    /// The same socket, for calls that must not depend on what the runtime has polled.
    direct: UnixStream,
}

impl Supervisor {
    /// Starts a supervisor with the process name `name`, and waits until it is ready.
    pub async fn start(name: &str) -> io::Result<Self> {
        let (direct, remote) = UnixStream::pair()?;
        // In a group of its own, the supervisor is out of reach of signals for the wrapper's group.
        tokio::process::Command::from(helper(SUPERVISOR)?)
            .arg(name)
            .process_group(0)
            .stdin(OwnedFd::from(remote))
            .stdout(Stdio::null())
            .spawn()?;
        direct.set_nonblocking(true)?;
        let mut socket = tokio::net::UnixStream::from_std(direct.try_clone()?)?;
        socket.read_u8().await?;
        Ok(Supervisor { socket, direct })
    }

    /// Orders the kill of `group` at `deadline`, which may be `Duration::MAX`. Fails if the supervisor has exited or has stopped reading.
    pub fn watch(&self, group: Pid, deadline: Duration) -> io::Result<()> {
        let nanos = u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX);
        (&self.direct).write_all(format!("{} {nanos}\n", group.as_raw_nonzero()).as_bytes())
    }

    /// Withdraws the order, because the kernel may now reuse the group's ID.
    pub fn release(self) {
        let _ = (&self.direct).write_all(b"\n");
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
    // If the wrapper has already exited, the next read says so.
    let _ = notices.write_u8(0).await;
    let mut order = None;
    loop {
        tokio::select! {
            biased;
            line = orders.next_line() => match line {
                Ok(Some(line)) => order = parse_order(&line),
                Ok(None) | Err(_) => break,
            },
            () = reach(order.map(|(_, deadline)| deadline)) => break,
        }
    }
    if let Some((group, _)) = order {
        let _ = notices.write_u8(0).await;
        let _ = kill_process_group(group, Signal::KILL);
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
