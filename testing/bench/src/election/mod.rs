//! `benchmark election`: measures the time from a leader's fault until its successor's code runs.
//!
//! Both systems run the application of `candidate`, and `contest` applies the same faults to both.

pub(super) mod candidate;
mod contest;
mod terms;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use coterie_local_cluster::{Cluster, Layout};

use super::fault::Fault;
use super::nodes::{seed_addresses, with_cluster};
use super::others::{CompareArgs, etcd};
use super::{Results, ResultsArgs, Series, detect, in_directory, logs};
use crate::measured;
use contest::{Contest, Ending};

/// The number of seeds, and of etcd servers.
pub(super) const SERVERS: usize = 3;

/// The pause before each fault. It lets the last candidate's campaign commit and the overlay repair itself.
pub(super) const PAUSE: Duration = Duration::from_millis(300);

/// The socket of the witness, in the directory in which all processes of a cluster run.
const WITNESS_SOCKET: &str = "witness.sock";

/// Command-line options of `benchmark election`.
#[derive(Args, Clone, Debug)]
pub(super) struct ElectionArgs {
    /// Cases to measure, comma-separated
    #[arg(long, value_name = "CASES", value_delimiter = ',', default_value = "kill,resign,lease,stop")]
    cases: Vec<Case>,
    /// Number of candidate processes, at least 3
    #[arg(long, default_value_t = 9)]
    candidates: usize,
    /// Number of takeovers in each case
    #[arg(long, default_value_t = 20)]
    rounds: usize,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    others: CompareArgs,
    #[command(flatten)]
    results: ResultsArgs,
}

/// A way to end a leadership, with the options of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Case {
    /// kill -9 of the leader, whose exit a peer proves
    Kill,
    /// The leader resigns and stays a member
    Resign,
    /// kill -9 of the leader, without a witness and with --lease 200ms
    Lease,
    /// SIGSTOP of the leader, with --lease 200ms
    Stop,
}

impl Case {
    fn ending(self) -> Ending {
        match self {
            Case::Kill | Case::Lease => Ending::Fault(Fault::Kill),
            Case::Resign => Ending::Resign,
            Case::Stop => Ending::Fault(Fault::Pause),
        }
    }

    /// Returns the range of the random extra pause before a fault. It spans at least one interval between two renewals
    /// of the lease, so that the rounds hit all phases of it.
    fn jitter(self) -> Range<Duration> {
        match self {
            Case::Kill | Case::Resign => Duration::ZERO..Duration::from_millis(1),
            Case::Lease | Case::Stop => Duration::ZERO..Duration::from_millis(200),
        }
    }
}

pub(super) fn run(args: &ElectionArgs) -> Result<(), Failure> {
    if args.candidates < 3 || args.rounds < 1 {
        let problem = format!("--candidates {} --rounds {}", args.candidates, args.rounds);
        return Err(Failure::usage(format!("{problem}: needs at least three candidates and one round")));
    }
    let title = format!(
        "fault of the leader -> successor's code runs, {SERVERS} seeds, {} candidates, {} rounds",
        args.candidates, args.rounds
    );
    let mut results = Results::new(title, args.results);
    let etcd_rounds = args.others.rounds_against(&results, "etcd");
    // One directory holds both systems, so that they write to the same disk.
    in_directory(args.dir.as_deref(), |directory| {
        let mut bench = Bench { args, directory, results: &mut results, etcd_rounds, etcd: BTreeMap::new() };
        args.cases.iter().try_for_each(|case| bench.measure(*case))
    })?;
    results.finish();
    Ok(())
}

/// A running `election` benchmark.
struct Bench<'a> {
    args: &'a ElectionArgs,
    directory: &'a Path,
    results: &'a mut Results,
    /// The number of rounds in which etcd waits for a lease, or `None` if etcd is not measured.
    etcd_rounds: Option<usize>,
    /// etcd's results by the name of the ending. Both cases with `kill -9` are the same for etcd.
    etcd: BTreeMap<&'static str, EtcdResult>,
}

#[derive(Clone)]
struct EtcdResult {
    times: Series,
    lease: Duration,
    /// The round-trip times of a request that needs no consensus.
    gateway: Series,
}

