//! `benchmark memory`: measures how a process's size delays the detection of its death.
//!
//! Linux frees a killed process's memory before it closes its connections.

use std::io;
use std::time::Duration;

use clap::Args;
use coterie_common::net::Failure;

use super::held_process::{HeldProcess, Pages};
use super::{Results, ResultsArgs, Series};

/// Starts and kills a process of the given size in MiB, and returns the time until the connection closed.
type KillFn = fn(usize) -> io::Result<Duration>;

/// The measured setups: the default, and two ways to reduce the delay.
const SETUPS: [(&str, KillFn); 3] = [
    ("pages of 4 KiB", |size| HeldProcess::start(size, Pages::Default)?.kill()),
    ("pages of 2 MiB", |size| HeldProcess::start(size, Pages::Huge)?.kill()),
    ("with a sidecar", |size| {
        HeldProcess::start(0, Pages::Default)?.kill_after(Some(HeldProcess::start(size, Pages::Default)?))
    }),
];

/// Command-line options of `benchmark memory`.
#[derive(Args, Clone, Debug)]
pub(super) struct MemoryArgs {
    /// Memory sizes to measure, in MiB, separated by commas
    #[arg(long, value_delimiter = ',', default_values_t = [16, 64, 256, 1024, 4096])]
    sizes: Vec<usize>,
    /// Number of processes to kill for each size
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &MemoryArgs) -> Result<(), Failure> {
    let title = format!("kill -9 -> connection closed, {} rounds each", args.rounds);
    let mut results = Results::new(title, args.results);
    for (setup, kill) in SETUPS {
        for size in &args.sizes {
            let times: Result<Vec<_>, _> = (0..args.rounds).map(|_| kill(*size)).collect();
            let name = format!("{size:5} MiB, {setup}");
            results.add_series(&name, &Series::new(times.map_err(Failure::running)?));
        }
    }
    results.finish();
    Ok(())
}
