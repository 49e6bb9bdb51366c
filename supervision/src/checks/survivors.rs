//! Keeps the processes of a failing command from piling up.
//!
//! A process survives its run if it belongs to another user, hangs in the kernel, or has lost its parent. The runs are
//! counted by command, so that the count outlasts an edit of the check.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::process_tree::Process;

/// The surviving runs at which a command first waits, and at which it stops. A single one may have started a daemon.
const RUNS: (usize, usize) = (2, 8);

/// The first wait. Each further surviving run doubles it. Without retries, a recovered service would stay unhealthy.
const WAIT: Duration = Duration::from_secs(30);

/// The time between two looks at a process that has survived SIGKILL.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct Run {
    command: String,
    /// Starts at the failure.
    clock: Clock,
    /// Finishes when the last process has ended.
    task: JoinHandle<()>,
}

fn surviving() -> MutexGuard<'static, Vec<Run>> {
    static ALL: Mutex<Vec<Run>> = Mutex::new(Vec::new());
    let mut runs = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    runs.retain(|run| !run.task.is_finished());
    runs
}

/// Counts a failed run until its pipes have closed and its `processes` have ended.
pub(super) fn watch(
    command: &str,
    processes: Vec<Process>,
    pipes_closed: impl Future<Output = ()> + Send + 'static,
) {
    let task = tokio::spawn(async move {
        pipes_closed.await;
        while processes.iter().any(Process::is_running) {
            sleep(POLL_INTERVAL).await;
        }
    });
    surviving().push(Run { command: command.to_owned(), clock: Clock::start(), task });
}

/// Fails if `command` must not start now.
pub(super) fn check(command: &str) -> Result<(), String> {
    let ages: Vec<_> = surviving()
        .iter()
        .filter(|run| run.command == command)
        .map(|run| run.clock.now().since(Instant::START))
        .collect();
    let count = ages.len();
    if count < RUNS.0 || (count < RUNS.1 && ages.last() >= Some(&(WAIT * (1 << (count - RUNS.0))))) {
        return Ok(());
    }
    Err(format!("the command was not started, because {count} failed runs have left processes; end those"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_double_until_eight_runs_survive() {
        let mut waits = Vec::new();
        for _ in 0..8 {
            watch("stuck", Vec::new(), std::future::pending());
            let mut seconds = 0;
            while check("stuck").is_err() && seconds < 9_000 {
                sleep(Duration::from_secs(10)).await;
                seconds += 10;
            }
            waits.push(seconds);
        }
        assert_eq!(waits, [0, 30, 60, 120, 240, 480, 960, 9_000]);
    }
}