impl Bench<'_> {
    fn measure(&mut self, case: Case) -> Result<(), Failure> {
        let name = value_name(&case);
        let help = case.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string));
        self.results.print_line(format_args!("\n{}", help.unwrap_or_default()));
        let ours = takeovers(case, &self.directory.join(&name), self.args.candidates, self.args.rounds)?;
        self.results.add_series(&name, &ours);
        if case == Case::Kill {
            let directory = self.directory.join("detect");
            let detect = detect::kills(&directory, SERVERS, self.args.candidates, self.args.rounds, PAUSE)?;
            self.results.add_series("detect", &detect);
            let ratio = median_ratio(&ours, &detect);
            let line = format_args!("the takeover takes {ratio:.2} times as long as `benchmark detect`");
            self.results.add("kill in detects", line, &[("median", ratio)]);
        }
        let Some(rounds) = self.etcd_rounds else { return Ok(()) };
        let EtcdResult { times, lease, gateway } = self.measure_etcd(case.ending(), rounds)?;
        self.results.add_series(&format!("{name} etcd"), &times);
        if case == Case::Resign {
            self.results.add_series("etcd gateway", &gateway);
        }
        let ratio = median_ratio(&times, &ours);
        let line = format_args!("etcd takes {ratio:.1} times as long, with its shortest lease of {lease:?}");
        let values = [("times_as_long", ratio), ("etcd_lease_ms", lease.as_secs_f64() * 1e3)];
        self.results.add(&format!("{name} compared"), line, &values);
        Ok(())
    }

    fn measure_etcd(&mut self, ending: Ending, rounds: usize) -> Result<EtcdResult, Failure> {
        let name = match ending {
            Ending::Fault(Fault::Kill) => "etcd-kill",
            Ending::Fault(Fault::Pause) => "etcd-stop",
            Ending::Resign => "etcd-resign",
        };
        if let Some(result) = self.etcd.get(name) {
            return Ok(result.clone());
        }
        let directory = self.directory.join(name);
        let result = etcd::with_leader(&directory, SERVERS, |server| {
            let mut client = etcd::Client::connect(server)?;
            let lease = client.grant_shortest_lease()?.time;
            let gateway = Series::new(client.round_trip_times()?);
            // A resignation waits for no lease, so etcd can run as many rounds as Coterie.
            let (rounds, jitter) = match ending {
                Ending::Resign => (self.args.rounds, Case::Resign.jitter()),
                Ending::Fault(_) => (rounds, Duration::ZERO..lease / etcd::RENEWALS_PER_LEASE),
            };
            let contest = Contest::new(&directory, vec![format!("--etcd={server}")], self.args.candidates)?;
            Ok(EtcdResult { times: contest.measure(ending, rounds, PAUSE, jitter)?, lease, gateway })
        });
        let result = result.map_err(|problem| with_logs(&problem, &directory))?;
        self.etcd.insert(name, result.clone());
        Ok(result)
    }
}

/// Times `rounds` takeovers in a new cluster in `directory`.
pub(super) fn takeovers(
    case: Case,
    directory: &Path,
    candidates: usize,
    rounds: usize,
) -> Result<Series, Failure> {
    let layout = match case {
        Case::Kill | Case::Resign => layout_with_witness()?,
        Case::Lease | Case::Stop => {
            Layout { seed_args: vec!["--lease=200ms".to_owned()], ..measured::layout(SERVERS, 0)? }
        }
    };
    with_cluster(Some(directory), layout, |cluster| {
        let candidate_args = start_for_candidates(cluster)?;
        Contest::new(directory, candidate_args, candidates)
            .and_then(|contest| contest.measure(case.ending(), rounds, PAUSE, case.jitter()))
            .map_err(|problem| with_logs(&problem, directory))
    })
}

/// Returns a layout with one peer, which proves the exits of the candidates. Without it, a kill would cost a lease.
pub(super) fn layout_with_witness() -> Result<Layout, Failure> {
    let peer_args = vec!["--messages=0".to_owned(), format!("--socket={WITNESS_SOCKET}")];
    Ok(Layout { peer_args, ..measured::layout(SERVERS, usize::from(cfg!(unix)))? })
}

/// Starts the seeds and the witness, if the cluster has one. Returns the arguments that name them to a candidate.
pub(super) fn start_for_candidates(cluster: &mut Cluster) -> Result<Vec<String>, Failure> {
    cluster.start_all()?;
    let mut args: Vec<String> = seed_addresses(cluster).iter().map(|seed| format!("--seed={seed}")).collect();
    if cluster.nodes.len() > SERVERS {
        let has_joined = || cluster.events().iter().any(|(_, event)| event.event == "JOINED").then_some(());
        logs::poll_until("the witness to join", has_joined).map_err(Failure::running)?;
        args.push(format!("--witness={WITNESS_SOCKET}"));
    }
    Ok(args)
}

pub(super) fn median_ratio(times: &Series, base: &Series) -> f64 {
    times.quantile(0.5).div_duration_f64(base.quantile(0.5))
}

pub(super) fn with_logs(problem: &Failure, directory: &Path) -> Failure {
    Failure::running(format!("{problem}; the logs are in {}", directory.display()))
}
