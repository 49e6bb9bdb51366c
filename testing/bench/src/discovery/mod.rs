//! `benchmark discovery`: measures the time from the kill of a backend until clients no longer find it.
//!
//! Each backend is the child of a peer. One more peer serves DNS, which `lookup` polls. This process joins through the
//! library, and `load` sends requests through its balancer.

mod load;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use coterie_common::net::ports::free;
use coterie_common::{Address, Role};
use coterie_local_cluster::process::STOP_TIME_MAX;
use coterie_local_cluster::{Cluster, Layout};
use rand::seq::IndexedRandom;

use super::nodes::{failure_with_logs, seed_addresses, with_cluster};
use super::{Results, ResultsArgs, Series, detect, in_directory, logs};
use crate::leases::LeaseArgs;
use crate::lookup::Lookup;
use crate::measured;
use load::{Load, REQUEST_INTERVAL, Seen};

const SEEDS: usize = 3;

/// The number of backends. With the DNS server and the balancer, there are as many members as in `bench detect`. All
/// backends fit into one UDP answer.
const BACKENDS: usize = 7;

const SERVICE: &str = "web";

/// The pause before each kill. It lets the overlay repair itself.
const PAUSE: Duration = Duration::from_millis(300);

/// Command-line options of `benchmark discovery`.
#[derive(Args, Clone, Debug)]
pub(super) struct DiscoveryArgs {
    /// Cases to measure, comma-separated
    #[arg(long, value_name = "CASES", value_delimiter = ',', default_value = "service,peer")]
    cases: Vec<Case>,
    /// Number of kills in each case
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    lease: LeaseArgs,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

/// The process of a backend that is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// kill -9 of the service, which its peer reports
    Service,
    /// kill -9 of the peer, which takes its service with it
    Peer,
}

pub(super) fn run(args: &DiscoveryArgs) -> Result<(), Failure> {
    if cfg!(not(unix)) {
        return Err(Failure::usage("this benchmark needs Unix process groups, which this system lacks"));
    }
    let rate = Duration::from_secs(1).div_duration_f64(REQUEST_INTERVAL);
    let title = format!(
        "kill -9 of a backend -> clients avoid it, {SEEDS} seeds, {BACKENDS} backends, {rate:.0} requests/s, {} rounds{}",
        args.rounds,
        args.lease.title()
    );
    let mut results = Results::new(title, args.results);
    let count = usize::from(args.rounds);
    in_directory(args.dir.as_deref(), |directory| {
        let detect = detect::kills(&directory.join("detect"), SEEDS, BACKENDS + 2, count, PAUSE)?;
        results.add_series("detect", &detect);
        args.cases.iter().try_for_each(|case| {
            let rounds = measure(*case, count, args.lease, &directory.join(value_name(case)))?;
            report(&mut results, *case, &rounds, &detect);
            Ok(())
        })
    })?;
    results.finish();
    Ok(())
}

fn report(results: &mut Results, case: Case, rounds: &[Round], detect: &Series) {
    let name = value_name(&case);
    let help = case.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string));
    results.print_line(format_args!("\n{}", help.unwrap_or_default()));
    let mut in_detects = |client: &str, pick: fn(&Round) -> Duration| {
        let times = Series::new(rounds.iter().map(pick).collect());
        results.add(&format!("{name} {client}"), format_args!("{client:<14} {times}"), &times.values());
        times.quantile(0.5).div_duration_f64(detect.quantile(0.5))
    };
    let dns = in_detects("dns", |round| round.dns);
    let balancer = in_detects("balancer", |round| round.balancer);
    let line =
        format_args!("DNS takes {dns:.2} and the balancer {balancer:.2} times as long as `benchmark detect`");
    results.add(&format!("{name} in detects"), line, &[("dns", dns), ("balancer", balancer)]);
    let failures = rounds.iter().map(|round| round.failures);
    let (total, max) = (failures.clone().sum::<u64>() as f64, failures.max().unwrap_or_default() as f64);
    let mean = total / rounds.len() as f64;
    let line = format_args!("failed requests: {total} in all, {mean:.2} per kill, at most {max}");
    results.add(&format!("{name} failed requests"), line, &[("total", total), ("mean", mean), ("max", max)]);
}

