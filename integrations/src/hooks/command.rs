//! Runs a hook's shell command.
//!
//! Each hook runs one command at a time, with a timeout, so that heavy churn cannot fill the host with processes.
//! Changes that arrive meanwhile wait in `KnownMembers`.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::log_event::escape_controls;
use coterie_common::net::diagnostics;
use coterie_supervision::shell_command::{self, kill_group};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::RwLock;
use tokio::time::timeout;

/// The length at which a line of a command's output is split, if stderr is JSON.
const LINE_BYTES_MAX: u64 = 16 << 10;

/// How long a node that stops waits for the commands of its hooks.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// The commands that a node's hooks are running. Each holds the lock for reading.
#[derive(Clone, Debug, Default)]
pub struct RunningHooks(Arc<RwLock<()>>);

impl RunningHooks {
    /// Gives the running commands time to finish, and starts no more. The process must exit afterwards.
    pub async fn finish(self) {
        match timeout(STOP_TIME_MAX, self.0.write()).await {
            Ok(lock) => std::mem::forget(lock),
            Err(_) => tracing::warn!("killing a hook's command, which did not exit within {STOP_TIME_MAX:?}"),
        }
    }

    /// Runs `command` with `event` on its stdin. Kills the command after `time_max`, or when the node exits.
    pub(crate) async fn run(&self, command: &str, event: &Value, time_max: Duration) -> Result<(), String> {
        let _running = self.0.read().await;
        run(command, event, time_max).await
    }
}

async fn run(command: &str, event: &Value, time_max: Duration) -> Result<(), String> {
    let mut shell = shell_command::prepare(command);
    // Redirect stdout, because the node's stdout is its event log, which other programs parse.
    shell.stdout(io::stderr());
    if diagnostics::is_json() {
        shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    }
    let (mut child, guard) = shell_command::start(shell).await?;
    let group = child.id();
    // The tasks may outlive the shell, because a process that it started in the background inherits the pipes.
    drop(child.stdout.take().map(|pipe| tokio::spawn(forward_lines(pipe))));
    drop(child.stderr.take().map(|pipe| tokio::spawn(forward_lines(pipe))));
    let event = format!("{}\n", escape_controls(&event.to_string()));
    let exit = async {
        if let Some(mut stdin) = child.stdin.take() {
            // The command need not read its stdin.
            let _ = stdin.write_all(event.as_bytes()).await;
        }
        child.wait().await
    };
    let exit = timeout(time_max, exit).await;
    // A command that has ended may leave a daemon behind on purpose, such as a proxy that it restarted.
    if let Some(mut guard) = guard {
        let pipe = guard.stdin.take();
        let _ = guard.kill().await;
        drop(pipe);
    }
    match exit {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            kill_group(group);
            Err(format!("timed out after {} s and was killed", time_max.as_secs()))
        }
    }
}

/// Passes each line of a command's output to the diagnostics, until the pipe closes.
async fn forward_lines(pipe: impl AsyncRead + Unpin) {
    let mut pipe = BufReader::new(pipe);
    let mut line = Vec::new();
    while (&mut pipe).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await.is_ok_and(|count| count > 0) {
        diagnostics::print_hook_line(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']));
        line.clear();
    }
}
