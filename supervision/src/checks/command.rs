//! Runs the shell command of a health check.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tokio::time::timeout;

use super::excerpt::excerpt;
use super::failure::{CheckFailure, FailureKind};
use super::process_tree::{Process, kill_descendants};
use super::survivors;
use crate::shell_command::{self, Input, kill_group};

/// The number of bytes that a check keeps of each of a command's outputs.
const OUTPUT_BYTES_MAX: u64 = 4 << 10;

/// How long a check waits for the end of the output after the command has ended. A process that left the group may
/// hold the pipes open.
const OUTPUT_TIME_MAX: Duration = Duration::from_millis(100);

/// Runs the program `arguments[0]` as a check. The shell that starts it interprets no argument. Returns a line of output.
pub async fn run_script(arguments: &[String], time_limit: Duration) -> Result<String, CheckFailure> {
    let quoted = arguments.iter().map(|argument| format!(" '{}'", argument.replace('\'', r"'\''")));
    run(&format!("exec{}", String::from_iter(quoted)), time_limit).await
}

/// Runs `command` for at most `time_limit`, then kills its process group, so that checks leave no processes behind.
pub(super) async fn run(command: &str, time_limit: Duration) -> Result<String, CheckFailure> {
    survivors::check(command).map_err(|reason| FailureKind::TimedOut.with(reason))?;
    let mut shell = shell_command::prepare(command, Input::Nothing);
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    let (mut child, _guard) =
        shell_command::start(shell).await.map_err(|reason| FailureKind::NoExit.with(reason))?;
    let group = child.id();
    let (mut stdout_pipe, mut stderr_pipe) = (child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let (exit, killed, is_open) = {
        let reading = async {
            tokio::join!(
                capture(stdout_pipe.as_mut(), &mut stdout),
                capture(stderr_pipe.as_mut(), &mut stderr)
            )
        };
        let mut reading = std::pin::pin!(futures_util::future::maybe_done(reading));
        let mut waiting = std::pin::pin!(timeout(time_limit, child.wait()));
        let exit = tokio::select! {
            exit = &mut waiting => exit,
            () = &mut reading => waiting.await,
        };
        let killed = if exit.is_err() { kill_descendants(group).await } else { Vec::new() };
        // The guard is still in the group, so no other process can have the group's ID.
        kill_group(group);
        (exit, killed, timeout(OUTPUT_TIME_MAX, reading).await.is_err())
    };
    if (is_open || killed.iter().any(Process::is_running))
        && !matches!(exit, Ok(Ok(status)) if status.success())
    {
        survivors::watch(command, killed, async move {
            futures_util::future::join(
                capture(stdout_pipe, &mut Vec::new()),
                capture(stderr_pipe, &mut Vec::new()),
            )
            .await;
        });
    }
    let output = [stderr, stdout].iter().map(|output| excerpt(output)).find(|output| !output.is_empty());
    let (kind, cause) = match exit {
        Ok(Ok(status)) if status.success() => return Ok(output.unwrap_or_default()),
        Ok(Ok(status)) => (
            status.code().map_or(FailureKind::NoExit, FailureKind::Exit),
            format!("the command failed ({status})"),
        ),
        Ok(Err(error)) => (FailureKind::NoExit, format!("cannot wait for the command: {error}")),
        Err(_) => (
            FailureKind::TimedOut,
            format!("the command was killed after {}", humantime::format_duration(time_limit)),
        ),
    };
    Err(kind.with(output.map_or_else(|| cause.clone(), |output| format!("{cause}: {output}"))))
}

/// Keeps the beginning of a pipe's content. Discards the rest, because a full pipe would block the command.
async fn capture(pipe: Option<impl AsyncRead + Unpin>, output: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let _ = (&mut pipe).take(OUTPUT_BYTES_MAX).read_to_end(output).await;
    let _ = copy(&mut pipe, &mut sink()).await;
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use coterie_test_support::DEADLINE;

    #[tokio::test]
    async fn failure_has_the_status_and_the_output() {
        let failed = |output: &str| {
            Err(FailureKind::Exit(3).with(format!("the command failed (exit status: 3){output}")))
        };
        assert_eq!(run("exit 3", DEADLINE).await, failed(""));
        assert_eq!(run("echo a; echo b; exit 3", DEADLINE).await, failed(": a b"));
        assert_eq!(run("echo a; echo b >&2; exit 3", DEADLINE).await, failed(": b"));
    }

    #[tokio::test]
    async fn long_output_and_background_process_do_not_fail_the_check() {
        assert_eq!(run("sleep 600 & head -c 1000000 /dev/zero", DEADLINE).await.map(drop), Ok(()));
    }

    /// Each run takes a lock and hangs, so a later one gets the lock only if the earlier one is gone.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn timeout_kills_the_processes_that_have_left_the_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for wrapper in ["timeout 600", "setsid -w"] {
            let command = format!(
                "{wrapper} flock {} sh -c 'echo locked; exec sleep 600'; exit 2",
                file.path().display()
            );
            for _ in 0..3 {
                run_until(&command, ": locked").await;
            }
        }
    }

    async fn run_until(command: &str, reason: &str) {
        let time = Duration::from_millis(200);
        let repeated = async {
            while !run(command, time).await.is_err_and(|it| it.reason.contains(reason)) {
                tokio::time::sleep(time).await;
            }
        };
        assert!(timeout(DEADLINE, repeated).await.is_ok(), "no run has {reason:?}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn command_does_not_start_while_two_runs_survive() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let command = format!(
            "(setsid sh -c 'while [ -e {} ]; do sleep 0.1; done' &); sleep 600",
            file.path().display()
        );
        run_until(&command, "was not started").await;
        drop(file);
        run_until(&command, "was killed").await;
    }

    #[tokio::test]
    async fn arguments_of_a_script_stay_text() {
        let arguments = ["printf", "[%s]", "it's $HOME; `false` *", ""].map(str::to_owned);
        assert_eq!(run_script(&arguments, DEADLINE).await.unwrap(), "[it's $HOME; `false` *][]");
    }

    #[tokio::test]
    async fn capture_keeps_only_the_beginning() {
        let mut output = Vec::new();
        capture(Some(tokio::io::repeat(0).take(2 * OUTPUT_BYTES_MAX)), &mut output).await;
        assert_eq!(output.len() as u64, OUTPUT_BYTES_MAX);
    }

    #[tokio::test]
    async fn endless_output_does_not_defeat_the_timeout() {
        let reason = run("yes", Duration::from_millis(200)).await.unwrap_err().reason;
        assert!(reason.starts_with("the command was killed after 200ms"), "{reason}");
    }
}
