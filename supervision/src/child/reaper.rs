//! Signals and reaps the processes of a command, in the process that adopts their orphans.
//!
//! On Linux, every descendant of a subreaper stays below it. The kernel's answer that the subreaper has no child
//! therefore proves that all have ended. Other systems have no subreaper, and the command's process group takes its place.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use coterie_common::Backoff;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, test_kill_process_group, wait,
    waitpid,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::descendants::{Entry, descendants, has_own_ids, list, own_id, remove_supervised};
use super::orphans::OWN_THREAD;

/// The first and the longest pause before a kill is repeated, if no child ends meanwhile.
const KILL_PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_secs(1));

/// The number of rounds after which a kill reads the parent of every process of the host. That costs ten times as much.
const QUICK_ROUNDS: u32 = 4;

/// Without a subreaper, the interval between checks of whether the command's group is empty.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The processes that receive a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Command,
    /// The command's process group.
    Group,
    /// The command and all its descendants.
    Tree,
}

/// The children of this process's main thread.
#[derive(Debug)]
pub(super) struct Reaper {
    /// The command, whose ID is also that of its group and its session.
    pub(super) command: Option<Pid>,
    /// The command's status, once it has been reaped.
    pub(super) status: Option<ExitStatus>,
    /// A wrapper's supervisor, until it has been reaped.
    pub(super) supervisor: Option<Pid>,
    child_changes: unix::Signal,
    kill_pauses: Backoff,
    kill_rounds: u32,
}

impl Reaper {
    /// Makes this process adopt the orphans below it. Use the result only in the main thread.
    pub(super) fn new() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        Ok(Reaper {
            command: None,
            status: None,
            supervisor: None,
            child_changes: unix::signal(SignalKind::child())?,
            kill_pauses: Backoff::new(KILL_PAUSE.0, KILL_PAUSE.1),
            kill_rounds: 0,
        })
    }

    /// Reaps the children that have exited. Returns whether no process is left.
    pub(super) fn reap(&mut self) -> bool {
        let options = WaitOptions::NOHANG | WaitOptions::UNTRACED;
        loop {
            let changed = match self.supervisor.or(self.running_command()) {
                _ if cfg!(target_os = "linux") => wait(options | OWN_THREAD),
                Some(child) => waitpid(Some(child), options),
                None => Err(Errno::CHILD),
            };
            let (child, status) = match changed {
                Ok(Some((child, status))) => (Some(child), exit_status(status)),
                Err(Errno::CHILD) => {
                    let is_empty = |group| test_kill_process_group(group) == Err(Errno::SRCH);
                    return cfg!(target_os = "linux") || self.command.is_none_or(is_empty);
                }
                Ok(None) | Err(_) => return false,
            };
            if child == self.running_command() {
                self.status = status;
            } else if child == self.supervisor {
                self.supervisor = self.supervisor.filter(|_| status.is_none());
                // A paused supervisor would miss its deadline.
                self.signal_supervisor(Signal::CONT);
            }
        }
    }

    /// Waits until the result of [`reap`](Self::reap) may have changed.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            _ = self.child_changes.recv() => {}
            () = sleep(GROUP_POLL_INTERVAL), if !cfg!(target_os = "linux") && self.status.is_some() => {}
        }
    }

    pub(super) fn signal_supervisor(&self, signal: Signal) {
        let _ = self.supervisor.map(|supervisor| kill_process(supervisor, signal));
    }

    /// Sends `signal` once to each process of `scope`.
    pub(super) fn signal(&self, scope: Scope, signal: Signal) {
        let Some(command) = self.command else { return };
        if scope == Scope::Command {
            let _ = self.running_command().map(|command| kill_process(command, signal));
            return;
        }
        // One call for a group also reaches a child that is being forked.
        let signals_group =
            holds_group(command) && (scope == Scope::Group || own_id().is_none() || has_own_ids());
        // The search comes first, so that it does not find what a signal handler starts.
        let mut found =
            if scope == Scope::Group && signals_group { Vec::new() } else { descendants(own_id()) };
        if signal != Signal::STOP && signal != Signal::CONT {
            // A nested wrapper stops its own command, and a peer drains before that.
            remove_supervised(&mut found);
        }
        if signals_group {
            let _ = kill_process_group(command, signal);
        }
        for entry in found {
            let is_in_group = entry.group == command.as_raw_nonzero().get();
            let is_due = if is_in_group { !signals_group } else { scope == Scope::Tree };
            if is_due {
                entry.signal(signal);
            }
        }
    }

    /// Sends SIGKILL to every process that it finds. Repeat it until [`reap`](Self::reap) returns true.
    pub(super) fn kill(&mut self) {
        if let Some(group) = self.command.filter(|group| holds_group(*group)) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        kill_children();
        // The children of a killed child become children too, but not those of a process that survives.
        self.kill_rounds = self.kill_rounds.saturating_add(1);
        if self.kill_rounds.is_multiple_of(QUICK_ROUNDS) {
            descendants(own_id()).iter().for_each(|entry| entry.signal(Signal::KILL));
        }
    }

    /// Waits until the next round of a kill is due.
    pub(super) async fn kill_due(&mut self) {
        let _ = timeout(self.kill_pauses.next_delay(), self.child_changes.recv()).await;
    }

    fn running_command(&self) -> Option<Pid> {
        self.command.filter(|_| self.status.is_none())
    }
}

/// Kills each child and its group. Only this thread reaps those children, so no other process can get their IDs.
fn kill_children() {
    let Some(own) = own_id().filter(|_| has_own_ids()).and_then(Entry::read) else { return };
    // A process that keeps forking and exiting has the newest ID, and keeps it only briefly.
    for child in list().into_iter().rev().filter_map(Pid::from_raw).filter(|id| is_child(*id)) {
        let _ = kill_process(child, Signal::KILL);
        // Another session has only descendants. To the kernel, group 1 means every process.
        let entry =
            Entry::read(child.as_raw_nonzero().get()).filter(|it| it.session != own.session && it.group > 1);
        let _ =
            entry.and_then(|it| Pid::from_raw(it.group)).map(|group| kill_process_group(group, Signal::KILL));
    }
}

#[cfg(target_os = "linux")]
fn has_child(id: rustix::process::WaitId<'_>) -> bool {
    use rustix::process::{WaitIdOptions, waitid};

    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(id, options | WaitIdOptions::from_bits_retain(OWN_THREAD.bits())).is_ok()
}

#[cfg(target_os = "linux")]
fn is_child(id: Pid) -> bool {
    has_child(rustix::process::WaitId::Pid(id))
}

/// Returns whether a child is in `group`, which keeps the kernel from reusing that ID.
#[cfg(target_os = "linux")]
fn holds_group(group: Pid) -> bool {
    has_child(rustix::process::WaitId::Pgid(Some(group)))
}

#[cfg(not(target_os = "linux"))]
fn is_child(_: Pid) -> bool {
    false
}

/// Returns true, because the callers stop when they find the group empty.
#[cfg(not(target_os = "linux"))]
fn holds_group(_: Pid) -> bool {
    true
}

/// Returns the status of a process, or `None` if it has only paused.
pub(super) fn exit_status(status: WaitStatus) -> Option<ExitStatus> {
    (!status.stopped()).then(|| ExitStatus::from_raw(status.as_raw()))
}

/// Returns the status that counts for a command that was killed before its own status was known.
pub(super) fn killed() -> ExitStatus {
    ExitStatus::from_raw(Signal::KILL.as_raw())
}

/// Returns the status that a shell reports, which is 128 plus the signal's number if a signal has ended the process.
pub fn shell_status(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX)
}
