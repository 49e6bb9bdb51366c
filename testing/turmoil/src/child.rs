//! Executes a run in a child process.
//!
//! tokio numbers tasks per process, across runtimes, and those numbers determine the drop order when a host crashes. A
//! run is therefore reproducible to the millisecond only in a process that does nothing else.

use std::process::{Command, Stdio};

use coterie_common::Instant;
use coterie_simulator::check::report::{RunReport, Violation};
use coterie_simulator::invariants;
use coterie_simulator::sink::Sink;
use serde::{Deserialize, Serialize};

use super::run;

/// The result that a child prints for its parent, as one line of JSON.
#[derive(Serialize, Deserialize)]
enum ChildOutcome {
    Passed(RunReport),
    Violated { invariant: String, at_nanos: u64, what: String },
}

/// Executes run `number` in a new process of this program.
pub fn run_in_child(number: u64, disks_lie: bool) -> Result<RunReport, Violation> {
    let failed = |message: String| Violation { invariant: "child", at: Instant::START, message };
    let program = std::env::current_exe().map_err(|e| failed(e.to_string()))?;
    let mut command = Command::new(program);
    command.args(["--apart", "--from", &number.to_string()]);
    if disks_lie {
        command.arg("--lying-disks");
    }
    let output = command.stdin(Stdio::null()).output().map_err(|e| failed(e.to_string()))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    match serde_json::from_str(stdout.lines().last().unwrap_or_default()) {
        Ok(ChildOutcome::Passed(report)) => Ok(report),
        Ok(ChildOutcome::Violated { invariant, at_nanos, what }) => {
            let known = invariants::all().iter().map(|known| known.name()).find(|name| *name == invariant);
            Err(Violation {
                invariant: known.unwrap_or("panic"),
                at: Instant::from_nanos(at_nanos),
                message: what,
            })
        }
        Err(_) => {
            Err(failed(format!("{}: {stdout}{}", output.status, String::from_utf8_lossy(&output.stderr))))
        }
    }
}

/// Executes run `number` in this process, and prints the result for the parent.
pub fn run_child(number: u64, disks_lie: bool) {
    let outcome = match run(number, disks_lie, Sink::discard()) {
        Ok(report) => ChildOutcome::Passed(report),
        Err(Violation { invariant, at, message: what }) => {
            ChildOutcome::Violated { invariant: invariant.to_owned(), at_nanos: at.as_nanos(), what }
        }
    };
    println!("{}", serde_json::to_string(&outcome).unwrap_or_default());
}
