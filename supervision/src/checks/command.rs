//! Runs the shell command of a health check.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::excerpt::excerpt;
use super::failure::{CheckFailure, FailureKind};
use super::survivors;
use crate::child::Script;

/// The number of bytes that a check keeps of each of a command's outputs.
const OUTPUT_BYTES_MAX: u64 = 4 << 10;

/// How long a check waits for its killed processes and the end of their output.
const END_TIME_MAX: Duration = Duration::from_millis(250);

/// Runs the program `arguments[0]` as a check. The shell that starts it interprets no argument. Returns a line of output.
pub(super) async fn run_script(arguments: &[String], time_limit: Duration) -> Result<String, CheckFailure> {
    run(&quote(arguments), time_limit).await
}

/// Returns the shell command that runs exactly these words.
fn quote(arguments: &[String]) -> String {
    let quoted = arguments.iter().map(|argument| format!(" '{}'", argument.replace('\'', r"'\''")));
    format!("exec{}", String::from_iter(quoted))
}

/// Runs `command` for at most `time_limit`, then kills all its processes, so that checks leave none behind.
pub(super) async fn run(command: &str, time_limit: Duration) -> Result<String, CheckFailure> {
    survivors::check(command).map_err(|reason| FailureKind::TimedOut.with(reason))?;
    let script = Script::start(command).await;
    let mut script =
        script.map_err(|error| FailureKind::NoExit.with(format!("cannot start the command: {error}")))?;
    let (stdout_pipe, stderr_pipe) = script.take_output();
    // A task of its own sees the kill through, even if the check is cancelled.
    let (mut exited, exit) = oneshot::channel();
    let mut task = tokio::spawn(async move {
        tokio::select! {
            exit = timeout(time_limit, script.wait()) => drop(exited.send(exit)),
            () = exited.closed() => {}
        }
        script.kill().await;
    });
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let exit = {
        let ended = async {
            tokio::join!(capture(stdout_pipe, &mut stdout), capture(stderr_pipe, &mut stderr), &mut task)
        };
        let mut ended = std::pin::pin!(futures_util::future::maybe_done(ended));
        let mut exit = std::pin::pin!(exit);
        let exit = tokio::select! {
            exit = &mut exit => exit,
            () = &mut ended => exit.await,
        };
        let _ = timeout(END_TIME_MAX, ended).await;
        exit.unwrap_or_else(|error| Ok(Err(std::io::Error::other(error))))
    };
    if !task.is_finished() && !matches!(exit, Ok(Ok(status)) if status.success()) {
        survivors::watch(command, task);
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

    /// The tests of commands are in `cli/tests/services/check_commands.rs`, because they need the program.
    #[tokio::test]
    async fn program_that_cannot_be_a_supervisor_is_not_started_again() {
        let reason = run("true", DEADLINE).await.unwrap_err().reason;
        assert!(reason.contains("call `run_helper` first"), "{reason}");
    }

    #[tokio::test]
    async fn capture_keeps_only_the_beginning() {
        let mut output = Vec::new();
        capture(Some(tokio::io::repeat(0).take(2 * OUTPUT_BYTES_MAX)), &mut output).await;
        assert_eq!(output.len() as u64, OUTPUT_BYTES_MAX);
    }

    #[test]
    fn arguments_of_a_script_stay_text() {
        let arguments = ["printf", "[%s]", "it's $HOME; `false` *", ""].map(str::to_owned);
        let output = std::process::Command::new("sh").args(["-c", &quote(&arguments)]).output().unwrap();
        assert_eq!(output.stdout, b"[it's $HOME; `false` *][]");
    }
}
