//! `benchmark slow`: compares Coterie with Consul on distant and narrow links.
//!
//! - Each `point` of a sweep gets its own `cluster`. Many run at once, and `pace` keeps their busy steps apart.
//! - `distant` and `narrow` measure, through the `api` that both systems serve. `catalog` creates their data.
//! - `targets` judges the results, and `table` and `plot` show them.

mod api;
mod catalog;
mod cluster;
mod distant;
mod narrow;
mod pace;
mod plot;
mod point;
mod table;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use crate::{Results, ResultsArgs};
use clap::{Args, value_parser};
use coterie_common::net::Failure;
use serde_json::json;

use cluster::Cluster;
use point::{Case, Measurement, Measurements, Point, System};
use targets::Verdict;

/// The default rates of the site's link and of a seed's link, in kbit/s.
const SITE_RATES: [u32; 4] = [2_000, 10_000, 30_000, 100_000];
const SEED_RATES: [u32; 4] = [256, 800, 3_000, 10_000];

/// The file with one JSON object for each point that has ended.
const POINTS_FILE: &str = "points.jsonl";

/// Command-line options for `benchmark slow`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SlowArgs {
    /// The consul program
    #[arg(long, value_name = "PROGRAM", default_value = "consul")]
    consul: PathBuf,
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "coterie,coterie-secure,consul")]
    systems: Vec<System>,
    /// Cases to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "leader,follower,seeds,peers,site,realistic-site,entries,snapshot"
    )]
    cases: Vec<Case>,
    /// Round trips of the distant nodes, in ms
    #[arg(long, value_name = "MS", value_delimiter = ',', default_value = "1,50,120,250,400", value_parser = value_parser!(u32).range(1..=5_000))]
    round_trips: Vec<u32>,
    /// Rates of the narrow link, in kbit/s; 0 is the link without a limit, which the targets need [default:
    /// 0,2000,10000,30000,100000 for the site, and 0,256,800,3000,10000 for a seed]
    #[arg(long, value_name = "KBITS", value_delimiter = ',')]
    rates: Vec<u32>,
    /// TCP's congestion control, such as cubic, after the seeds have formed their cluster [default: this machine's]
    #[arg(long, value_name = "ALGORITHM")]
    congestion_control: Option<String>,
    /// Number of small clusters that run at once; a larger one counts as up to 10
    #[arg(long, default_value_t = 12, value_parser = value_parser!(u8).range(1..))]
    jobs: u8,
    /// Directory for the results, the table, the plots and the nodes' logs
    #[arg(long, value_name = "DIR", default_value = "target/slow")]
    output: PathBuf,
    /// Keep the directory's earlier results, except for the points that this run measures
    #[arg(long)]
    append: bool,
    /// Measure nothing, and report the directory's results, such as those of an interrupted run
    #[arg(long)]
    pub(crate) report: bool,
    /// Succeed even if a point finishes later than its target
    #[arg(long)]
    allow_slow: bool,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs `benchmark slow` and prints the results. Fails if Coterie misses a target, or a point cannot be set up.
pub(crate) fn run(args: &SlowArgs) -> Result<(), Failure> {
    let mut results =
        Results::new("distant and narrow links between network namespaces".to_owned(), args.results);
    if !args.report {
        measure_all(args, &crate::measured::program()?, &results)?;
    }
    let all = load(&args.output.join(POINTS_FILE))?;
    let mut missed = Vec::new();
    results.print_line("");
    for result in all.values() {
        let (point, verdict) = (result.point, targets::judge(&all, result));
        let quantities = point.case.quantities().iter();
        let limits: BTreeMap<_, _> =
            quantities.filter_map(|&it| Some((it, targets::limit(&all, point, it)?))).collect();
        let values = [("verdict", json!(verdict)), ("targets", json!(limits)), ("measured", json!(result))];
        results.add(&point.to_string(), format_args!("{point:<34} {verdict:?}"), &values);
        let has_failed_reference =
            verdict == Verdict::Unjudged && all.contains_key(&Point { system: System::Consul, ..point });
        if matches!(verdict, Verdict::Failed | Verdict::Unstaged)
            || ((verdict == Verdict::Slow || has_failed_reference) && !args.allow_slow)
        {
            missed.push(point.to_string());
        }
    }
    let table = table::render(&all);
    results.print_line(format_args!("\n{table}"));
    for (name, text) in plot::render(&all).into_iter().chain([("table.md", table)]) {
        fs::write(args.output.join(name), text)?;
    }
    results.finish();
    if missed.is_empty() {
        return Ok(());
    }
    let logs = args.output.join("logs");
    Err(Failure::running(format!("these points did not pass: {}; see {}", missed.join(", "), logs.display())))
}

/// Reads the last result of each point.
fn load(path: &Path) -> Result<Measurements, Failure> {
    let parse = |line: &str| Ok(serde_json::from_str(line).map(|it: Measurement| (it.point, it))?);
    let all = fs::read_to_string(path).and_then(|text| text.lines().map(parse).collect());
    all.map_err(|error| Failure::running(format!("cannot read {}: {error}", path.display())))
}

