//! `benchmark form`: measures startup, joins and a mass failure with thousands of real peers on real sockets.
//!
//! The seeds are separate processes, but the peers share this one. One process per peer would measure the machine's
//! memory and scheduler, and not the work that each member causes for the others.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::base::limits::ABSENCE_GRACE;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::{Authenticator, Failure};
use coterie_common::net::{EventLogOptions, tcp};
use coterie_common::{Address, Incarnation, Instant};
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{self as peer, Handle, PeerEvent};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::nodes::{seed_addresses, seed_entry, with_cluster};
use super::processes::CpuTracker;
use super::{Results, ResultsArgs, Series};
use crate::measured;
use coterie_local_cluster::{Cluster, Layout, free_base_port};

const SEEDS: usize = 3;

/// The timeout for each wait.
const TIME_MAX: Duration = Duration::from_secs(180);

/// The interval between checks of a wait's condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum number of wrongly removed peers that the error message names.
const NAMED_MAX: usize = 5;

/// Command-line options of `benchmark form`.
#[derive(Args, Clone, Debug)]
pub(super) struct FormArgs {
    /// Number of peers that start together
    #[arg(long, default_value_t = 1_000)]
    peers: usize,
    /// Number of further peers that then join, one at a time
    #[arg(long, default_value_t = 20)]
    newcomers: usize,
    /// Number of peers that finally stop at once without leaving gracefully
    #[arg(long, default_value_t = 100)]
    stopped: usize,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &FormArgs) -> Result<(), Failure> {
    if args.stopped > args.peers {
        return Err(Failure::usage(format!(
            "--stopped {} must not exceed --peers {}",
            args.stopped, args.peers
        )));
    }
    let layout = measured::layout(SEEDS, 0)?;
    let base_port = free_base_port(layout.ip, SEEDS + args.peers + args.newcomers)?;
    let layout = Layout { base_port: Some(base_port), ..layout };
    with_cluster(args.dir.as_deref(), layout, |cluster| {
        FormBench::start(cluster, base_port, args)?.measure(args)
    })
}

/// The view updates that one peer has received.
#[derive(Debug, Default)]
struct SeenViews {
    /// The number of members in the latest view.
    members: usize,
    /// The number of updates since the count was reset.
    views: usize,
    /// The time of the latest update.
    at: Instant,
    /// Whether updates were lost because the benchmark read them too slowly.
    has_missed: bool,
}

/// Whether a peer keeps running when the benchmark stops part of the cluster.
#[derive(Clone, Copy)]
enum Fate {
    Stays,
    Stops,
}

/// A peer in this process. It runs until its runtime shuts down.
#[derive(Debug)]
struct WatchedPeer {
    address: Address,
    handle: Handle,
    seen: Arc<Mutex<SeenViews>>,
}

impl WatchedPeer {
    fn seen(&self) -> MutexGuard<'_, SeenViews> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct FormBench {
    clock: Clock,
    seeds: Vec<SeedEntry>,
    cpu: CpuTracker,
    /// The address of the next peer to start.
    next: Address,
    /// The runtime of the peers that keep running.
    staying: Runtime,
    /// The runtime of the peers that will be stopped. Shutting it down closes all of their sockets.
    stopping: Runtime,
    peers: Vec<WatchedPeer>,
    results: Results,
}

impl FormBench {
    fn start(cluster: &mut Cluster, base_port: u16, args: &FormArgs) -> Result<Self, Failure> {
        let title = format!("{SEEDS} seeds, and {} peers in one process", args.peers);
        let results = Results::new(title, args.results);
        cluster.start_all()?;
        let first = base_port.saturating_add(u16::try_from(SEEDS).unwrap_or_default());
        Ok(FormBench {
            clock: Clock::start(),
            next: Address::new(cluster.layout.ip, first),
            seeds: seed_addresses(cluster).into_iter().map(seed_entry).collect(),
            cpu: CpuTracker::new(cluster.nodes.iter().filter_map(|node| node.record.pid)),
            staying: Builder::new_multi_thread().enable_all().build()?,
            stopping: Builder::new_multi_thread().enable_all().build()?,
            peers: Vec::new(),
            results,
        })
    }

