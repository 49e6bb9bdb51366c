//! The wrapper's handle to its command's processes.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use coterie_common::wire::message::ExitStatement;
use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::KillMode;
use super::helper::supervisor;
use super::launcher::Launcher;
use super::link::Link;
use super::protocol::{Channel, Order, send};
use super::reaper::{Reaper, Scope, killed, shell_status};
use super::unkillable::{KILL_TIME_MAX, Unkillable};
use super::witness::mark_ended;

/// The reason why a wrapper must [kill](Tree::kill) what is left of its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command has exited with this status, which is 128 plus the signal's number if a signal has ended it.
    Exited(u8),
    /// The deadline has come.
    Expired,
    /// The supervisor has died.
    SupervisorDied,
}

/// A supervisor, its command, and that command's descendants. Dropping it kills them, but does not wait.
#[derive(Debug)]
pub struct Tree {
    link: Link,
    /// The wrapper adopts the processes if the supervisor dies.
    reaper: Reaper,
    kill_mode: KillMode,
    mark: Option<File>,
    /// Once this is dropped, the runtime reaps the supervisor.
    _supervisor: Child,
}

/// Gives the wrapper's exit statement to a supervisor.
#[derive(Debug)]
pub struct StatementSender(UnixStream);

impl StatementSender {
    /// Replaces the statement and the `seeds`, each of which is `HOST:PORT` or `KEY@HOST:PORT`.
    pub fn send(&self, statement: &ExitStatement, seeds: &[String]) -> io::Result<()> {
        send(&self.0, &Order::Witness(format!("{} {statement}", seeds.join(","))))
    }
}

impl Drop for Tree {
    /// Withdraws the statement, because this supervisor would not know of the wrapper's later commands.
    fn drop(&mut self) {
        self.order(&Order::End);
    }
}

impl Tree {
    /// Starts a supervisor with the process name `name`, and waits until it is ready. Call it from the main thread.
    ///
    /// The supervisor keeps `mark` open, and writes [`ENDED_MARK`](super::ENDED_MARK) into it when all processes have ended.
    pub async fn prepare(
        name: &str,
        launcher: &Launcher,
        kill_mode: KillMode,
        mark: Option<File>,
    ) -> io::Result<Self> {
        let (mut reaper, stdin) = (Reaper::new()?, io::stdin());
        let descriptors = Vec::from_iter([stdin.as_fd()].into_iter().chain(mark.as_ref().map(File::as_fd)));
        let (channel, remote) = Channel::open(&descriptors)?;
        let child = Command::from(supervisor(name)?).stdin(remote).spawn()?;
        let id = child.id().unwrap_or_default();
        reaper.supervisor = Pid::from_raw(id.cast_signed());
        let mut tree = Tree { link: Link::new(channel, id), reaper, kill_mode, mark, _supervisor: child };
        tree.link.channel.send_command(launcher).await?;
        tree.wait_until(|link| link.is_ready).await;
        if tree.link.is_lost { Err(io::Error::other("the supervisor has exited")) } else { Ok(tree) }
    }

    /// Returns the sender of exit statements. It has no effect once this handle is dropped.
    pub fn statements(&self) -> io::Result<StatementSender> {
        self.link.channel.socket.try_clone().map(StatementSender)
    }

    /// Orders the kill at `deadline` on the clock that includes suspend. It may be `Duration::MAX`.
    pub fn set_deadline(&self, deadline: Duration) {
        self.order(&Order::Deadline(deadline));
    }

    /// Starts the command, unless the deadline has passed. The further `variables` must contain no white space.
    pub fn run(&self, variables: Vec<(String, String)>) {
        self.order(&Order::Run(variables));
    }

    /// Sends `signal` to the command's group, or only to the command if the kill mode says so.
    pub fn forward(&self, signal: Signal) {
        self.signal(Scope::Group, signal);
    }

    /// Sends a stop signal to the processes that the kill mode selects. Resumes all, because a paused one cannot handle it.
    pub fn request_stop(&self, signal: Signal) {
        self.signal(Scope::Tree, signal);
        self.resume();
    }

    /// Pauses all processes. The kernel would discard SIGTSTP, because the command's parent is in another session.
    pub fn pause(&self) {
        self.order(&Order::Signal(Scope::Tree, Signal::STOP));
    }

    /// Resumes all processes.
    pub fn resume(&self) {
        self.order(&Order::Signal(Scope::Tree, Signal::CONT));
    }

    /// Waits for the outcome. With `waits_for_all`, the command's exit counts only when its descendants have ended too.
    /// It is cancel safe.
    pub async fn outcome(&mut self, waits_for_all: bool) -> Outcome {
        let has_exited = |link: &Link| link.status.is_some() && (link.has_ended || !waits_for_all);
        self.wait_until(|link| link.has_expired || has_exited(link)).await;
        match self.link.status {
            _ if self.link.has_expired => Outcome::Expired,
            Some(status) if has_exited(&self.link) => Outcome::Exited(shell_status(status)),
            _ => Outcome::SupervisorDied,
        }
    }

    /// Returns whether the command has exited. Its descendants may still run.
    pub fn has_exited(&self) -> bool {
        self.link.status.is_some()
    }

    /// Names what still runs, for the message that precedes a kill.
    pub fn describe_running(&self) -> &'static str {
        if self.has_exited() { "the rest of the command's processes" } else { "the command" }
    }

    /// Kills all processes, and returns the command's status when they have ended. While one survives, this waits without
    /// a limit and raises a health warning.
    pub async fn kill(&mut self) -> u8 {
        self.order(&Order::Kill);
        if timeout(KILL_TIME_MAX, self.ended()).await.is_err() {
            let rest = self.link.describe_rest().await;
            print_line(&format!("coterie: cannot kill {rest} of the command; waiting for its end"));
            let _warning = Unkillable::raise(format!("{rest} of the wrapped command"));
            self.ended().await;
        }
        shell_status(self.link.status.or(self.reaper.status).unwrap_or_else(killed))
    }

    async fn ended(&mut self) {
        self.wait_until(|link| link.has_ended).await;
        if !self.link.has_ended {
            // The wrapper cannot distinguish the command's orphans from its other children, so it kills them all.
            (self.reaper.command, self.reaper.status) =
                (self.link.command, self.reaper.status.or(self.link.status));
            while !self.reaper.reap() {
                self.reaper.kill();
                self.reaper.kill_due().await;
            }
            mark_ended(self.mark.as_ref());
        }
    }

    /// Waits like [`Link::wait_until`]. Meanwhile reaps the wrapper's orphans, and resumes a paused supervisor.
    async fn wait_until(&mut self, condition: impl Fn(&Link) -> bool) {
        loop {
            self.reaper.reap();
            tokio::select! {
                biased;
                () = self.link.wait_until(&condition) => return,
                () = self.reaper.changed() => {}
            }
        }
    }

    fn signal(&self, scope: Scope, signal: Signal) {
        self.order(&Order::Signal(
            if self.kill_mode == KillMode::Mixed { Scope::Command } else { scope },
            signal,
        ));
    }

    /// Sends `order`. A supervisor that has stopped reading is killed, so that the wrapper takes its place.
    fn order(&self, order: &Order) {
        if self.link.order(order).is_err() {
            self.reaper.signal_supervisor(Signal::KILL);
        }
    }
}
