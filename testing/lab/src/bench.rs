//! `lab hosts`: measures how long all nodes take to confirm the death of a killed, paused or disconnected host.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use rand::seq::IndexedRandom;

use coterie_bench::{Results, ResultsArgs, Series, logs};
use coterie_local_cluster::{LogEvent, TimesArgs};

use crate::{HostFault, HostKind, HostLayout, Lab, Victim, engine_answers};

/// The maximum number of hosts in a lab. Their addresses differ only in the last byte.
const HOSTS_MAX: usize = 100;

/// Command-line options for the cluster under test.
#[derive(Args, Clone, Debug)]
pub(super) struct ClusterArgs {
    /// Container image built from the Dockerfile (default: network namespaces, which require root)
    #[arg(long, help_heading = "Simulation")]
    image: Option<String>,
    /// Number of seeds
    #[arg(long, default_value_t = 3, help_heading = "Simulation")]
    seeds: usize,
    /// Number of peers
    #[arg(long, default_value_t = 6, help_heading = "Simulation")]
    peers: usize,
    #[command(flatten)]
    times: TimesArgs,
}

impl ClusterArgs {
    /// Creates the hosts, starts the nodes, and waits until all peers are linked.
    pub(super) fn start_cluster(&self) -> Result<HostBench, Failure> {
        let ClusterArgs { seeds, peers, .. } = *self;
        if seeds < 1 || peers < 2 || seeds + peers > HOSTS_MAX {
            let problem = format!("--seeds {seeds} --peers {peers}");
            return Err(Failure::usage(format!(
                "{problem}: use at least 1 seed, at least 2 peers and at most {HOSTS_MAX} hosts"
            )));
        }
        let material = match &self.image {
            Some(image) if engine_answers() => HostKind::Containers { image: image.clone() },
            Some(image) => {
                return Err(Failure::running(format!(
                    "--image {image}: cannot reach the Docker daemon; start it, or omit --image to use \
                     network namespaces"
                )));
            }
            None => HostKind::Namespaces { program: std::env::current_exe()? },
        };
        let seed_args = self.times.for_seeds();
        let peer_args = self.times.for_quiet_peers();
        let mut bench =
            HostBench::new(Lab::new(material, &HostLayout { seeds, peers, seed_args, peer_args })?);
        bench.start_cluster()?;
        Ok(bench)
    }
}

impl fmt::Display for ClusterArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} seeds, {} peers{}", self.seeds, self.peers, self.times)
    }
}

/// Command-line options for `lab hosts`.
#[derive(Args, Clone, Debug)]
pub struct HostsArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Faults to measure, in order
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        default_value = "kill,pause,disconnect",
        help_heading = "Simulation"
    )]
    ways: Vec<HostFault>,
    /// Number of deaths per fault
    #[arg(long, default_value_t = 20, help_heading = "Simulation")]
    deaths: usize,
    #[command(flatten)]
    results: ResultsArgs,
}

/// Runs `lab hosts` and prints the results.
pub fn run(args: &HostsArgs) -> Result<(), Failure> {
    let mut bench = args.cluster.start_cluster()?;
    let title =
        format!("Time to the last DEAD_CONFIRMED, {} deaths per fault, {}", args.deaths, args.cluster);
    let mut results = Results::new(title, args.results);
    for &fault in &args.ways {
        let deaths = (0..args.deaths)
            .map(|_| bench.time_death(fault))
            .collect::<Result<Vec<TimedDeath>, Failure>>()?;
        // `from` is part of the result's name in the JSON output; `label` appears in the table.
        let mut row = |from: &str, label: &str, pick: fn(&TimedDeath) -> Duration| {
            let figures = Series::new(deaths.iter().map(pick).collect());
            let name = format!("{} from {from}", value_name(&fault));
            let label = format!("{} from {label}", value_name(&fault));
            results.add(&name, format_args!("{label:<32} {figures}"), &figures.values());
        };
        row("the command", "the command", |death| death.last);
        row("first doubt", "first suspicion", |death| death.last.saturating_sub(death.first_suspicion));
    }
    results.finish();
    Ok(())
}

/// A lab in which faults hit one host at a time.
pub(super) struct HostBench {
    pub(super) lab: Lab,
    /// The address in the latest `LEADER` event.
    leader: String,
}

/// The timings of one death, measured from the command that caused it.
pub(super) struct TimedDeath {
    /// The first `LINK_DOWN` or `SUSPICION` on any other node.
    first_suspicion: Duration,
    /// The last `DEAD_CONFIRMED`.
    pub(super) last: Duration,
}