/// Starts a cluster, and kills and restarts one backend in each of `count` rounds.
fn measure(case: Case, count: usize, lease: LeaseArgs, directory: &Path) -> Result<Vec<Round>, Failure> {
    let peer_args = ["--messages", "0", "--dns", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let peer_args = [peer_args, lease.node_args()].concat();
    let layout = Layout { peer_args, seed_args: lease.node_args(), ..measured::layout(SEEDS, 1)? };
    with_cluster(Some(directory), layout, |cluster| {
        let lookup = Lookup::connect(start_dns(cluster)?, SERVICE)?;
        // Dropping the runtime ends the load and the member, before the cluster stops.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let address = free(Ipv4Addr::LOCALHOST.into(), 1)?.remove(0);
        let seeds = seed_addresses(cluster).into_iter().map(|seed| seed.to_string());
        let member = runtime.block_on(coterie::join(address.to_string()).seeds(seeds).into_future())?;
        let load = runtime.block_on(async { Load::start(&member) })?;
        let mut bench = Bench { cluster, lease, lookup, load, backends: Vec::new() };
        let rounds = bench.add_backends().and_then(|()| (0..count).map(|_| bench.round(case)).collect());
        rounds.map_err(|problem| failure_with_logs(cluster, &problem.to_string()))
    })
}

/// Starts the seeds and the peer that serves DNS, and returns the address of that server.
fn start_dns(cluster: &mut Cluster) -> Result<SocketAddr, Failure> {
    cluster.start_all()?;
    let found = logs::poll_until("the DNS server to start", || {
        let mut events = cluster.events().into_iter().filter(|(_, event)| event.event == "LISTENING");
        events.find_map(|(_, event)| event.get("dns").parse().ok())
    });
    found.map_err(|problem| failure_with_logs(cluster, &problem))
}

/// A peer and the service that it runs.
#[derive(Clone, Copy)]
struct Backend {
    node: usize,
    port: u16,
}

/// The result of one kill.
struct Round {
    dns: Duration,
    balancer: Duration,
    failures: u64,
}

/// A running case.
struct Bench<'a> {
    cluster: &'a mut Cluster,
    lease: LeaseArgs,
    lookup: Lookup,
    load: Load,
    backends: Vec<Backend>,
}

impl Bench<'_> {
    /// Starts the backends one after another, so that no two choose the same free port.
    fn add_backends(&mut self) -> Result<(), Failure> {
        for _ in 0..BACKENDS {
            let node = self.cluster.add(Role::Peer)?;
            let own = self.cluster.nodes[node].record.address;
            let mut ports = free(own.ip(), 2)?.into_iter().map(Address::port);
            let backend = Backend { node, port: ports.find(|port| *port != own.port()).unwrap_or_default() };
            self.backends.push(backend);
            self.start(backend)?;
        }
        Ok(())
    }

    /// Starts a backend, and waits until it has answered a request and DNS lists all backends.
    fn start(&mut self, Backend { node, port }: Backend) -> Result<(), Failure> {
        let program = std::env::current_exe()?.display().to_string();
        let (service, address) = (format!("{SERVICE}:{port}"), format!("127.0.0.1:{port}"));
        let args = ["--service", &service, "--drain-time", "0s", "--", &program, "backend", &address];
        self.cluster.layout.peer_args = [self.lease.node_args(), args.map(str::to_owned).to_vec()].concat();
        self.cluster.start(node)?;
        self.wait("a backend's first answer", port, |seen| seen.process)?;
        let is_complete = |ports: Option<Vec<u16>>| ports.is_some_and(|it| it.len() == self.backends.len());
        let listed = logs::poll_until("DNS to list all backends", || {
            self.lookup.ports().map(|ports| is_complete(ports).then_some(())).transpose()
        });
        listed.map_err(Failure::running)?
    }

    fn round(&mut self, case: Case) -> Result<Round, Failure> {
        logs::settle(PAUSE, Vec::new);
        let victim = *self.backends.choose(&mut rand::rng()).ok_or_else(|| Failure::running("no backend"))?;
        let service = self.wait("a backend's answer", victim.port, |seen| seen.process)?;
        if self.load.seen().values().any(|seen| seen.dropped.is_some() || seen.failures > 0) {
            return Err(Failure::running("a live backend was dropped or failed a request"));
        }
        let peer = self.cluster.nodes[victim.node].process.take();
        let mut peer = peer.ok_or_else(|| Failure::running("the backend's peer is not running"))?;
        let killed = wall();
        match case {
            Case::Service => kill(service),
            Case::Peer => peer.kill(),
        }
        let dns = self.lookup.time_until_gone(victim.port, BACKENDS - 1, killed)?;
        let dropped = self.wait("the balancer to drop the backend", victim.port, |seen| seen.dropped)?;
        peer.wait_or_kill(STOP_TIME_MAX);
        if case == Case::Peer {
            let address = self.cluster.nodes[victim.node].record.address;
            self.lease.wait_for_removal(self.cluster, address)?;
        }
        self.load.seen().entry(victim.port).and_modify(|seen| (seen.process, seen.dropped) = (None, None));
        self.start(victim)?;
        // By now, the requests that were under way at the kill have ended.
        let failures =
            self.load.seen().get_mut(&victim.port).map_or(0, |seen| std::mem::take(&mut seen.failures));
        Ok(Round { dns, balancer: dropped.since(killed), failures })
    }

    /// Waits until `found` returns a value for the backend at `port`.
    fn wait<T>(&self, description: &str, port: u16, found: fn(&Seen) -> Option<T>) -> Result<T, Failure> {
        logs::poll_until(description, || self.load.seen().get(&port).and_then(found))
            .map_err(Failure::running)
    }
}

/// Sends SIGKILL to a process that is not a child of this one.
fn kill(process: i32) {
    #[cfg(unix)]
    if let Some(process) = rustix::process::Pid::from_raw(process.max(0)) {
        let _ = rustix::process::kill_process(process, rustix::process::Signal::KILL);
    }
    #[cfg(not(unix))]
    let _ = process;
}
