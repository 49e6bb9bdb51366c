//! Runs the program under test.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use crate::wait_until;

/// Returns the path of the program under test: `coterie`, or `lab` in that crate's tests. `lab` has every subcommand of
/// `coterie`. `COTERIE_TESTED_PROGRAM` names another one, such as that of a release.
pub fn program() -> PathBuf {
    let variables = ["COTERIE_TESTED_PROGRAM", "CARGO_BIN_EXE_coterie"];
    let named = variables.into_iter().find_map(std::env::var_os).map(PathBuf::from);
    named.or_else(|| built("coterie")).expect("coterie is missing; run cargo build")
}

/// Finds a program of this test's build by its path in the profile's directory, such as `examples/chat`. Cargo does not
/// promise how far below that directory a test program lies.
pub fn built(path: &str) -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    own.ancestors().skip(1).map(|directory| directory.join(path)).find(|program| program.is_file())
}

/// Returns a command for the program. The process is killed when the test thread that spawned it exits.
///
/// Its working directory is an empty one of that thread, because a node keeps its state there.
pub fn command() -> Command {
    thread_local! {
        static DIRECTORY: tempfile::TempDir = tempfile::tempdir().expect("a temporary directory");
    }
    let mut command = Command::new(program());
    command.current_dir(DIRECTORY.with(|directory| directory.path().to_owned()));
    command.env(coterie_local_cluster::process::DIES_WITH, std::process::id().to_string());
    command
}

/// Runs the program with `args` until it exits.
pub fn run(args: &[&str]) -> Output {
    command().args(args).stdin(std::process::Stdio::null()).output().expect("the program runs")
}

/// Runs the program until it exits with 0, and returns that run's output. For commands that give a node less than a
/// second to answer, such as `--check` and `reach`.
pub fn wait_for_success(args: &[&str]) -> Output {
    let mut output = None;
    wait_until(&format!("{args:?} to succeed"), || output.insert(run(args)).status.success());
    output.expect("the program ran at least once")
}

/// Returns the output of `coterie status` for a seed.
pub fn status(seed: SocketAddr) -> String {
    succeed(&["status", "--seed", &seed.to_string()])
}

/// Runs the program, asserts that it succeeds, and returns its stdout.
pub fn succeed(args: &[&str]) -> String {
    let output = run(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