/// Returns the selected points in the order in which they start.
fn points(args: &SlowArgs) -> Vec<Point> {
    let mut points = BTreeSet::new();
    for &case in &args.cases {
        let sweep = match case {
            _ if case.is_distant() => args.round_trips.clone(),
            _ if !args.rates.is_empty() => args.rates.clone(),
            _ if case.is_site() => [&[0], &SITE_RATES[..]].concat(),
            _ => [&[0], &SEED_RATES[..]].concat(),
        };
        for at in sweep.into_iter().map(|at| (at > 0).then_some(at)) {
            points.extend(args.systems.iter().map(|&system| Point { case, at, system }));
        }
    }
    // No target needs Consul on a narrow link. Those points come last, and have no run without a limit.
    let is_extra = |point: &Point| point.system == System::Consul && !point.case.is_distant();
    let mut points: Vec<Point> = points.into_iter().filter(|it| !is_extra(it) || it.at.is_some()).collect();
    // The sites start first and last, so that their bursts of work stay away from the distant clusters.
    points.sort_by_key(|it| (is_extra(it), it.case.is_distant(), it.case.is_site() == is_extra(it), it.at));
    points
}

/// Returns the number of jobs that a point counts as. A job needs about a tenth of a processor.
fn weight(point: Point) -> usize {
    match (point.case, point.system) {
        (Case::Site | Case::RealisticSite, System::Consul) => 10,
        (Case::Site | Case::RealisticSite, _) => 3,
        (Case::Entries | Case::Snapshot, System::Consul) => 2,
        (case, _) if case.is_distant() && point.at < Some(distant::SHORT_ROUND_TRIP_MS) => 2,
        _ => 1,
    }
}

/// Checks that a program runs. Returns its version, and a path that is valid in any working directory.
fn identify(program: &Path) -> io::Result<(String, PathBuf)> {
    let version = coterie_lab::tool::run(&program.to_string_lossy(), &["--version"])?;
    let path = if program.components().count() > 1 { std::path::absolute(program)? } else { program.into() };
    Ok((version.lines().next().unwrap_or_default().to_owned(), path))
}

/// Measures the selected points, and prints and stores each result as it arrives.
fn measure_all(args: &SlowArgs, coterie: &Path, results: &Results) -> io::Result<()> {
    if !coterie_lab::may_make_namespaces() {
        return Err(io::Error::other("cannot create network namespaces; install iproute2 and run as root"));
    }
    let mut programs = BTreeMap::new();
    for &system in &args.systems {
        let (version, path) = identify(if system == System::Consul { &args.consul } else { coterie })?;
        results.print_line(format_args!("{}: {version}", system.title()));
        programs.insert(system, path);
    }
    let logs = std::path::absolute(args.output.join("logs"))?;
    fs::create_dir_all(&logs)?;
    let mut file = File::options().create(true).append(true).open(args.output.join(POINTS_FILE))?;
    if !args.append {
        file.set_len(0)?;
    }
    let (points, (sender, ended)) = (points(args), mpsc::channel());
    let work = |point: Point| {
        let (mut result, logs) = (Measurement::new(point), logs.join(point.to_string()));
        let outcome =
            catch_unwind(AssertUnwindSafe(|| measure(args, &programs[&point.system], &logs, &mut result)));
        let outcome = outcome.unwrap_or_else(|_| Err(io::Error::other("the benchmark panicked")));
        result.failure = outcome.err().map(|error| error.to_string());
        let _ = sender.send(result);
    };
    // The main thread must stay outside the hosts, because a lab's reaper kills each process that it finds in them.
    std::thread::scope(|scope| {
        let (mut waiting, mut jobs) = (points.iter().copied().peekable(), 0);
        for count in 1..=points.len() {
            while let Some(point) = waiting.next_if(|it| jobs == 0 || jobs + weight(*it) <= args.jobs.into())
            {
                jobs += weight(point);
                scope.spawn(move || work(point));
            }
            let result = ended.recv().map_err(io::Error::other)?;
            jobs -= weight(result.point);
            results.print_line(format_args!("{count:3}/{} {result}", points.len()));
            file.write_all(format!("{}\n", json!(result)).as_bytes())?;
        }
        Ok(())
    })
}

fn measure(args: &SlowArgs, program: &Path, logs: &Path, result: &mut Measurement) -> io::Result<()> {
    if logs.exists() {
        fs::remove_dir_all(logs)?;
    }
    fs::create_dir(logs)?;
    let mut cluster = Cluster::form(result.point, program, logs)?;
    if let Some(algorithm) = &args.congestion_control {
        cluster.lab.set_congestion_control(algorithm)?;
    }
    match result.point.case {
        Case::Leader | Case::Follower | Case::Seeds | Case::Peers => distant::measure(&mut cluster, result),
        Case::Site | Case::RealisticSite => narrow::measure_site(&mut cluster, result),
        Case::Entries | Case::Snapshot => narrow::measure_catch_up(&mut cluster, result),
    }
}
