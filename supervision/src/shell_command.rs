//! Starts the shell command of a hook so that it cannot outlive this node.
//!
//! The shell leads a process group of its own. A *guard* joins that group, and kills it when its pipe from this node
//! closes, which also happens after SIGKILL. The guard can start only after the shell, so the shell waits for a line on
//! its stdin before it runs the command. If the node dies first, the shell reads the end of the input and exits.

use std::io;
use std::process::Stdio;

use coterie_common::net::notify;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The script that waits for the line, and then runs its argument with the same process ID.
const WAIT_THEN_RUN: &str = r#"read -r coterie_start && exec sh -c "$1""#;

/// Returns the process to pass to [`start`]. The command reads what the caller writes to [`Child::stdin`]. The caller
/// chooses its stdout and stderr.
pub fn prepare(command: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", WAIT_THEN_RUN, "sh", command]).stdin(Stdio::piped()).kill_on_drop(true);
    notify::hide_from(shell.as_std_mut());
    #[cfg(unix)]
    shell.process_group(0);
    shell
}

/// Starts the shell and its guard, and then lets the command run. Only Unix systems have a guard. Dropping it kills the
/// group.
pub async fn start(mut shell: Command) -> Result<(Child, Option<Child>), String> {
    let mut child = shell.spawn().map_err(|error| format!("cannot start sh: {error}"))?;
    let guard = child.id().filter(|_| cfg!(unix)).map(start_guard).transpose();
    let guard = guard.map_err(|error| format!("cannot start sh: {error}"))?;
    if let Some(stdin) = &mut child.stdin {
        // If the shell has already ended, its exit status gives the reason.
        let _ = stdin.write_all(b"\n").await;
    }
    Ok((child, guard))
}

#[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has process groups"))]
fn start_guard(group: u32) -> io::Result<Child> {
    let mut guard = Command::new("sh");
    notify::hide_from(guard.as_std_mut());
    #[cfg(unix)]
    guard.process_group(group.cast_signed());
    guard.args(["-c", "read -r line; kill -s KILL 0"]);
    guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Kills the shell's process group, which includes the processes that the shell started.
pub fn kill_group(group: Option<u32>) {
    #[cfg(unix)]
    if let Some(group) = group.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
    }
    #[cfg(not(unix))]
    let _ = group;
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn captured(command: &str) -> Command {
        let mut shell = prepare(command);
        shell.stdout(Stdio::piped());
        shell
    }

    #[tokio::test]
    async fn command_never_runs_if_the_node_dies_before_the_guard_starts() {
        let mut child = captured("echo ran").spawn().unwrap();
        // The node's death closes the pipe in the same way.
        drop(child.stdin.take());
        assert_eq!(child.wait_with_output().await.unwrap().stdout, b"");
    }

    #[tokio::test]
    async fn command_leads_its_group_and_reads_only_its_own_input() {
        let (mut child, _guard) =
            start(captured(r#"kill -s 0 -- -$$ && echo "$0" $# && cat"#)).await.unwrap();
        child.stdin.take().unwrap().write_all(b"event\n").await.unwrap();
        assert_eq!(child.wait_with_output().await.unwrap().stdout, b"sh 0\nevent\n");
    }
}
