//! Keeps the processes of a failing command from piling up.
//!
//! A process survives its run if it belongs to another user or hangs in the kernel. The runs are
//! counted by command, so that the count outlasts an edit of the check.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use tokio::task::JoinHandle;

/// The surviving runs at which a command first waits, and at which it stops.
const RUNS: (usize, usize) = (2, 8);

/// The first wait. Each further surviving run doubles it. Without retries, a recovered service would stay unhealthy.
const WAIT: Duration = Duration::from_secs(30);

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

/// Counts a failed run until `task` has finished, which waits for the run's processes.
pub(super) fn watch(command: &str, task: JoinHandle<()>) {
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
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_double_until_eight_runs_survive() {
        let mut waits = Vec::new();
        for _ in 0..8 {
            watch("stuck", tokio::spawn(std::future::pending()));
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