impl HostBench {
    pub(super) fn new(lab: Lab) -> Self {
        HostBench { lab, leader: String::new() }
    }

    pub(super) fn start_cluster(&mut self) -> Result<(), Failure> {
        (0..self.lab.hosts.len()).try_for_each(|index| self.lab.start(index))?;
        let mut unlinked: BTreeSet<usize> = self.lab.with_role(Role::Peer).into_iter().collect();
        self.wait("all peers to be linked", |index, event| {
            if event.event == "LINK_UP" {
                unlinked.remove(&index);
            }
            unlinked.is_empty()
        })
    }

    /// Injects a fault into a random peer, times its death, and restarts the peer.
    pub(super) fn time_death(&mut self, fault: HostFault) -> Result<TimedDeath, Failure> {
        // The random pause lets the ping schedules drift, so that a death's timing does not depend on the previous one.
        logs::settle(Duration::from_millis(rand::random_range(1_500..2_500)), || self.lab.events());
        let victim = self.pick_victim(Victim::Peer)?;
        let dead = self.lab.hosts[victim].address;
        let mut unaware: BTreeSet<usize> =
            (0..self.lab.hosts.len()).filter(|&index| index != victim).collect();
        let commanded = wall();
        fault.inject(&mut self.lab, victim)?;
        let mut first_suspicion = None::<Duration>;
        let mut last = Duration::ZERO;
        self.wait(&format!("every node to confirm the death of {dead}"), |index, event| {
            let about = |key| event.get(key) == dead.to_string();
            let is_suspicion = (event.event == "LINK_DOWN" && about("peer"))
                || (event.event == "SUSPICION" && about("suspect"));
            let after = event.after(commanded);
            if is_suspicion && index != victim {
                first_suspicion = Some(first_suspicion.map_or(after, |first| first.min(after)));
            }
            if logs::confirms(event, dead) && unaware.remove(&index) {
                last = last.max(after);
            }
            unaware.is_empty()
        })?;
        fault.undo(&mut self.lab, victim)?;
        self.restart(victim)?;
        Ok(TimedDeath { first_suspicion: first_suspicion.unwrap_or_default(), last })
    }

    /// Picks a random host of the given kind. It never picks the last peer, whose host runs the canary (see
    /// `canary.rs`).
    pub(super) fn pick_victim(&self, victim: Victim) -> Result<usize, Failure> {
        let leads = |index: usize| self.lab.hosts[index].address.to_string() == self.leader;
        let last = self.lab.hosts.len() - 1;
        let is_eligible = |index: &usize| match victim {
            Victim::Peer => *index != last,
            Victim::Follower => !leads(*index),
            Victim::Leader => leads(*index),
        };
        let candidates: Vec<usize> =
            self.lab.with_role(victim.role()).into_iter().filter(is_eligible).collect();
        let chosen = candidates.choose(&mut rand::rng()).copied();
        chosen.ok_or_else(|| {
            Failure::running(format!(
                "no {} is available as a victim (the leader is {:?})",
                value_name(&victim),
                self.leader
            ))
        })
    }

    /// Restarts a node. A restart resets the rejoin backoff, which grows with each removal.
    pub(super) fn restart(&mut self, victim: usize) -> Result<(), Failure> {
        self.lab.stop(victim)?;
        self.events();
        self.lab.start(victim)?;
        let name = self.lab.hosts[victim].name.clone();
        self.wait(&format!("{name} to rejoin"), |index, event| {
            index == victim && (event.event == "LINK_UP" || names_leader(event))
        })
    }

    pub(super) fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let events = self.lab.events();
        if let Some((_, event)) = events.iter().rev().find(|(_, event)| names_leader(event)) {
            self.leader = event.get("leader").to_owned();
        }
        events
    }

    /// Reads events until `done` returns true. On a timeout, keeps the lab's files and returns an error.
    pub(super) fn wait(
        &mut self,
        description: &str,
        done: impl FnMut(usize, &LogEvent) -> bool,
    ) -> Result<(), Failure> {
        logs::wait(description, || self.events(), done).map_err(|problem| {
            let directory = self.lab.keep_files().display();
            Failure::running(format!("{problem}; the logs are in {directory}"))
        })
    }
}

fn names_leader(event: &LogEvent) -> bool {
    event.event == "LEADER" && event.get("leader") != "none"
}
