//! `benchmark consul`: measures the time from a change until a blocking query of the Consul API returns with it.
//!
//! `cases` sends the same requests to Coterie's peers and to the client agents of a real Consul.

mod api;
mod cases;
mod idle_queries;
mod real_consul;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use coterie_common::Role;
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use coterie_local_cluster::{Cluster, Layout};

use super::nodes::{failure_with_logs, with_cluster};
use super::others::CompareArgs;
use super::{Results, ResultsArgs, Series, in_directory, logs};
use crate::leases::LeaseArgs;
use crate::measured;
use cases::{Agent, Agents, System};
use real_consul::Consul;

/// The number of seeds, and of Consul's servers.
const SERVERS: usize = 3;

/// Command-line options of `benchmark consul`.
#[derive(Args, Clone, Debug)]
pub(super) struct ConsulArgs {
    /// Cases to measure, comma-separated
    #[arg(long, value_name = "CASES", value_delimiter = ',', default_value = "kill,register,queries")]
    cases: Vec<Case>,
    /// Number of measurements in each case
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Number of blocking queries for other services in the queries case
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..))]
    queries: u16,
    #[command(flatten)]
    lease: LeaseArgs,
    #[command(flatten)]
    compare: CompareArgs,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// kill -9 of an agent and its service
    Kill,
    /// A registration at another agent
    Register,
    /// A registration while many queries for other services are open
    Queries,
}

pub(super) fn run(args: &ConsulArgs) -> Result<(), Failure> {
    let title = format!(
        "a change -> a blocking query returns, {SERVERS} seeds, {} rounds{}",
        args.rounds,
        args.lease.title()
    );
    let mut results = Results::new(title, args.results);
    let rounds = usize::from(args.rounds);
    let consul_kills = args.compare.rounds_against(&results, "consul");
    in_directory(args.dir.as_deref(), |directory| {
        for case in &args.cases {
            let name = value_name(case);
            let help = case.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string));
            results.print_line(format_args!("\n{}", help.unwrap_or_default()));
            let directory = directory.join(&name);
            let (ours, theirs) = match case {
                Case::Kill => (
                    with_coterie(&directory, args.lease, |system| kills(system, rounds))?,
                    consul_kills.map(|rounds| with_consul(|system| kills(system, rounds))),
                ),
                Case::Register => (
                    with_coterie(&directory, args.lease, |system| registrations(system, rounds))?,
                    consul_kills.map(|_| with_consul(|system| registrations(system, rounds))),
                ),
                Case::Queries => {
                    with_idle_queries(
                        &mut results,
                        &directory,
                        args.lease,
                        usize::from(args.queries),
                        rounds,
                    )?;
                    continue;
                }
            };
            results.add_series(&name, &ours);
            if let Some(theirs) = theirs.transpose()? {
                results.add(
                    &format!("{name} consul"),
                    format_args!("{:<14} {theirs}", "consul"),
                    &theirs.values(),
                );
                let ratio = ratio_of_medians(&theirs, &ours);
                let line = format_args!("Consul takes {ratio:.2} times as long");
                results.add(&format!("{name} compared"), line, &[("times_as_long", ratio)]);
            }
        }
        Ok(())
    })?;
    results.finish();
    Ok(())
}

fn kills(system: &mut impl System, rounds: usize) -> Result<Series, Failure> {
    let agents = Agents::start(system)?;
    (0..rounds).map(|_| agents.time_host_failure(system)).collect::<Result<_, _>>().map(Series::new)
}

fn registrations(system: &mut impl System, rounds: usize) -> Result<Series, Failure> {
    let agents = Agents::start(system)?;
    (0..rounds).map(|_| agents.time_registration()).collect::<Result<_, _>>().map(Series::new)
}

fn with_idle_queries(
    results: &mut Results,
    directory: &Path,
    lease: LeaseArgs,
    count: usize,
    rounds: usize,
) -> Result<(), Failure> {
    let idle_queries::Outcome { without, with, changes, wakeups, answered } =
        with_coterie(directory, lease, |system| {
            idle_queries::measure(&Agents::start(system)?, count, rounds)
        })?;
    let (without, with) = (Series::new(without), Series::new(with));
    results.add_series("no queries", &without);
    results.add_series("queries", &with);
    let ratio = ratio_of_medians(&with, &without);
    let line = format_args!("with {count} other queries, a change takes {ratio:.2} times as long");
    results.add("queries compared", line, &[("times_as_long", ratio)]);
    let line = format_args!("{changes} changes woke them {wakeups} times, and {answered} of them returned");
    let values = [
        ("queries", count as u64),
        ("changes", changes as u64),
        ("wakeups", wakeups),
        ("answered", answered as u64),
    ];
    results.add("queries woken", line, &values);
    Ok(())
}

fn ratio_of_medians(series: &Series, base: &Series) -> f64 {
    series.quantile(0.5).div_duration_f64(base.quantile(0.5))
}

/// Starts the seeds of a new cluster, and calls `measure`.
fn with_coterie<T>(
    directory: &Path,
    lease: LeaseArgs,
    measure: impl FnOnce(&mut Coterie<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let peer_args = ["--messages", "0", "--consul", "0", "--http", "0"].map(str::to_owned).to_vec();
    let peer_args = [peer_args, lease.node_args()].concat();
    let layout = Layout { peer_args, seed_args: lease.node_args(), ..measured::layout(SERVERS, 0)? };
    with_cluster(Some(directory), layout, |cluster| {
        cluster.start_all()?;
        measure(&mut Coterie { cluster, lease })
            .map_err(|problem| failure_with_logs(cluster, &problem.to_string()))
    })
}

/// Starts the servers of a new Consul cluster in a directory of its own, and calls `measure`.
fn with_consul<T>(measure: impl FnOnce(&mut Consul) -> Result<T, Failure>) -> Result<T, Failure> {
    let directory = std::env::temp_dir().join(format!("coterie-bench-consul-{}", std::process::id()));
    std::fs::create_dir(&directory)?;
    let result = Consul::start(&directory, SERVERS).and_then(|mut consul| measure(&mut consul));
    let result = result.map_err(|problem| {
        Failure::running(format!("consul: {problem}; its logs are in {}", directory.display()))
    })?;
    let _ = std::fs::remove_dir_all(&directory);
    Ok(result)
}

/// A cluster of this project.
struct Coterie<'a> {
    cluster: &'a mut Cluster,
    lease: LeaseArgs,
}

impl System for Coterie<'_> {
    fn finish_kill(&mut self) -> Result<(), Failure> {
        let killed = self.cluster.nodes.last().map(|node| node.record.address);
        killed.map_or(Ok(()), |address| self.lease.wait_for_removal(self.cluster, address))
    }

    fn start_agent(&mut self) -> Result<Agent, Failure> {
        let index = self.cluster.add(Role::Peer)?;
        self.cluster.start(index)?;
        let node = &mut self.cluster.nodes[index];
        let (mut api, mut metrics, mut has_joined) = (None, None, false);
        let api = logs::poll_until("a peer to join", || {
            for event in node.tail.events() {
                if event.event == "LISTENING" {
                    (api, metrics) = (event.get("consul").parse().ok(), event.get("http").parse().ok());
                }
                has_joined |= event.event == "JOINED";
            }
            api.filter(|_| has_joined)
        })
        .map_err(Failure::running)?;
        let process = node.process.take().ok_or_else(|| Failure::running("the peer is not running"))?;
        Ok(Agent { api, metrics, process })
    }
}
