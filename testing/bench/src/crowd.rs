//! `benchmark crowd`: counts the false suspicions of many peers on one machine that is starved of CPU.
//!
//! Hundreds of processes on a few cores appear dead to each other whenever the machine is overloaded. Their probes and
//! ballots must not prolong the overload.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::{Clock, sleep_thread, wall};
use coterie_common::net::Failure;
use coterie_common::{Address, Instant, Role, Timestamp};
use rand::seq::IndexedRandom;
use serde_json::Value;

use super::nodes::{failure_with_logs, with_cluster};
use super::{Results, ResultsArgs};
use crate::measured;
use coterie_local_cluster::{Cluster, Layout, LogEvent, NodeProcess};

/// The number of seeds.
const SEEDS: usize = 3;

/// The number of busy threads per core during the overload.
const LOOPS_PER_CORE: usize = 16;

/// The timeout for the cluster to form.
const FORM_TIME_MAX: Duration = Duration::from_secs(300);

/// The timeout for the cluster to settle after the overload.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The quiet period after which the cluster counts as settled. It exceeds the longest pause between retries.
const QUIET_PERIOD: Duration = Duration::from_secs(12);

/// The interval between reads of the event logs. It is long, because reading hundreds of files adds load.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Command-line options of `benchmark crowd`.
#[derive(Args, Clone, Debug)]
pub(super) struct CrowdArgs {
    /// Number of peers
    #[arg(long, default_value_t = 150)]
    peers: usize,
    /// Length of the idle phase, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    idle: u64,
    /// Length of the overload (16 busy threads per core), in seconds; one peer is killed halfway through
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    burst: u64,
    /// Pause all nodes with SIGSTOP instead of overloading the CPU
    #[arg(long)]
    stop: bool,
    /// Keep event logs and data in this directory, deleting any earlier cluster there [default: a temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn run(args: &CrowdArgs) -> Result<(), Failure> {
    let peer_args = vec!["--messages".to_owned(), "0".to_owned()];
    // A pause tolerance would hide the wrong removals that this benchmark looks for.
    let seed_args = vec![crate::nodes::NO_TOLERANCE.to_owned()];
    let layout = Layout { seed_args, peer_args, ..measured::layout(SEEDS, args.peers)? };
    with_cluster(args.dir.as_deref(), layout, |cluster| {
        Crowd { cluster, events: Vec::new(), victim: None }.measure(args)
    })
}

/// A running `crowd` benchmark.
struct Crowd<'a> {
    cluster: &'a mut Cluster,
    /// The events that were read but not counted yet.
    events: Vec<(usize, LogEvent)>,
    /// The peer that the benchmark killed.
    victim: Option<Address>,
}

/// The suspicions, ballots and removals of one phase.
#[derive(Debug, Default)]
struct PhaseCounts {
    /// The suspect of each suspicion.
    suspicions: Vec<String>,
    ballots: BTreeSet<String>,
    /// The addresses of the removed members.
    removed: BTreeSet<String>,
}

