//! `coterie bench register`: measures registration throughput and latency.
//!
//! Three seeds run in this process, with real sockets and durable Raft logs. There are two modes:
//!
//! - *commit path*: every ballot, vote, log entry and fsync is real, but probes of the joiner are answered in
//!   process;
//! - *complete*: every seed also probes over a socket and writes its event log.
//!
//! Each concurrent client has its own address, and registers a new run ID there as soon as the previous one is
//! admitted. The view therefore keeps its size and does not affect the result.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::Clock;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::options::parse_duration;
use coterie_common::net::{EventLogOptions, tcp};
use coterie_common::wire::message::{Answer, Joiner};
use coterie_common::{Address, Instant, RunId};
use coterie_seed::tokio_shell::{Handle, Options, ProbeMode, start};

use super::nodes::seed_entry;
use super::stub_peer::StubPeer;
use super::{Results, ResultsArgs, Series, in_directory};

/// How long the seeds may take to elect a leader.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);

/// Command-line options of `coterie bench register`.
#[derive(Args, Clone, Debug)]
pub(super) struct RegisterArgs {
    /// Numbers of concurrent clients to measure, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    in_flight: Vec<usize>,
    /// Length of each measurement
    #[arg(long = "for", value_name = "TIME", default_value = "3s", value_parser = parse_duration)]
    time: Duration,
    /// Keep event logs and data in this directory [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &RegisterArgs) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut results = Results::new("Registrations per second, and their latency".to_owned(), args.results);
    in_directory(args.dir.as_deref(), |directory| {
        runtime.block_on(async {
            for (name, probe_mode) in [("commit path", ProbeMode::Assumed), ("complete", ProbeMode::Sockets)]
            {
                for in_flight in &args.in_flight {
                    let run_directory = directory.join(format!("{}-{in_flight}", name.replace(' ', "-")));
                    let (rate, took) = measure(&run_directory, probe_mode, *in_flight, args.time).await?;
                    let line = format_args!("{name:<12} {in_flight:>4} in flight: {rate:>8.0} /s   {took}");
                    let mut values = vec![("in_flight", *in_flight as f64), ("per_second", rate)];
                    values.extend(took.values());
                    results.add(name, line, &values);
                }
            }
            Ok(())
        })
    })?;
    results.finish();
    Ok(())
}

async fn measure(
    directory: &Path,
    probe_mode: ProbeMode,
    in_flight: usize,
    time: Duration,
) -> Result<(f64, Series), Failure> {
    std::fs::create_dir_all(directory)?;
    let seeds = start_seeds(directory, probe_mode)?;
    let clock = Clock::start();
    let clients = (0..in_flight).map(|_| LoadClient::new()).collect::<std::io::Result<Vec<_>>>()?;
    for client in &clients {
        client.register(&seeds[0], clock).await?;
    }
    let from = clock.now();
    let mut running = tokio::task::JoinSet::new();
    for (index, client) in clients.into_iter().enumerate() {
        let seed = seeds[index % seeds.len()].clone();
        running.spawn(async move {
            let mut took = Vec::new();
            while clock.now() < from + time {
                let sent_at = clock.now();
                client.register(&seed, clock).await?;
                took.push(clock.now() - sent_at);
            }
            Ok::<_, Failure>(took)
        });
    }
    let mut took = Vec::new();
    while let Some(client) = running.join_next().await {
        took.extend(client.map_err(Failure::running)??);
    }
    let rate = took.len() as f64 / (clock.now() - from).as_secs_f64();
    for seed in seeds {
        seed.stop().await;
    }
    Ok((rate, Series::new(took)))
}

/// A client that registers one run ID after another at the same address.
struct LoadClient {
    stub: StubPeer,
    last_run_id: AtomicU64,
}

impl LoadClient {
    fn new() -> std::io::Result<Self> {
        Ok(LoadClient {
            stub: StubPeer::bind((Ipv4Addr::LOCALHOST, 0).into())?,
            last_run_id: AtomicU64::new(0),
        })
    }

    /// Registers a new run ID and retries until it is admitted.
    async fn register(&self, seed: &Handle, clock: Clock) -> Result<(), Failure> {
        let run_id = RunId(self.last_run_id.fetch_add(1, Ordering::Relaxed) + 1);
        self.stub.set_run_id(run_id);
        let until: Instant = clock.now() + BOOTSTRAP_TIMEOUT;
        let address = self.stub.address();
        loop {
            let joiner = Joiner::new(address, run_id);
            match seed.register(joiner).await {
                Some(Answer::Admitted { .. }) => return Ok(()),
                Some(Answer::Rejected(rejection)) if clock.now() >= until => {
                    return Err(Failure::running(rejection));
                }
                Some(Answer::Rejected(_) | Answer::Recorded { .. }) => {}
                None => return Err(Failure::running("the seed stopped during the benchmark")),
            }
        }
    }
}

fn start_seeds(directory: &Path, probe_mode: ProbeMode) -> Result<Vec<Handle>, Failure> {
    let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let sockets: Vec<_> = (0..3).map(|_| tcp::bind((ip, 0).into())).collect::<std::io::Result<_>>()?;
    let addresses: Vec<Address> = sockets
        .iter()
        .map(|socket| socket.local_addr().map(Address::from))
        .collect::<std::io::Result<_>>()?;
    let list: Vec<SeedEntry> = addresses.iter().copied().map(seed_entry).collect();
    let mut seeds = Vec::new();
    for (socket, address) in sockets.into_iter().zip(addresses) {
        let data = directory.join(format!("data-{}", address.port()));
        let event_log = EventLogOptions {
            files: vec![directory.join("{role}_{port}.txt").display().to_string()],
            format: Format::Text,
            events: if probe_mode == ProbeMode::Sockets { Events::All } else { Events::None },
            stdout: false,
        };
        let options = Options {
            config: "bench".to_owned(),
            probe_mode,
            ..Options::new(seed_entry(address), address, list.clone(), data, event_log)
        };
        seeds.push(start(socket, options)?.0);
    }
    Ok(seeds)
}
