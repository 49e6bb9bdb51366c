//! `benchmark shard-group`: measures the time until the last shard that a death or a planned move affects has an owner
//! whose code runs, and the cost of a death in the registry.
//!
//! Each case measures its comparison in the same run. `fleet` runs the processes of `worker`, and `ownerships` checks their
//! reports.

mod fleet;
mod ownerships;
mod registry;
pub(super) mod worker;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use coterie_common::base::limits::GROUP_SHARDS_MAX;
use coterie_common::net::Failure;

use super::election::{self, PAUSE, SERVERS, median_ratio, with_logs};
use super::nodes::with_cluster;
use super::others::{CompareArgs, zookeeper};
use super::{Results, ResultsArgs, Series, in_directory};
use fleet::Fleet;
use registry::BalancedGroup;

/// The factor between the two sizes of the registry case.
const SCALE: u16 = 10;

/// Command-line options of `benchmark shard-group`.
#[derive(Args, Clone, Debug)]
pub(super) struct ShardGroupArgs {
    /// Cases to measure, comma-separated
    #[arg(long, value_name = "CASES", value_delimiter = ',', default_value = "kill,move,registry")]
    cases: Vec<Case>,
    /// Number of worker processes, at least 3
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u16).range(3..))]
    workers: u16,
    /// Number of shards, at least one per worker
    #[arg(long, default_value_t = 1_024, value_parser = value_parser!(u32).range(..=i64::from(GROUP_SHARDS_MAX)))]
    shards: u32,
    /// Number of candidates in the registry case, at least 20
    #[arg(long, value_name = "CANDIDATES", default_value_t = 1_000, value_parser = value_parser!(u16).range(20..))]
    registry_candidates: u16,
    /// Number of shards in the registry case, at least one per candidate
    #[arg(long, value_name = "SHARDS", default_value_t = GROUP_SHARDS_MAX)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(GROUP_SHARDS_MAX)))]
    registry_shards: u32,
    /// Number of measurements in each case
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    others: CompareArgs,
    #[command(flatten)]
    results: ResultsArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// kill -9 of a worker, whose exit a peer proves
    Kill,
    /// A worker withdraws and joins again, timed from the first release
    Move,
    /// The registry applies one death, without nodes
    Registry,
}

pub(super) fn run(args: &ShardGroupArgs) -> Result<(), Failure> {
    let ShardGroupArgs { workers, shards, rounds, registry_candidates, registry_shards, .. } = *args;
    if shards < u32::from(workers) {
        return Err(Failure::usage(format!("--shards {shards} must be at least --workers {workers}")));
    }
    if registry_shards < u32::from(registry_candidates) {
        return Err(Failure::usage(format!(
            "--registry-shards {registry_shards} must be at least --registry-candidates {registry_candidates}"
        )));
    }
    let title = format!(
        "death or release -> last moved shard's code runs, {SERVERS} seeds, {workers} workers, {shards} shards, \
         {rounds} rounds"
    );
    let mut results = Results::new(title, args.results);
    // One directory holds all systems, so that they write to the same disk.
    in_directory(args.dir.as_deref(), |directory| {
        let mut bench = Bench { args, directory, results: &mut results };
        args.cases.iter().try_for_each(|case| bench.measure(*case))
    })?;
    results.finish();
    Ok(())
}

/// A running `shard-group` benchmark.
struct Bench<'a> {
    args: &'a ShardGroupArgs,
    directory: &'a Path,
    results: &'a mut Results,
}

