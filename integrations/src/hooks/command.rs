//! The operator's commands.
//!
//! Of each kind one runs at a time, and not for ever: however many members come and go, this host does not fill with
//! processes. What changes meanwhile is kept, as for every other reader.

use std::io;
use std::pin::Pin;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// A command that runs; in the end it tells why it failed, if it did.
pub(crate) type Running = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Starts the command, with `event` on its stdin. It ends after `time_max`. After an error it was not started, and was
/// told nothing.
pub(crate) fn start(command: &str, event: &Value, time_max: Duration) -> io::Result<Running> {
    let mut shell = Command::new("sh");
    // The node's own stdout is its log, which other programs read.
    shell.args(["-c", command]).stdin(Stdio::piped()).stdout(io::stderr()).kill_on_drop(true);
    #[cfg(unix)]
    shell.process_group(0);
    let mut child = shell.spawn()?;
    let group = child.id();
    let stdin = child.stdin.take();
    let event = format!("{event}\n");
    Ok(Box::pin(async move {
        let run = async {
            if let Some(mut stdin) = stdin {
                // Whoever does not want to know need not read it.
                let _ = stdin.write_all(event.as_bytes()).await;
            }
            child.wait().await
        };
        match timeout(time_max, run).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(status.to_string()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => {
                end_group(group);
                Err(format!("timed out after {} s and was killed", time_max.as_secs()))
            }
        }
    }))
}

/// What the shell has started ends with it.
fn end_group(group: Option<u32>) {
    #[cfg(unix)]
    if let Some(group) = group.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
    }
    #[cfg(not(unix))]
    let _ = group;
}
