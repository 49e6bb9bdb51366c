//! `benchmark detect`: measures the time until every node has confirmed a death.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;
use coterie_common::net::platform::lower_thread_priority;
use rand::seq::IndexedRandom;

use super::fault::Fault;
use super::floor::Floor;
use super::nodes::{failure_with_logs, restart, with_cluster};
use super::others::{CompareArgs, serf};
use super::{Results, ResultsArgs, Series, logs};
use crate::measured;
use coterie_local_cluster::{Cluster, Layout, LogEvent, TimesArgs};

/// The range of the random extra pause between rounds with `--stop`, in milliseconds.
///
/// Periodic pings detect a paused peer. The jitter keeps the rounds from hitting the same phase of the ping interval.
const SETTLE_MS: std::ops::Range<u64> = 700..1_700;

/// Command-line options of `benchmark detect`.
#[derive(Args, Clone, Debug)]
pub(super) struct DetectArgs {
    /// Number of seeds
    #[arg(long, default_value_t = 3)]
    seeds: usize,
    /// Number of peers, at least 2
    #[arg(long, default_value_t = 9)]
    peers: usize,
    /// Number of rounds; each kills and restarts one peer
    #[arg(long, default_value_t = 50)]
    rounds: usize,
    /// Time between a peer's restart and the next kill
    #[arg(long, value_name = "TIME", default_value = "300ms", value_parser = parse_duration)]
    pause: Duration,
    /// Number of HTTP clients that stream the seeds' events during the run
    #[arg(long, default_value_t = 0)]
    readers: usize,
    /// Pause peers with SIGSTOP instead of killing them, so that only timeouts can detect the failure
    #[arg(long)]
    stop: bool,
    #[command(flatten)]
    times: TimesArgs,
    /// Measure a secure cluster, with TLS and signed votes
    #[arg(long, help_heading = "Security")]
    secure: bool,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    others: CompareArgs,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &DetectArgs) -> Result<(), Failure> {
    if args.peers < 2 || args.rounds < 1 {
        let problem = format!("--peers {} --rounds {}", args.peers, args.rounds);
        return Err(Failure::usage(format!("{problem}: needs at least two peers and one round")));
    }
    let fault = if args.stop { Fault::Pause } else { Fault::Kill };
    let mut seed_args = args.times.for_seeds();
    let peer_args = crate::nodes::quiet_peer_args(args.times);
    if args.readers > 0 {
        seed_args.extend(["--http".to_owned(), "0".to_owned()]);
    }
    let layout = measured::layout(args.seeds, args.peers)?;
    let layout = Layout { seed_args, peer_args, secure: args.secure, ..layout };
    let rounds = with_cluster(args.dir.as_deref(), layout, |cluster| {
        if args.secure && args.readers > 0 {
            let file = cluster.directory.http_token_path()?.display().to_string();
            cluster.layout.seed_args.extend(["--http-token".to_owned(), file]);
        }
        let floor = Floor::prepare(cluster.directory.path()).map_err(Failure::running)?;
        Bench { cluster, floor, fault, pause: args.pause }.measure(args.rounds, args.readers)
    })?;
    let title = format!(
        "{} -> DEAD_CONFIRMED, {} seeds, {} peers, {} rounds{}",
        fault.name(),
        args.seeds,
        args.peers,
        rounds.len(),
        args.times
    );
    let mut results = Results::new(title, args.results);
    let series = |pick: fn(&Round) -> Duration| Series::new(rounds.iter().map(pick).collect());
    results.add_series("last survivor", &series(|round| round.last_peer));
    results.add_series("last seed", &series(|round| round.last_seed));
    let both = series(|round| round.last_peer.max(round.last_seed));
    results.add_series("both", &both);
    let floor = series(|round| round.floor);
    results.add_series("floor", &floor);
    // Express both quantiles as multiples of the floor's median.
    let [median, p99] =
        [0.5, 0.99].map(|share| both.quantile(share).as_secs_f64() / floor.quantile(0.5).as_secs_f64());
    let line = format_args!("both / floor   median {median:5.1}   p99 {p99:5.1}");
    results.add("in floors", line, &[("median", median), ("p99", p99)]);
    results.print_line("both: the time until every surviving peer and every seed has confirmed the death");
    results.print_line(
        "floor: a kill -9, six loopback round trips and two disk syncs on this machine, without Coterie",
    );
    let measure_serf = |directory: &Path, rounds| serf::detect(directory, args.peers, fault, rounds);
    args.others.compare(&mut results, "serf", &both, measure_serf)?;
    results.finish();
    Ok(())
}

