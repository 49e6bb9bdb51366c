//! `benchmark broadcast`: compares Coterie's broadcasts with those of gossipsub, Serf and NATS.
//!
//! - `systems` starts one cluster at a time, on a private `loopback` network.
//! - Each `member` is a process in which the `driver` creates and counts messages. `members` controls those processes.
//! - `cases` and `idle` measure, and `table` prints the results.

mod cases;
mod driver;
mod idle;
mod member;
mod members;
mod systems;
mod table;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::{Results, ResultsArgs};
use clap::{Args, value_parser};
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

pub(crate) use member::Member;
use systems::{Deployment, System};
use table::{Case, Table};

/// Command-line options for `benchmark broadcast`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BroadcastArgs {
    /// Systems to measure; the other systems need gossipsub-member, serf and nats-server on the PATH
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "coterie,gossipsub,coterie-secure,gossipsub-secure,serf,nats"
    )]
    systems: Vec<System>,
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "9,30", value_parser = value_parser!(u16).range(2..=100))]
    members: Vec<u16>,
    /// Cases to measure
    #[arg(long, value_delimiter = ',', default_value = "latency,large,rate,idle")]
    cases: Vec<Case>,
    /// Duration of the latency case, and of each window of the rate case
    #[arg(long = "for", value_name = "TIME", default_value = "2s", value_parser = parse_duration)]
    time: Duration,
    /// Number of large messages, and minimum number of messages in the latency case
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// Another coterie program, whose idle traffic is compared with that of the measured one
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Number of idle clusters per program
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = value_parser!(u8).range(1..))]
    idle_clusters: u8,
    /// Duration of the idle case
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    idle_for: Duration,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs `benchmark broadcast` and prints the results. A cluster that fails does not stop the others.
pub(crate) fn run(args: &BroadcastArgs) -> Result<(), Failure> {
    if !coterie_lab::may_make_namespaces() {
        return Err(Failure::running("cannot create network namespaces; install iproute2 and run as root"));
    }
    let mut systems = args.systems.clone();
    systems.retain(|system| args.cases.iter().any(|case| has_case(*system, *case)));
    if let Some(program) = systems.iter().find_map(|system| system.missing_program()) {
        return Err(Failure::running(format!(
            "`{program}` is not on the PATH; add it, or select other --systems"
        )));
    }
    let mut programs = vec![crate::measured::program()?];
    if let Some(path) = &args.baseline {
        let explain = |error| Failure::running(format!("cannot find --baseline {}: {error}", path.display()));
        programs.push(path.canonicalize().map_err(explain)?);
    }

    let mut results = Results::new("broadcasts between processes on loopback".to_owned(), args.results);
    let mut problems = Vec::new();
    for &size in &args.members {
        let mut table = Table::new(&mut results, size);
        for &system in &systems {
            if let Err(error) = measure(args, system, size, &mut table) {
                problems.push(format!("{system} with {size} members: {error}"));
            }
        }
        if args.cases.contains(&Case::Idle) {
            match idle::measure(&programs, size.into(), args.idle_clusters.into(), args.idle_for) {
                Ok(samples) => table.add_idle(&samples),
                Err(error) => problems.push(format!("idle clusters of {size} members: {error}")),
            }
        }
        table.add_ratios();
        if table.has_anomalies {
            problems.push(format!("Coterie had losses, duplicates or notices with {size} members"));
        }
    }
    if !problems.is_empty() {
        return Err(Failure::running(problems.join("; ")));
    }
    results.finish();
    Ok(())
}

/// Returns whether a case runs on a system's members. Serf limits an event to 512 bytes.
fn has_case(system: System, case: Case) -> bool {
    case != Case::Idle && (system, case) != (System::Serf, Case::Large)
}

fn measure(args: &BroadcastArgs, system: System, size: u16, table: &mut Table<'_>) -> io::Result<()> {
    let is_selected = |case| args.cases.contains(&case) && has_case(system, case);
    let mut cluster = Deployment::start(system, size)?;
    if is_selected(Case::Latency) {
        table.add(Case::Latency, system, cases::latency(&mut cluster, args.rounds, args.time)?);
    }
    if is_selected(Case::Large) {
        table.add(Case::Large, system, cases::large(&mut cluster, args.rounds)?);
    }
    // This case is last, because its overload could affect the others.
    if is_selected(Case::Rate) {
        for measurement in cases::rates(&mut cluster, args.time)? {
            table.add(Case::Rate, system, measurement);
        }
    }
    Ok(())
}
