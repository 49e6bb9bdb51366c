//! Starts the benchmarks' program.

use std::process::Command;

use coterie_local_cluster::process::DIES_WITH;
use coterie_test_support::program;

/// Returns a command that runs a benchmark of the tested program.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_benchmark"));
    command.env("COTERIE_TESTED_PROGRAM", program()).env(DIES_WITH, std::process::id().to_string());
    command
}

/// Runs a benchmark, which must succeed, and returns its output.
pub(crate) fn text_results(args: &[&str]) -> String {
    let output = command().args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}
