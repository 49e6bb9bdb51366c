//! Starts, signals and stops a node's process.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Stdio};
use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::net::notify;
use coterie_common::net::platform::{PRIVATE_MODE, limit_mode, open_private};
pub use coterie_common::net::process::DIES_WITH;

use super::directory::{NodeRecord, seed_list_path, stderr_path, with_path};
use super::signal::{self, NodeSignal};

/// How long a node may take to stop gracefully.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(4);

/// The interval between checks of whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// If `DIES_WITH` is set, ends this process when its parent exits for any reason.
pub fn die_with_parent() -> Result<(), String> {
    let Some(parent) = coterie_common::net::variables::variable(DIES_WITH) else { return Ok(()) };
    signal::die_with(&parent.to_string_lossy())
}

/// The command that starts a node.
#[derive(Debug)]
pub struct Command {
    command: std::process::Command,
    stderr: std::path::PathBuf,
}

impl Command {
    /// Builds the command that runs the node of `record` in `directory`. `command` is the program itself, or a wrapper
    /// that executes it under the same PID.
    pub fn new(
        mut command: std::process::Command,
        record: &NodeRecord,
        directory: &Path,
        args: &[String],
    ) -> Self {
        // The user's `COTERIE_*` variables are meant for other nodes, so do not pass them on.
        let own = std::env::vars_os().map(|(name, _)| name);
        own.filter(|name| name.as_encoded_bytes().starts_with(b"COTERIE_")).for_each(|name| {
            command.env_remove(name);
        });
        // The lab's hosts are on private networks. A released program ignores the variable, but would reject the flag.
        if !record.address.ip().is_loopback() {
            command.env("COTERIE_INSECURE", "true");
        }
        notify::hide_from(&mut command);
        command
            .arg(&record.role)
            .arg(record.address.to_string())
            .arg("--config")
            .arg(seed_list_path(directory))
            .arg("--log-file")
            .arg(&record.log)
            .args(args)
            .current_dir(directory)
            .env(DIES_WITH, std::process::id().to_string())
            .stdin(if record.role() == Role::Peer { Stdio::piped() } else { Stdio::null() })
            .stdout(Stdio::null());
        if let Some(data) = &record.data {
            command.arg("--data-dir").arg(data);
        }
        Command { command, stderr: stderr_path(record) }
    }

    /// Starts the node. On Linux, the node dies when the calling thread exits.
    pub fn spawn(mut self) -> io::Result<NodeProcess> {
        let stderr = open_private(&self.stderr).and_then(|_| File::options().append(true).open(&self.stderr));
        limit_mode(&self.stderr, PRIVATE_MODE);
        let stderr = stderr.map_err(|e| with_path(&self.stderr, &e))?;
        NodeProcess::spawn(self.command.stderr(stderr))
    }
}

/// A running node.
#[derive(Debug)]
pub struct NodeProcess {
    child: Child,
    console: Option<ChildStdin>,
}

impl NodeProcess {
    /// Starts any program. Dropping the result kills it.
    pub fn spawn(command: &mut std::process::Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        let console = child.stdin.take();
        Ok(NodeProcess { child, console })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process is running.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Writes a line to the process's stdin.
    pub fn write_line(&mut self, line: &str) -> io::Result<()> {
        match &mut self.console {
            Some(console) => writeln!(console, "{line}"),
            None => Err(io::Error::other("the process has no stdin pipe")),
        }
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.signal(NodeSignal::Kill);
    }

    /// Sends SIGSTOP. The process pauses, and its connections stay open.
    pub fn pause(&mut self) {
        self.signal(NodeSignal::Stop);
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) {
        self.signal(NodeSignal::Continue);
    }

    /// Sends SIGTERM for a graceful shutdown, then SIGCONT in case the process is paused.
    pub fn terminate(&mut self) {
        self.signal(NodeSignal::Terminate);
        self.signal(NodeSignal::Continue);
    }

    fn signal(&mut self, signal: NodeSignal) {
        // After the process was reaped, its PID may belong to another process.
        if self.is_alive() {
            signal::send(&mut self.child, signal);
        }
    }

    /// Waits for the process to exit, and kills it after `timeout`. Returns the exit code if it exited by itself.
    pub fn wait_or_kill(&mut self, timeout: Duration) -> Option<i32> {
        let clock = Clock::start();
        while let Ok(None) = self.child.try_wait() {
            if clock.now().since(coterie_common::Instant::START) >= timeout {
                self.kill();
                let _ = self.child.wait();
                return None;
            }
            sleep_thread(POLL_INTERVAL);
        }
        self.child.wait().ok()?.code()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
        let _ = self.child.wait();
    }
}
