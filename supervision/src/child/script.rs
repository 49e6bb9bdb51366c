//! Runs the shell command of a health check under a supervisor.

use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

use super::helper::supervisor;
use super::launcher::Launcher;
use super::link::Link;
use super::protocol::{Channel, Order};
use super::unkillable::{KILL_TIME_MAX, Unkillable};

/// A running shell command without input. Dropping it kills its processes, but does not wait.
pub(crate) struct Script {
    link: Link,
    supervisor: Child,
}

impl Script {
    pub(crate) async fn start(command: &str) -> io::Result<Self> {
        let (mut channel, remote) = Channel::open(&[])?;
        let supervisor = Command::from(supervisor("cmd-supervisor")?)
            .stdin(remote)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        channel.send_command(&Launcher::shell(command)).await?;
        let link = Link::new(channel, supervisor.id().unwrap_or_default());
        link.order(&Order::Run(Vec::new()))?;
        Ok(Script { link, supervisor })
    }

    pub(crate) fn take_output(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.supervisor.stdout.take(), self.supervisor.stderr.take())
    }

    /// Waits until the shell has exited.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.link.wait_until(|link| link.status.is_some()).await;
        self.link.status.ok_or_else(|| io::Error::other("its supervisor has died"))
    }

    /// Kills all processes, and waits until they have ended. Raises a health warning while one survives.
    pub(crate) async fn kill(mut self) {
        if self.link.is_lost {
            // A node need not adopt orphans, so it knows only the group. The shell has died with the supervisor.
            let _ = self.link.command.map(|group| kill_process_group(group, Signal::KILL));
        }
        let _ = self.link.order(&Order::End);
        // A paused supervisor would not read the order.
        let id = self.supervisor.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let _ = id.map(|id| kill_process(id, Signal::CONT));
        if timeout(KILL_TIME_MAX, self.supervisor.wait()).await.is_err() {
            let _warning =
                Unkillable::raise(format!("{} of a health check", self.link.describe_rest().await));
            let _ = self.supervisor.wait().await;
        }
    }
}