/// Runs the benchmark with `kill -9` and default timeouts, and returns the times until all nodes had confirmed.
pub(super) fn kills(
    directory: &Path,
    seeds: usize,
    peers: usize,
    rounds: usize,
    pause: Duration,
) -> Result<Series, Failure> {
    let peer_args = vec!["--messages".to_owned(), "0".to_owned()];
    let layout = Layout { peer_args, ..measured::layout(seeds, peers)? };
    let rounds = with_cluster(Some(directory), layout, |cluster| {
        let floor = Floor::prepare(cluster.directory.path()).map_err(Failure::running)?;
        Bench { cluster, floor, fault: Fault::Kill, pause }.measure(rounds, 0)
    })?;
    Ok(Series::new(rounds.iter().map(|round| round.last_peer.max(round.last_seed)).collect()))
}

/// Opens a node's HTTP event stream and discards it in a background thread.
fn read_events(address: &str, token: Option<&str>) -> io::Result<()> {
    let mut stream = BufReader::new(TcpStream::connect(address)?);
    let login = token.map_or_default(|token| format!("Authorization: Bearer {token}\r\n"));
    stream
        .get_mut()
        .write_all(format!("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n{login}\r\n").as_bytes())?;
    let mut status = String::new();
    stream.read_line(&mut status)?;
    if !status.starts_with("HTTP/1.1 200 ") {
        return Err(io::Error::other(format!("{address} has answered /v1/events with {:?}", status.trim())));
    }
    std::thread::spawn(move || {
        // The thread represents a client on another host, so it must not compete with the nodes for CPU.
        lower_thread_priority();
        io::copy(&mut stream, &mut io::sink())
    });
    Ok(())
}

/// A running `detect` benchmark.
struct Bench<'a> {
    cluster: &'a mut Cluster,
    floor: Floor,
    fault: Fault,
    /// The time between a peer's restart and the next fault.
    pause: Duration,
}

/// One round's result: the machine's lower bound (see `floor`), and the delays until the last peer and seed confirmed.
struct Round {
    floor: Duration,
    last_peer: Duration,
    last_seed: Duration,
}

impl Bench<'_> {
    fn measure(&mut self, rounds: usize, readers: usize) -> Result<Vec<Round>, Failure> {
        self.cluster.start_all()?;
        let peers = self.cluster.indexes_of(Role::Peer);
        let mut starting: BTreeSet<usize> = (0..self.cluster.nodes.len()).collect();
        let mut serving = Vec::new();
        self.wait("all nodes to start", |index, event| {
            match event.event.as_str() {
                // A seed logs no death that was committed before it knew a leader.
                "JOINED" | "LEADER" => drop(starting.remove(&index)),
                "LISTENING" if event.get("http") != "off" => serving.push(event.get("http").to_owned()),
                _ => {}
            }
            starting.is_empty()
        })?;
        let token = self.cluster.http_token()?;
        serving
            .iter()
            .cycle()
            .take(readers)
            .try_for_each(|address| read_events(address, token.as_deref()))?;
        let mut results = Vec::new();
        for _ in 0..rounds {
            // Let the overlay repair itself before the next death.
            let jitter = if self.fault == Fault::Pause { rand::random_range(SETTLE_MS) } else { 0 };
            logs::settle(self.pause + Duration::from_millis(jitter), || self.cluster.events());
            let floor = self.floor.measure().map_err(Failure::running)?;
            let victim = peers.choose(&mut rand::rng()).copied().unwrap_or_default();
            results.push(self.kill(victim, floor)?);
            self.restart(victim)?;
        }
        Ok(results)
    }

    fn kill(&mut self, victim: usize, floor: Duration) -> Result<Round, Failure> {
        let dead = self.cluster.nodes[victim].record.address;
        let mut unaware: BTreeSet<usize> =
            (0..self.cluster.nodes.len()).filter(|&index| index != victim).collect();
        let seeds: BTreeSet<usize> = self.cluster.indexes_of(Role::Seed).into_iter().collect();
        let killed = wall();
        if let Some(process) = &mut self.cluster.nodes[victim].process {
            self.fault.inject(process)?;
        }
        let mut last_peer = Duration::ZERO;
        let mut last_seed = Duration::ZERO;
        self.wait(&format!("all nodes to confirm the death of {dead}"), |index, event| {
            if logs::confirms(event, dead) && unaware.remove(&index) {
                let last = if seeds.contains(&index) { &mut last_seed } else { &mut last_peer };
                *last = event.after(killed).max(*last);
            }
            unaware.is_empty()
        })?;
        Ok(Round { floor, last_peer, last_seed })
    }

    fn restart(&mut self, victim: usize) -> Result<(), Failure> {
        restart(self.cluster, victim)?;
        let mut joined = false;
        let mut linked = false;
        self.wait("the killed peer to rejoin", |index, event| {
            joined |= index == victim && event.event == "JOINED";
            linked |= index == victim && event.event == "LINK_UP";
            joined && linked
        })
    }

    fn wait(&mut self, description: &str, done: impl FnMut(usize, &LogEvent) -> bool) -> Result<(), Failure> {
        logs::wait(description, || self.cluster.events(), done)
            .map_err(|problem| failure_with_logs(self.cluster, &problem))
    }
}
