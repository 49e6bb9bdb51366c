//! Executes batches of runs in parallel. This simulator and the one for real nodes both use it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use clap::Args;
use coterie_common::Instant;
use coterie_common::base::clock::{Clock, entropy};
use coterie_common::net::Failure;

use crate::check::marks::Marks;
use crate::check::report::{RunReport, Violation};

/// Command-line options that choose the runs and their output.
#[derive(Args, Clone, Debug)]
pub struct RunnerArgs {
    /// Number of runs [example: cargo sim --runs 2000]
    #[arg(long = "runs", value_name = "N", default_value_t = 100, help_heading = "Simulation")]
    pub runs: u64,
    /// Number of the first run, which is also its RNG seed (default: random, and printed)
    #[arg(long, value_name = "S", help_heading = "Simulation")]
    pub from: Option<u64>,
    /// Run for this number of minutes, ignoring --runs
    #[arg(long, value_name = "M", help_heading = "Simulation")]
    pub minutes: Option<u64>,
    /// Number of runs to execute in parallel
    #[arg(long, value_name = "N", default_value_t = default_threads(), help_heading = "Simulation")]
    pub threads: usize,
    /// Continue after a run fails, and list all failing runs without shrinking them
    #[arg(long, help_heading = "Simulation")]
    pub keep_going: bool,
    /// Print each run's faults and log events
    #[arg(long = "trace", help_heading = "Output")]
    pub trace: bool,
    /// Print the coverage marks that the runs reached, and fail if a required mark is missing
    #[arg(long, help_heading = "Output")]
    pub marks: bool,
    /// Print the number and digest of each run, in order
    ///
    /// Compare the digests of two builds to check that they behave the same.
    #[arg(long, help_heading = "Output")]
    pub digests: bool,
}

impl RunnerArgs {
    /// Returns these options for a batch that has only the run `number`.
    #[must_use]
    pub fn single(&self, number: u64) -> Self {
        RunnerArgs { runs: 1, from: Some(number), minutes: None, ..self.clone() }
    }
}

fn default_threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The combined results of a batch of runs.
#[derive(Debug, Default)]
pub struct Total {
    report: RunReport,
    /// The number of runs that reached each mark.
    reached_in: Marks,
    digests: BTreeMap<u64, u64>,
    seconds: f64,
}

impl Total {
    fn add(&mut self, number: u64, report: &RunReport) {
        self.digests.insert(number, report.digest);
        self.report.simulated += report.simulated;
        self.report.events += report.events;
        self.report.steps += report.steps;
        self.report.marks.merge(&report.marks);
        report.marks.iter().filter(|(_, times)| *times > 0).for_each(|(mark, _)| self.reached_in.hit(mark));
    }

    /// Prints the results. With `--marks`, fails if a mark in `marks_wanted` was not reached.
    pub fn show(&self, args: &RunnerArgs, marks_wanted: &[&'static str]) -> Result<(), Failure> {
        let RunReport { simulated, events, steps, marks, .. } = &self.report;
        print(format_args!(
            "{} runs passed: {:.0} simulated seconds in {:.1} s, {events} events ({:.0}/s), {steps} state \
             machine steps",
            self.digests.len(),
            simulated.as_secs_f64(),
            self.seconds,
            *events as f64 / self.seconds,
        ));
        if args.digests {
            self.digests.iter().for_each(|(number, digest)| print(format_args!("{number} {digest:016x}")));
        }
        if args.marks {
            for (mark, times) in marks.iter() {
                print(format_args!("  {mark}: {times} hits in {} runs", self.reached_in.get(mark)));
            }
            check_marks(marks, marks_wanted)?;
        }
        Ok(())
    }
}

fn check_marks(marks: &Marks, wanted: &[&'static str]) -> Result<(), Failure> {
    let missing = marks.missing(wanted);
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Failure::running(format!("no run reached these coverage marks: {}", missing.join(", "))))
    }
}

/// Calls `run_one` for each RNG seed of the batch until a run fails. `explain` converts that violation into the
/// failure. `program` is the command that reproduces the batch.
pub fn run_all(
    args: &RunnerArgs,
    program: &str,
    run_one: impl Fn(u64) -> Result<RunReport, Violation> + Sync,
    explain: impl Fn(u64, &Violation) -> Failure,
) -> Result<Total, Failure> {
    let fresh = || u64::from_le_bytes(entropy()[..8].try_into().unwrap_or_default()) >> 24;
    let from = args.from.unwrap_or_else(fresh);
    print(format_args!("starting at run {from}: {program} --from {from} --runs {}", args.runs));
    let clock = Clock::start();
    let limit = args.minutes.map(|minutes| Duration::from_secs(minutes * 60));
    let count = if limit.is_some() { u64::MAX - from } else { args.runs };
    let is_time_up = || limit.is_some_and(|limit| clock.now() - Instant::START >= limit);
    // Silence the panic hook, because a panic is reported once, as a violation.
    if !args.trace {
        std::panic::set_hook(Box::new(|_| {}));
    }
    let next = AtomicU64::new(0);
    let (done, results) = mpsc::channel();
    let total = std::thread::scope(|scope| {
        for _ in 0..args.threads.max(1) {
            let done = done.clone();
            let next = &next;
            let run_one = &run_one;
            let is_time_up = &is_time_up;
            scope.spawn(move || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count || is_time_up() {
                        return;
                    }
                    if done.send((from + number, run_one(from + number))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(done);
        let total = collect(&results, args.keep_going, &explain);
        next.store(u64::MAX / 2, Ordering::Relaxed);
        total
    });
    drop(std::panic::take_hook());
    let seconds = (clock.now() - Instant::START).as_secs_f64();
    total.map(|total| Total { seconds, ..total })
}

fn collect(
    results: &mpsc::Receiver<(u64, Result<RunReport, Violation>)>,
    keep_going: bool,
    explain: impl Fn(u64, &Violation) -> Failure,
) -> Result<Total, Failure> {
    let mut total = Total::default();
    let mut failed = 0;
    for (number, result) in results {
        match result {
            Ok(report) => total.add(number, &report),
            Err(violation) if keep_going => {
                print(format_args!("run {number} violates {violation}"));
                failed += 1;
            }
            Err(violation) => return Err(explain(number, &violation)),
        }
    }
    if failed > 0 {
        return Err(Failure::running(format!("{failed} of {} runs failed", failed + total.digests.len())));
    }
    Ok(total)
}

/// Prints a line. Ignores write errors, because a closed pipe is not a failure of the run.
pub fn print(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}
