//! Runs a hook's shell command.
//!
//! Each hook runs one command at a time, with a timeout, so that heavy churn cannot fill the host with processes.
//! Changes that arrive meanwhile wait in `KnownMembers`.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use coterie_common::log_event::escape_controls;
use coterie_common::net::{diagnostics, notify};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The length at which a line of a command's output is split, if stderr is JSON.
const LINE_BYTES_MAX: u64 = 16 << 10;

/// Runs `command` with `event` on its stdin. Kills the command after `time_max`, or when the node exits.
pub(crate) async fn run(command: &str, event: &Value, time_max: Duration) -> Result<(), String> {
    let mut shell = Command::new("sh");
    // Redirect stdout, because the node's stdout is its event log, which other programs parse.
    shell.args(["-c", command]).stdin(Stdio::piped()).stdout(io::stderr()).kill_on_drop(true);
    notify::hide_from(shell.as_std_mut());
    if diagnostics::is_json() {
        shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    }
    #[cfg(unix)]
    shell.process_group(0);
    let mut child = shell.spawn().map_err(|error| format!("cannot start sh: {error}"))?;
    let group = child.id();
    // The tasks may outlive the shell, because a process that it started in the background inherits the pipes.
    drop(child.stdout.take().map(|pipe| tokio::spawn(forward_lines(pipe))));
    drop(child.stderr.take().map(|pipe| tokio::spawn(forward_lines(pipe))));
    let guard = start_guard(group);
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

/// Starts a process that joins `group` and kills it when this node exits, even by SIGKILL, which closes the pipe.
///
/// Otherwise a hung command would have no timeout, and could run at the same time as that of the restarted node.
pub(crate) fn start_guard(group: Option<u32>) -> Option<Child> {
    #[cfg(unix)]
    {
        let mut guard = Command::new("sh");
        notify::hide_from(guard.as_std_mut());
        guard.args(["-c", "read -r line; kill -s KILL 0"]).process_group(group?.cast_signed());
        // This fails if the group has already ended.
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
    }
    #[cfg(not(unix))]
    {
        let _ = group;
        None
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

/// Kills the shell's process group, which includes the processes that the shell started.
pub(crate) fn kill_group(group: Option<u32>) {
    #[cfg(unix)]
    if let Some(group) = group.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
    }
    #[cfg(not(unix))]
    let _ = group;
}
