//! The `simulate-nodes` command, which executes any number of simulation runs with real nodes.

use clap::Parser;
use coterie_common::net::Failure;
use coterie_simulator::check::marks::REAL_NODE_MARKS;
use coterie_simulator::check::report::{RunReport, Violation};
use coterie_simulator::runner::{self, RunnerArgs, print};
use coterie_simulator::sink::Sink;

use super::{run, run_child, run_in_child};

/// The command that reproduces a run, when it is typed in this crate's directory.
const PROGRAM: &str = "cargo sim";

/// Run real nodes and Raft with simulated time, network and disks, and check their invariants
#[derive(Parser, Clone, Debug)]
#[command(name = "simulate-nodes", version)]
pub struct SimulateNodesArgs {
    #[command(flatten)]
    runner: RunnerArgs,
    /// Inject a disk bug: syncs report success without persisting the data
    #[arg(long, help_heading = "Simulation")]
    lying_disks: bool,
    /// Execute one run and print its outcome as JSON for the parent process
    #[arg(long, hide = true)]
    apart: bool,
}

/// Executes the runs, and stops at the first violation.
pub fn execute(args: &SimulateNodesArgs) -> Result<(), Failure> {
    if args.apart {
        run_child(args.runner.from.unwrap_or_default(), args.lying_disks);
        return Ok(());
    }
    let run_one = |number| run_one(args, number);
    let total = runner::run_all(&args.runner, PROGRAM, run_one, |number, what| fail(args, number, what))?;
    total.show(&args.runner, &REAL_NODE_MARKS)
}

fn run_one(args: &SimulateNodesArgs, number: u64) -> Result<RunReport, Violation> {
    if args.runner.trace {
        run(number, args.lying_disks, Sink::to(|line| print(line)))
    } else {
        run_in_child(number, args.lying_disks)
    }
}

/// Prints the violation and the command that reproduces it.
fn fail(args: &SimulateNodesArgs, number: u64, violation: &Violation) -> Failure {
    print(format_args!("run {number} violates {violation}"));
    let injected = if args.lying_disks { " --lying-disks" } else { "" };
    print(format_args!("to reproduce: {PROGRAM} --runs 1 --threads 1 --trace --from {number}{injected}"));
    Failure::running(format!("run {number} violates {}", violation.invariant))
}