impl Bench<'_> {
    fn measure(&mut self, case: Case) -> Result<(), Failure> {
        let help = case.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string));
        self.results.print_line(format_args!("\n{}", help.unwrap_or_default()));
        match case {
            Case::Kill => self.measure_kills(),
            Case::Move => self.measure_moves(),
            Case::Registry => self.measure_registry(),
        }
    }

    fn measure_kills(&mut self) -> Result<(), Failure> {
        let rounds = self.args.rounds.into();
        let ours = self.with_fleet("kill", |fleet| fleet.measure_kills(rounds, PAUSE, Duration::ZERO))?;
        self.compare_with_election(election::Case::Kill, "takeover", &[("kill", &ours)])?;
        let Some(rounds) = zookeeper::rounds(self.args.others, self.results) else { return Ok(()) };
        let directory = self.directory.join("zookeeper");
        let theirs = zookeeper::with_server(&directory, |server| {
            let command = |worker| zookeeper::worker(server, worker, self.args.shards);
            // ZooKeeper expires sessions once per tick, so the kills must hit all phases of one.
            Fleet::start(&directory, self.args.workers.into(), self.args.shards, &command)?.measure_kills(
                rounds,
                PAUSE,
                zookeeper::TICK,
            )
        });
        let theirs = theirs.map_err(|problem| with_logs(&problem, &directory))?;
        self.results.add_series("kill kazoo", &theirs);
        let (ratio, timeout) = (median_ratio(&theirs, &ours), zookeeper::SESSION_TIMEOUT);
        let line =
            format_args!("kazoo takes {ratio:.1} times as long, with a session timeout of {timeout:?}");
        let values = [("times_as_long", ratio), ("session_timeout_ms", timeout.as_secs_f64() * 1e3)];
        self.results.add("kill compared", line, &values);
        Ok(())
    }

    fn measure_moves(&mut self) -> Result<(), Failure> {
        let rounds = self.args.rounds.into();
        let (withdraw, join) = self.with_fleet("move", |fleet| fleet.measure_moves(rounds, PAUSE))?;
        let ours = [("withdraw", &withdraw), ("join", &join)];
        self.compare_with_election(election::Case::Resign, "resignation", &ours)
    }

    /// Adds the series of `ours`, measures an election's `case` under the name `base`, and adds the ratios.
    fn compare_with_election(
        &mut self,
        case: election::Case,
        base: &str,
        ours: &[(&str, &Series)],
    ) -> Result<(), Failure> {
        ours.iter().for_each(|(name, times)| self.results.add_series(name, times));
        let (candidates, rounds) = (self.args.workers.into(), self.args.rounds.into());
        let election = election::takeovers(case, &self.directory.join(base), candidates, rounds)?;
        self.results.add_series(base, &election);
        for (name, times) in ours {
            let ratio = median_ratio(times, &election);
            let line = format_args!("{name} takes {ratio:.2} times as long as the {base} of an election");
            self.results.add(&format!("{name} in {base}s"), line, &[("median", ratio)]);
        }
        Ok(())
    }

    /// Starts a cluster and its workers in the subdirectory `name`, and calls `measure`.
    fn with_fleet<T>(
        &self,
        name: &str,
        measure: impl FnOnce(Fleet) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (directory, program) = (self.directory.join(name), std::env::current_exe()?);
        with_cluster(Some(&directory), election::layout_with_witness()?, |cluster| {
            let cluster_args = election::start_for_candidates(cluster)?;
            let command = |worker: usize| {
                let mut command = Command::new(&program);
                command.args(["worker", &worker.to_string(), &self.args.shards.to_string()]);
                command.args(&cluster_args);
                command
            };
            Fleet::start(&directory, self.args.workers.into(), self.args.shards, &command)
                .and_then(measure)
                .map_err(|problem| with_logs(&problem, &directory))
        })
    }

    fn measure_registry(&mut self) -> Result<(), Failure> {
        let (shards, candidates) = (self.args.registry_shards, self.args.registry_candidates);
        let sizes = [(shards, candidates), (shards / u32::from(SCALE), candidates / SCALE)];
        let [large, small] = sizes.map(|(shards, candidates)| BalancedGroup::new(shards, candidates));
        let (large, small) = (large?, small?);
        // The sizes alternate, so that a change in the machine's speed affects both.
        let pair = |round| Ok((large.time_death(round)?, small.time_death(round)?));
        let pairs = (0..self.args.rounds.into()).map(pair).collect::<Result<(Vec<_>, Vec<_>), Failure>>()?;
        let times = [pairs.0, pairs.1].map(Series::new);
        for ((name, (shards, candidates)), times) in ["large", "small"].into_iter().zip(sizes).zip(&times) {
            self.results.print_line(format_args!("{name}: {shards} shards, {candidates} candidates"));
            self.results.add_series(&format!("death {name}"), times);
        }
        let ratio = median_ratio(&times[0], &times[1]);
        let line = format_args!("{SCALE} times the shards and candidates cost {ratio:.1} times as much");
        self.results.add("large in smalls", line, &[("median", ratio)]);
        Ok(())
    }
}