    fn measure(&mut self, args: &FormArgs) -> Result<(), Failure> {
        let staying = args.peers - args.stopped;
        let began = self.clock.now();
        for index in 0..args.peers {
            let watched = self.start_peer(if index < staying { Fate::Stays } else { Fate::Stops })?;
            self.peers.push(watched);
        }
        self.wait_for_members(args.peers, "every view to contain all peers")?;
        let took = self.seconds_since(began);
        let line = format!("formed: {} members in every view after {took:.2} s", args.peers);
        self.record_phase("formed", &line, took);
        let mut join_times = Vec::new();
        for _ in 0..args.newcomers {
            join_times.push(self.add_newcomer()?);
        }
        if !join_times.is_empty() {
            let join_times = Series::new(join_times);
            let line = format_args!("{} newcomers, time to join: {join_times}", args.newcomers);
            let (busy, shown) = self.seed_cpu_time();
            let values = join_times.values().map(|(name, value)| (name, value.into()));
            self.results.add("newcomers", line, &[&values[..], &[busy]].concat());
            self.results.print_line(shown);
        }
        self.measure_mass_failure(args, staying)
    }

    fn add_newcomer(&mut self) -> Result<Duration, Failure> {
        let began = self.clock.now();
        let watched = self.start_peer(Fate::Stays)?;
        let count = self.peers.len() + 1;
        self.wait(|| watched.seen().members >= count, "a new peer to join").map_err(Failure::running)?;
        let answered = watched.seen().at.since(began);
        self.peers.push(watched);
        self.wait_for_members(count, "every view to contain the new peer")?;
        Ok(answered)
    }

    /// Stops `--stopped` peers as a kill would, by closing their connections and listeners. Checks that the cluster
    /// removes exactly those peers.
    fn measure_mass_failure(&mut self, args: &FormArgs, staying: usize) -> Result<(), Failure> {
        // If all of a dead peer's neighbours are dead too, only the leader's absence check finds it. That check is
        // suspended for `ABSENCE_GRACE` after an election.
        let old_enough = Instant::START + ABSENCE_GRACE.get() + Duration::from_secs(1);
        sleep_thread(old_enough.since(self.clock.now()));
        let stopped: Vec<Address> =
            self.peers.drain(staying..args.peers).map(|watched| watched.address).collect();
        self.peers.iter().for_each(|peer| peer.seen().views = 0);
        let before = self.incarnations();
        let began = self.clock.now();
        let empty = Builder::new_multi_thread().build()?;
        std::mem::replace(&mut self.stopping, empty).shutdown_background();
        self.wait_for_members(self.peers.len(), "the stopped peers to be removed from every view")?;
        let count = stopped.len();
        let took = self.seconds_since(began);
        let line = format!("{count} stopped abruptly: removed from every view after {took:.2} s");
        self.record_phase("stopped", &line, took);
        // A live peer that was removed has rejoined with a new incarnation.
        let after = self.incarnations();
        let is_other =
            |(address, incarnation): &(&Address, &Option<Incarnation>)| after[address] != **incarnation;
        let wrong: Vec<String> =
            before.iter().filter(is_other).map(|(address, _)| address.to_string()).collect();
        let left = self.peers.iter().find(|peer| {
            let status = self.staying.block_on(peer.handle.status());
            status.is_none_or(|status| stopped.iter().any(|dead| status.view.at(*dead).is_some()))
        });
        match left {
            Some(peer) => {
                Err(Failure::running(format!("{} still has a stopped peer in its view", peer.address)))
            }
            None if wrong.is_empty() => {
                self.results.finish();
                Ok(())
            }
            None => {
                let count = wrong.len();
                let named = wrong[..wrong.len().min(NAMED_MAX)].join(", ");
                let others = if count > NAMED_MAX { ", and others" } else { "" };
                Err(Failure::running(format!("{count} live peers were removed: {named}{others}")))
            }
        }
    }

    /// Returns each peer's current incarnation.
    fn incarnations(&self) -> BTreeMap<Address, Option<Incarnation>> {
        let of = |peer: &WatchedPeer| {
            self.staying.block_on(peer.handle.status()).and_then(|status| status.incarnation)
        };
        self.peers.iter().map(|peer| (peer.address, of(peer))).collect()
    }

