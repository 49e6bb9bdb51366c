//! The command's process group, and the reaping of the wrapper's children.

use std::io;
use std::process::Command;
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait, waitpid,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

/// How long the wrapper waits for killed processes to disappear.
const KILL_TIME_MAX: Duration = Duration::from_secs(5);

/// The interval between checks of whether the killed processes have disappeared.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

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

/// The children that the wrapper reaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaping {
    /// All, including the command's orphans, which the wrapper adopts. It then does not depend on the init process.
    All,
    /// Only the command, because other tasks of the wrapper wait for children of their own.
    Command,
}

/// The command's process group. Its ID is that of its first process.
#[derive(Debug)]
pub struct Group {
    id: Pid,
    progress: Progress,
    reaping: Reaping,
    child_changes: unix::Signal,
}

impl Group {
    /// Starts the launcher. On Linux, it dies when the calling thread exits.
    pub fn spawn(mut launcher: Command, reaping: Reaping) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if reaping == Reaping::All {
            rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        }
        let child_changes = unix::signal(SignalKind::child())?;
        let child = launcher.spawn()?;
        Ok(Group { id: Pid::from_child(&child), progress: Progress::Starting, reaping, child_changes })
    }

    /// Returns the ID of the group.
    pub fn id(&self) -> Pid {
        self.id
    }

    /// Sends `signal` to every process of the group.
    pub fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.id, signal);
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
        while let Ok(Some((child, status))) = match (self.reaping, self.progress) {
            (Reaping::All, _) => wait(options),
            (Reaping::Command, Progress::Starting | Progress::Ready) => waitpid(Some(self.id), options),
            (Reaping::Command, Progress::Exited(_)) => Ok(None),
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