impl Crowd<'_> {
    fn measure(&mut self, args: &CrowdArgs) -> Result<(), Failure> {
        let title = format!("{SEEDS} seeds and {} peers, each a process", args.peers);
        let mut results = Results::new(title, args.results);
        let clock = Clock::start();
        self.cluster.start_all()?;
        self.wait_for_all("JOINED", FORM_TIME_MAX)?;
        let before = connections_opened();
        let forming = self.take_counts();
        let took = clock.now().since(Instant::START).as_secs_f64();
        let line = format_args!("formed in {took:.1} s: {}", forming.show(None, self.victim));
        results.add("formed", line, &forming.values(took, None, self.victim));

        self.watch_for(Duration::from_secs(args.idle));
        let idle = self.take_counts();
        let opened = connections_opened_since(before);
        let line = format_args!("idle for {} s: {}", args.idle, idle.show(opened, self.victim));
        results.add("idle", line, &idle.values(args.idle as f64, opened, self.victim));

        let before = connections_opened();
        self.starve(args)?;
        let settled = self.wait_until_settled(wall());
        let starved = self.take_counts();
        let how = if args.stop { "stopped" } else { "starved" };
        let opened = connections_opened_since(before);
        let line = format_args!("{how} for {} s: {}", args.burst, starved.show(opened, self.victim));
        results.add(how, line, &starved.values(args.burst as f64, opened, self.victim));
        let Some(settled) = settled else {
            return Err(Failure::running(format!("the cluster did not settle within {SETTLE_TIMEOUT:?}")));
        };
        let after = settled.as_secs_f64();
        results.add("calm", format_args!("settled {after:.1} s after the disruption ended"), &[("s", after)]);
        let victim = self.victim.map_or_default(|address| address.to_string());
        if !starved.removed.contains(&victim) {
            return Err(Failure::running(format!("{victim} was killed and is still a member")));
        }
        let wrong = [&forming, &idle, &starved].map(|counts| counts.wrongly_removed(self.victim)).concat();
        if !wrong.is_empty() {
            return Err(Failure::running(format!("live peers were removed: {}", wrong.join(", "))));
        }
        results.finish();
        Ok(())
    }

    /// Overloads the CPU or pauses all nodes, and kills one peer halfway through.
    fn starve(&mut self, args: &CrowdArgs) -> Result<(), Failure> {
        let half = Duration::from_secs(args.burst) / 2;
        let loops = if args.stop { None } else { Some(BusyLoops::start()) };
        if args.stop {
            self.signal_all(NodeProcess::pause);
        }
        self.watch_for(half);
        let victim = self.cluster.indexes_of(Role::Peer).choose(&mut rand::rng()).copied();
        let victim = victim.ok_or_else(|| Failure::running("no peer to kill; --peers must be at least 1"))?;
        self.victim = Some(self.cluster.nodes[victim].record.address);
        if let Some(process) = &mut self.cluster.nodes[victim].process {
            process.kill();
        }
        self.watch_for(half);
        if args.stop {
            self.signal_all(NodeProcess::resume);
        }
        drop(loops);
        Ok(())
    }

    fn signal_all(&mut self, signal: fn(&mut NodeProcess)) {
        self.cluster.nodes.iter_mut().filter_map(|node| node.process.as_mut()).for_each(signal);
    }

    /// Appends the new log events to `events`, and returns the index of the first new one.
    fn read_events(&mut self) -> usize {
        let before = self.events.len();
        self.events.extend(self.cluster.events());
        before
    }

    fn watch_for(&mut self, time: Duration) {
        let clock = Clock::start();
        while clock.now() < Instant::START + time {
            sleep_thread(POLL_INTERVAL.min(time));
            self.read_events();
        }
    }

    fn wait_for_all(&mut self, event: &str, time: Duration) -> Result<(), Failure> {
        let clock = Clock::start();
        let mut missing: BTreeSet<usize> = self.cluster.indexes_of(Role::Peer).into_iter().collect();
        loop {
            let from = self.read_events();
            for (index, read) in &self.events[from..] {
                if read.event == event {
                    missing.remove(index);
                }
            }
            if missing.is_empty() {
                return Ok(());
            }
            if clock.now() >= Instant::START + time {
                let problem = format!("{} peers did not log {event} within {time:?}", missing.len());
                return Err(failure_with_logs(self.cluster, &problem));
            }
            sleep_thread(POLL_INTERVAL);
        }
    }

    /// Waits until the cluster has settled. Returns the time from `ended` to the last failure-related event, or `None`
    /// on a timeout.
    fn wait_until_settled(&mut self, ended: Timestamp) -> Option<Duration> {
        let clock = Clock::start();
        let mut last = Duration::ZERO;
        let mut quiet_from = clock.now();
        while clock.now() < Instant::START + SETTLE_TIMEOUT {
            let from = self.read_events();
            for (_, event) in self.events[from..].iter().filter(|(_, event)| is_failure_event(event)) {
                last = event.after(ended).max(last);
                quiet_from = clock.now();
            }
            if clock.now() >= quiet_from + QUIET_PERIOD {
                return Some(last);
            }
            sleep_thread(POLL_INTERVAL);
        }
        None
    }

    /// Drains the events read so far and counts them.
    fn take_counts(&mut self) -> PhaseCounts {
        self.read_events();
        let mut counts = PhaseCounts::default();
        for (_, event) in self.events.drain(..) {
            match event.event.as_str() {
                "SUSPICION" => counts.suspicions.push(event.get("suspect").to_owned()),
                "DEAD_PROPOSAL" => drop(counts.ballots.insert(event.get("ballot").to_owned())),
                "DEAD_CONFIRMED" => drop(counts.removed.insert(event.get("dead").to_owned())),
                _ => {}
            }
        }
        counts
    }
}