    fn start_peer(&mut self, fate: Fate) -> Result<WatchedPeer, Failure> {
        let address = self.next;
        self.next = Address::new(address.ip(), address.port().saturating_add(1));
        let options = peer::Options {
            address,
            seeds: self.seeds.clone(),
            config: "bench".to_owned(),
            http: None,
            http_monitor: None,
            dns: None,
            consul: None,
            journal: EventLogOptions {
                files: Vec::new(),
                format: Format::Text,
                events: Events::None,
                stdout: false,
            },
            console: false,
            core: Config::default(),
            auth: Authenticator::default(),
        };
        let runtime = match fate {
            Fate::Stays => &self.staying,
            Fate::Stops => &self.stopping,
        };
        let _entered = runtime.enter();
        let listener = tcp::bind(address.socket())
            .map_err(|problem| Failure::running(format!("{address}: {problem}")))?;
        let (handle, _running) = peer::start(listener, options)?;
        let seen = Arc::<Mutex<SeenViews>>::default();
        runtime.spawn(watch(handle.subscribe(), self.clock, Arc::clone(&seen)));
        Ok(WatchedPeer { address, handle, seen })
    }

    /// Records a phase's result: its duration in seconds, the view updates per peer, and the seeds' CPU time.
    fn record_phase(&mut self, name: &str, line: &str, took: f64) {
        let mut views: Vec<usize> = self.peers.iter().map(|peer| peer.seen().views).collect();
        views.sort_unstable();
        let median = views.get(views.len() / 2).copied().unwrap_or_default();
        let most = views.last().copied().unwrap_or_default();
        let (busy, shown) = self.seed_cpu_time();
        let values = [("s", took.into()), ("views_median", median.into()), ("views_max", most.into()), busy];
        self.results.add(name, line, &values);
        self.results.print_line(format_args!("        view updates per peer: median {median}, max {most}"));
        self.results.print_line(shown);
    }

    /// Returns each seed's CPU time since the last call, as a JSON value and as a line of text.
    fn seed_cpu_time(&mut self) -> ((&'static str, Value), String) {
        let busy: Vec<f64> = self.cpu.sample().iter().map(|spent| spent.total.as_secs_f64()).collect();
        let shown: Vec<String> = busy.iter().map(|seconds| format!("{seconds:.2} s")).collect();
        (("seeds_busy_s", busy.into()), format!("        CPU time per seed: {}", shown.join(", ")))
    }

    fn seconds_since(&self, began: Instant) -> f64 {
        self.clock.now().since(began).as_secs_f64()
    }

    fn wait_for_members(&self, count: usize, description: &str) -> Result<(), Failure> {
        let is_seen = || self.peers.iter().all(|peer| peer.seen().members == count);
        self.wait(is_seen, description).map_err(|problem| {
            let mut sizes: Vec<usize> = self.peers.iter().map(|peer| peer.seen().members).collect();
            sizes.sort_unstable();
            Failure::running(format!(
                "{problem}: expected {count} members, but views have {} to {} (median {})",
                sizes.first().copied().unwrap_or_default(),
                sizes.last().copied().unwrap_or_default(),
                sizes.get(sizes.len() / 2).copied().unwrap_or_default(),
            ))
        })?;
        match self.peers.iter().find(|peer| peer.seen().has_missed) {
            Some(peer) => {
                Err(Failure::running(format!("{}: view updates arrived too fast to count", peer.address)))
            }
            None => Ok(()),
        }
    }

    fn wait(&self, is_done: impl Fn() -> bool, description: &str) -> Result<(), String> {
        let until = self.clock.now() + TIME_MAX;
        while !is_done() {
            if self.clock.now() >= until {
                return Err(format!("timed out after {TIME_MAX:?} waiting for {description}"));
            }
            sleep_thread(POLL_INTERVAL);
        }
        Ok(())
    }
}

async fn watch(mut events: Receiver<PeerEvent>, clock: Clock, seen: Arc<Mutex<SeenViews>>) {
    loop {
        let event = events.recv().await;
        let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            Ok(PeerEvent::Changed { members, .. }) => {
                seen.members = members;
                seen.views += 1;
                seen.at = clock.now();
            }
            Ok(
                PeerEvent::Message(_)
                | PeerEvent::Sent(_)
                | PeerEvent::Missed(_)
                | PeerEvent::Complete
                | PeerEvent::Reset
                | PeerEvent::Skipped
                | PeerEvent::TagsRejected { .. },
            ) => {}
            Err(RecvError::Lagged(_)) => seen.has_missed = true,
            Err(RecvError::Closed) => return,
        }
    }
}
