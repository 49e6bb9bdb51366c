//! Comparisons with other systems. If one is installed, it is measured in the same run with its default settings.

pub(super) mod etcd;
pub(super) mod serf;
pub(super) mod zookeeper;

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use coterie_common::net::Failure;

use super::{Results, Series, in_directory};
use coterie_local_cluster::NodeProcess;

/// Command-line options for the comparison with another system.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct CompareArgs {
    /// Rounds to run against the other system if it is on the PATH; each takes seconds, and 0 skips the comparison
    #[arg(long, value_name = "ROUNDS", default_value_t = 5)]
    compare: usize,
}

impl CompareArgs {
    /// Returns the number of rounds to run against `program`, or `None` to skip it. Says so if it is not on the `PATH`.
    pub(super) fn rounds_against(self, results: &Results, program: &str) -> Option<usize> {
        if self.compare == 0 {
            return None;
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
            results.print_line(format_args!("{program} is not on the PATH; skipping the comparison"));
            return None;
        }
        Some(self.compare)
    }

    /// Measures `program` if it is on the `PATH`, and adds its times and their ratio to `ours` to `results`.
    ///
    /// `measure` receives a temporary directory and the number of rounds.
    pub(super) fn compare(
        self,
        results: &mut Results,
        program: &str,
        ours: &Series,
        measure: impl FnOnce(&Path, usize) -> Result<Vec<Duration>, Failure>,
    ) -> Result<(), Failure> {
        let Some(rounds) = self.rounds_against(results, program) else { return Ok(()) };
        let theirs = Series::new(in_directory(None, |directory| {
            std::fs::create_dir_all(directory)?;
            measure(directory, rounds).map_err(|problem| {
                Failure::running(format!("{program}: {problem}; its logs are in {}", directory.display()))
            })
        })?);
        results.add_series(program, &theirs);
        let ratio = theirs.quantile(0.5).div_duration_f64(ours.quantile(0.5));
        let line = format_args!("{program} takes {ratio:.1} times as long (median of {rounds} rounds)");
        results.add("compared", line, &[("times_as_long", ratio)]);
        Ok(())
    }
}

/// Starts a program and appends its stdout and stderr to `log`.
pub(super) fn start(command: &mut Command, log: &Path) -> io::Result<NodeProcess> {
    let log = File::options().create(true).append(true).open(log)?;
    NodeProcess::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
}
