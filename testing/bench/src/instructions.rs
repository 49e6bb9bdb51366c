//! `benchmark instructions`: counts the CPU instructions of the cores' most frequent operations.
//!
//! The benchmark runs this program under valgrind. The counts do not depend on the machine or its load, so a 5%
//! regression is visible even where timings vary by a factor of three.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, ValueEnum};
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use coterie_local_cluster::process::DIES_WITH;

use super::operations::Operation;
use super::updates::{UPDATES, Update};
use super::{Results, ResultsArgs};

/// The number of repetitions. Subtracting this run from one with twice as many cancels the startup cost.
const TIMES: usize = 1_000;

/// The largest acceptable ratio of a count to its baseline.
const REGRESSION_RATIO_MAX: f64 = 1.05;

/// The largest acceptable ratio of a scoped member's update to an unscoped one's.
const SCOPED_RATIO_MAX: f64 = 1.1;

/// Command-line options of `benchmark instructions`.
#[derive(Args, Clone, Debug)]
pub(super) struct InstructionsArgs {
    /// Fail if a count is more than 5% above the one in this file, which holds earlier --json output
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Run only this operation; used internally under valgrind
    #[arg(long, hide = true, requires = "times")]
    chore: Option<Operation>,
    /// Run only this kind of update; used internally under valgrind
    #[arg(long, hide = true, requires = "times")]
    update: Option<Update>,
    #[arg(long, hide = true, requires = "update")]
    scoped: bool,
    #[arg(long, hide = true)]
    times: Option<usize>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &InstructionsArgs) -> Result<(), Failure> {
    if let (Some(operation), Some(times)) = (args.chore, args.times) {
        operation.run(times);
        return Ok(());
    }
    if let (Some(update), Some(times)) = (args.update, args.times) {
        update.run(args.scoped, times);
        return Ok(());
    }
    let before = args.baseline.as_deref().map(read_baseline).transpose()?;
    let mut results = Results::new("Instructions per operation".to_owned(), args.results);
    let mut problems = Vec::new();
    for operation in Operation::value_variants() {
        let name = value_name(operation);
        let each = count_each(&["--chore", &name], TIMES)?;
        results.add(&name, format_args!("{name:<9} {each:8.0}"), &[("instructions", each.round())]);
        problems.extend(before.as_ref().and_then(|before| regression(before, &name, each)));
    }
    for update in Update::value_variants() {
        let name = value_name(update);
        let each = count_each(&["--update", &name], UPDATES)?;
        let scoped = count_each(&["--update", &name, "--scoped"], UPDATES)?;
        let ratio = scoped / each;
        results.add(
            &name,
            format_args!("{name:<9} {each:8.0}, and {scoped:.0} with a scope ({ratio:.3} times)"),
            &[("instructions", each.round()), ("scoped_instructions", scoped.round())],
        );
        problems.extend(before.as_ref().and_then(|before| regression(before, &name, each)));
        if ratio > SCOPED_RATIO_MAX {
            problems.push(format!(
                "an update of {name} takes {ratio:.2} times as many instructions with a scope"
            ));
        }
    }
    results.finish();
    if problems.is_empty() { Ok(()) } else { Err(Failure::running(problems.join("; "))) }
}

/// Describes the problem if `count` is too far above the baseline's entry for `name`, or if there is no entry.
fn regression(baseline: &BTreeMap<String, f64>, name: &str, count: f64) -> Option<String> {
    let Some(before) = baseline.get(name) else {
        return Some(format!("the baseline has no entry for {name:?}"));
    };
    (count > before * REGRESSION_RATIO_MAX)
        .then(|| format!("{name} takes {count:.0} instructions, up from {before:.0}"))
}

/// Reads the baseline counts from earlier `--json` output.
fn read_baseline(path: &Path) -> Result<BTreeMap<String, f64>, Failure> {
    let failed = |reason: &dyn std::fmt::Display| Failure::running(format!("{}: {reason}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    let json: serde_json::Value = serde_json::from_str(&text).map_err(|error| failed(&error))?;
    let results = json["results"]
        .as_array()
        .ok_or_else(|| failed(&"no \"results\" array; pass a file written with --json"))?;
    let entry = |result: &serde_json::Value| {
        Some((result["name"].as_str()?.to_owned(), result["instructions"].as_f64()?))
    };
    Ok(results.iter().filter_map(entry).collect())
}

/// Counts the instructions of one repetition of the operation that `args` select.
fn count_each(args: &[&str], times: usize) -> Result<f64, Failure> {
    Ok((count_instructions(args, 2 * times)? - count_instructions(args, times)?) / times as f64)
}

/// Counts the instructions of a process that repeats the operation `times` times.
fn count_instructions(args: &[&str], times: usize) -> Result<f64, Failure> {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe()?)
        .args(["instructions", "--times", &times.to_string()])
        .args(args)
        .env_remove(DIES_WITH)
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| {
        Failure::running(format!("cannot run valgrind: {error}; check that it is on the PATH"))
    })?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let counted = stderr.split_once("Collected :").and_then(|(_, rest)| rest.split_whitespace().next());
    match counted.and_then(|counted| counted.parse().ok()) {
        Some(counted) if output.status.success() => Ok(counted),
        _ => Err(Failure::running(format!("valgrind produced no instruction count: {stderr}"))),
    }
}