impl PhaseCounts {
    /// Returns the removed members other than the victim.
    fn wrongly_removed(&self, victim: Option<Address>) -> Vec<String> {
        let victim = victim.map_or_default(|address| address.to_string());
        self.removed.iter().filter(|dead| **dead != victim).cloned().collect()
    }

    /// Counts the suspicions of members other than the victim. Each of the victim's neighbours rightly suspects it.
    fn false_suspicions(&self, victim: Option<Address>) -> usize {
        self.suspicions.iter().filter(|suspect| suspect.parse().ok() != victim).count()
    }

    fn show(&self, connections: Option<u64>, victim: Option<Address>) -> String {
        let connections = connections.map_or_else(|| "?".to_owned(), |count| count.to_string());
        let suspicions = self.suspicions.len();
        let ballots = self.ballots.len();
        let wrong = self.wrongly_removed(victim).len();
        format!(
            "{suspicions} suspicions ({} false), {ballots} ballots, {connections} connections opened, \
             {wrong} live peers removed",
            self.false_suspicions(victim)
        )
    }

    /// Returns the phase's duration and counts for the JSON output.
    fn values(
        &self,
        seconds: f64,
        connections: Option<u64>,
        victim: Option<Address>,
    ) -> [(&'static str, Value); 6] {
        [
            ("s", seconds.into()),
            ("suspicions", self.suspicions.len().into()),
            ("false_suspicions", self.false_suspicions(victim).into()),
            ("ballots", self.ballots.len().into()),
            ("connections_opened", connections.into()),
            ("wrongly_removed", self.wrongly_removed(victim).into()),
        ]
    }
}

/// Whether `event` is a suspicion or a consequence of one.
fn is_failure_event(event: &LogEvent) -> bool {
    let events = [
        "SUSPICION",
        "SUSPICION_DROPPED",
        "DEAD_REPORT",
        "DEAD_PROPOSAL",
        "DEAD_VOTE",
        "DEAD_CONFIRMED",
        "DEAD_REJECTED",
        "DEAD_UNDECIDED",
        "SEED_LOST",
        "LEADER",
        "DECLARED_DEAD",
        "JOINED",
    ];
    events.contains(&event.event.as_str())
}

/// Threads that spin until this value is dropped.
struct BusyLoops {
    should_stop: Arc<AtomicBool>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl BusyLoops {
    fn start() -> Self {
        let should_stop = Arc::new(AtomicBool::new(false));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (0..cores * LOOPS_PER_CORE).map(|_| {
            let should_stop = Arc::clone(&should_stop);
            std::thread::spawn(move || {
                while !should_stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })
        });
        BusyLoops { threads: threads.collect(), should_stop }
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Returns the kernel's count of outgoing TCP connections on this machine, if it is available.
fn connections_opened() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/net/snmp").ok()?;
    let mut tcp = text.lines().filter(|line| line.starts_with("Tcp:"));
    let names = tcp.next()?;
    let values = tcp.next()?;
    let place = names.split(' ').position(|name| name == "ActiveOpens")?;
    values.split(' ').nth(place)?.parse().ok()
}

fn connections_opened_since(before: Option<u64>) -> Option<u64> {
    Some(connections_opened()? - before?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicions_of_live_peers_count_as_false() {
        let suspicions = ["10.0.0.1:6000", "10.0.0.1:6000", "10.0.0.2:6000"].map(str::to_owned).into();
        let counts = PhaseCounts { suspicions, ..PhaseCounts::default() };
        assert_eq!(counts.false_suspicions("10.0.0.1:6000".parse().ok()), 1);
        assert_eq!(counts.false_suspicions(None), 3);
    }
}
