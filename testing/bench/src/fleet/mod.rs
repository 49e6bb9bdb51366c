//! `benchmark fleet`: measures what thousands of members with tags and services cost the seeds.
//!
//! The seeds and a few complete peers are real processes. The other members are light ones (`member`), which share ten
//! processes (`host`). Those stand in for other machines, so they run at a low priority.

mod canary;
pub(crate) mod host;
mod member;
mod nodes;
mod phases;
mod plain_loop;
mod usage;
mod workload;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, value_parser};
use coterie_common::net::Failure;
use coterie_common::net::listener::connections_max;
use coterie_common::net::options::parse_duration;
use coterie_local_cluster::Layout;

use self::phases::Summary;
use crate::leases::LeaseArgs;
use crate::measured;
use crate::nodes::{failure_with_logs, with_cluster};
use crate::{Results, ResultsArgs, in_directory};

const SEEDS: usize = 3;

/// The largest fleet. A cluster without large views holds only a few hundred more of these members.
const MEMBERS_MAX: i64 = 11_000;

/// The connections that a seed needs beside its members' sessions.
const OTHER_CONNECTIONS: usize = 16;

/// Command-line options of `benchmark fleet`.
#[derive(Args, Clone, Debug)]
pub(super) struct FleetArgs {
    /// Sizes of the fleets, up to 11000, which run one after another; each later one is compared with the first
    #[arg(long, value_name = "N,...", default_value = "500,5000", value_delimiter = ',')]
    #[arg(value_parser = value_parser!(u32).range(..=MEMBERS_MAX))]
    members: Vec<u32>,
    /// Number of members that are complete peers with DNS, an election and a shard group; one of them is killed
    #[arg(long, default_value_t = 21, value_parser = value_parser!(u32).range(3..=1_000))]
    peers: u32,
    /// Number of single deaths
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u32).range(1..=1_000))]
    deaths: u32,
    /// Length of the rest, of the changes of health, of the deployment, and of the cut
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    time: Duration,
    /// Let the light members request each withdrawal at once, as if every member served DNS
    #[arg(long)]
    all_read_services: bool,
    /// Measure a secure cluster, with TLS and signed votes
    #[arg(long, help_heading = "Security")]
    secure: bool,
    #[command(flatten)]
    lease: LeaseArgs,
    /// Run each fleet first with the seeds and complete peers of this `coterie` program, and compare the two
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

impl FleetArgs {
    fn check(&self) -> Result<(), Failure> {
        let least = self.peers + self.deaths + nodes::HOSTS + 1;
        // After the loss of a seed, each other seed has a session with every member.
        let most = connections_max().saturating_sub(OTHER_CONNECTIONS);
        if self.time.is_zero() {
            Err(Failure::usage("--for must be greater than zero"))
        } else if let Some(program) = self.baseline.as_ref().filter(|program| !program.is_file()) {
            Err(Failure::usage(format!("--baseline: {} is not a file", program.display())))
        } else if let Some(size) = self.members.iter().find(|size| **size < least) {
            Err(Failure::usage(format!(
                "--members: {size} is too few for these --peers and --deaths; use at least {least}"
            )))
        } else if let Some(size) = self.members.iter().find(|size| **size as usize > most) {
            Err(Failure::usage(format!(
                "--members: the open file limit allows {most} members, not {size}; raise it (ulimit -n)"
            )))
        } else {
            Ok(())
        }
    }
}

pub(super) fn run(args: &FleetArgs) -> Result<(), Failure> {
    args.check()?;
    let title = format!(
        "{SEEDS} seeds, {} complete peers, {} bytes of tags and two services per member{}{}; costs are the busiest seed's",
        args.peers,
        workload::TAG_BYTES,
        if args.secure { ", secure" } else { "" },
        args.lease.title()
    );
    let mut results = Results::new(title, args.results);
    let mut summaries = Vec::new();
    in_directory(args.dir.as_deref(), |directory| {
        for &size in &args.members {
            let baseline = match &args.baseline {
                Some(program) => Some(run_fleet(directory, size, Some(program), args, &mut results)?),
                None => None,
            };
            let summary = run_fleet(directory, size, None, args, &mut results)?;
            if let Some(baseline) = baseline {
                results.print_line(format_args!("\n{size} members compared with the baseline"));
                compare(&format!("{size} against baseline"), &summary, &baseline, &mut results);
            }
            summaries.push(summary);
        }
        Ok(())
    })?;
    for (size, summary) in args.members.iter().zip(&summaries).skip(1) {
        results.print_line(format_args!("\n{size} members compared with {}", args.members[0]));
        compare(&format!("{size} compared"), summary, &summaries[0], &mut results);
    }
    results.finish();
    Ok(())
}

/// Measures one fleet, whose seeds and complete peers run this program or the `baseline`.
fn run_fleet(
    directory: &Path,
    size: u32,
    baseline: Option<&Path>,
    args: &FleetArgs,
    results: &mut Results,
) -> Result<Summary, Failure> {
    let mut layout = Layout {
        secure: args.secure,
        seed_args: args.lease.node_args(),
        ..measured::layout(SEEDS, args.peers as usize)?
    };
    let name = if let Some(program) = baseline {
        results.print_line(format_args!("\n{size} members with the baseline"));
        layout.program = std::path::absolute(program)?;
        format!("{size}-baseline")
    } else {
        results.print_line(format_args!("\n{size} members"));
        size.to_string()
    };
    with_cluster(Some(&directory.join(&name)), layout, |cluster| {
        phases::measure(cluster, &name, size, args, results)
            .map_err(|problem| failure_with_logs(cluster, &problem.to_string()))
    })
}

/// Reports each figure of `summary` as a multiple of that of `base`.
fn compare(name: &str, summary: &Summary, base: &Summary, results: &mut Results) {
    for ((key, description, value), (.., base)) in summary.iter().zip(base) {
        let ratio = value / base;
        let line = format_args!("  {description}: {ratio:.2} times");
        results.add(&format!("{name} {key}"), line, &[("ratio", ratio)]);
    }
}
