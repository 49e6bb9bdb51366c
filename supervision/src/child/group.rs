//! The command's process group, and the reaping of the wrapper's children.

use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::process::Command;
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use rustix::io::{Errno, FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, test_kill_process_group, wait,
    waitpid,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::KillMode;
use super::orphans::OWN_THREAD;

/// How long the wrapper waits for killed processes to disappear.
const KILL_TIME_MAX: Duration = Duration::from_secs(5);

/// The interval between checks of whether the killed processes have disappeared.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The interval between checks of whether the processes that outlive the command have exited.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The lowest number of the descriptor that marks a command's processes. Shell scripts redirect the numbers below 10.
const MARKER_DESCRIPTOR_MIN: RawFd = 20;

/// The status that a shell reports for a process that SIGKILL ended.
const KILLED: u8 = 137;

/// The state of the group's first process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The launcher has not paused yet.
    Starting,
    /// The launcher has created the group and paused. It runs the command after SIGCONT.
    Ready,
    /// The process has exited with this status, which is 128 plus the signal's number if a signal ended it.
    Exited(u8),
}

/// The command's process group. Its ID is that of its first process.
#[derive(Debug)]
pub struct Group {
    id: Pid,
    progress: Progress,
    kill_mode: KillMode,
    child_changes: unix::Signal,
}

impl Group {
    /// Starts the launcher. Call it from the main thread.
    ///
    /// On Linux, the launcher dies with that thread. The wrapper also adopts the command's orphans there, because a
    /// zombie that the init process does not reap would keep the group from becoming empty.
    ///
    /// The command inherits `marker`, so that its descendants stay detectable if they leave the group.
    pub fn spawn(
        mut launcher: Command,
        kill_mode: KillMode,
        marker: Option<BorrowedFd<'_>>,
    ) -> io::Result<Self> {
        let inherited = marker.map(|it| fcntl_dupfd_cloexec(it, MARKER_DESCRIPTOR_MIN)).transpose()?;
        inherited.as_ref().map(|it| fcntl_setfd(it, FdFlags::empty())).transpose()?;
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let child_changes = unix::signal(SignalKind::child())?;
        let child = launcher.spawn()?;
        Ok(Group { id: Pid::from_child(&child), progress: Progress::Starting, kill_mode, child_changes })
    }

    /// Returns the ID of the group.
    pub fn id(&self) -> Pid {
        self.id
    }

    /// Sends `signal` to every process of the group.
    pub fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.id, signal);
    }

    /// Sends `signal` to the processes that the kill mode selects.
    pub fn forward(&self, signal: Signal) {
        match (self.kill_mode, self.progress) {
            (KillMode::Group, _) => self.signal(signal),
            (KillMode::Mixed, Progress::Starting | Progress::Ready) => drop(kill_process(self.id, signal)),
            (KillMode::Mixed, Progress::Exited(_)) => {}
        }
    }

    /// Forwards a stop signal, and resumes the group, because a paused process cannot handle it.
    pub fn request_stop(&self, signal: Signal) {
        self.forward(signal);
        self.signal(Signal::CONT);
    }

    /// Waits until the command has exited, and returns its status. With `waits_for_all`, it also waits for the other
    /// processes of the group.
    pub async fn exited(&mut self, waits_for_all: bool) -> u8 {
        loop {
            self.reap();
            match self.progress {
                Progress::Starting | Progress::Ready => drop(self.child_changes.recv().await),
                // The last process may be the child of one that has left the group, so no signal reports its exit.
                Progress::Exited(_) if waits_for_all && test_kill_process_group(self.id).is_ok() => {
                    sleep(STOP_POLL_INTERVAL).await;
                }
                Progress::Exited(status) => return status,
            }
        }
    }

    /// Returns whether the command has exited. Other processes of its group may still run.
    pub fn has_exited(&self) -> bool {
        matches!(self.progress, Progress::Exited(_))
    }

    /// Names what still runs, for the message that precedes a kill.
    pub fn describe_running(&self) -> &'static str {
        if self.has_exited() { "the rest of the command's process group" } else { "the command" }
    }

    /// Waits until the first process has moved on from `known`, and returns its state.
    pub async fn progress_from(&mut self, known: Progress) -> Progress {
        self.reap();
        while self.progress == known {
            self.child_changes.recv().await;
            self.reap();
        }
        self.progress
    }

    /// Kills the group, waits until it is empty, and returns the command's status.
    pub async fn kill(mut self) -> u8 {
        if self.progress == Progress::Starting {
            // The launcher may not have created the group yet.
            let _ = kill_process(self.id, Signal::KILL);
        }
        let emptied = async {
            loop {
                self.reap();
                let is_empty = kill_process_group(self.id, Signal::KILL) == Err(Errno::SRCH);
                match self.progress {
                    Progress::Exited(status) if is_empty => return status,
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let status = timeout(KILL_TIME_MAX, emptied).await;
        status.unwrap_or_else(|_| {
            let id = self.id.as_raw_nonzero();
            print_line(&format!("coterie: process group {id} still exists {KILL_TIME_MAX:?} after SIGKILL"));
            if let Progress::Exited(status) = self.progress { status } else { KILLED }
        })
    }

    /// Reaps the children that have exited, and updates the first process's state.
    fn reap(&mut self) {
        let options = WaitOptions::NOHANG | WaitOptions::UNTRACED;
        while let Ok(Some((child, status))) = match self.progress {
            _ if cfg!(target_os = "linux") => wait(options | OWN_THREAD),
            Progress::Starting | Progress::Ready => waitpid(Some(self.id), options),
            Progress::Exited(_) => Ok(None),
        } {
            if child == self.id {
                self.progress = shell_status(status).map_or(Progress::Ready, Progress::Exited);
            }
        }
    }
}

/// Returns the status that a shell reports for a process, or `None` if the process has only paused.
pub(super) fn shell_status(status: WaitStatus) -> Option<u8> {
    let code = status.exit_status().or_else(|| Some(128 + status.terminating_signal()?))?;
    Some(u8::try_from(code).unwrap_or(u8::MAX))
}
