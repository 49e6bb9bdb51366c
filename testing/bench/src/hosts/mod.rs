//! The benchmarks that inject faults into the hosts of a lab, and the cluster that they share.

mod aftermath;
mod canary;
pub(crate) mod loss;
pub(crate) mod matrix;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::value_name;
use rand::seq::IndexedRandom;

use crate::{logs, measured};
use coterie_local_cluster::{LogEvent, TimesArgs};

use coterie_lab::{HostFault, HostKind, HostLayout, Lab, Victim, engine_answers};

/// The maximum number of hosts in a lab. Their addresses differ only in the last byte.
const HOSTS_MAX: usize = 100;

/// Command-line options for the cluster under test.
#[derive(Args, Clone, Debug)]
struct ClusterArgs {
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
    fn start_cluster(&self) -> Result<HostBench, Failure> {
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
            None => HostKind::Namespaces { program: measured::program()? },
        };
        let seed_args = self.times.for_seeds();
        let peer_args = crate::nodes::quiet_peer_args(self.times);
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

/// A lab in which faults hit one host at a time.
struct HostBench {
    lab: Lab,
    /// The address in the latest `LEADER` event.
    leader: String,
}

impl HostBench {
    fn new(lab: Lab) -> Self {
        HostBench { lab, leader: String::new() }
    }

    fn start_cluster(&mut self) -> Result<(), Failure> {
        (0..self.lab.hosts.len()).try_for_each(|index| self.lab.start(index))?;
        let mut unlinked: BTreeSet<usize> = self.lab.with_role(Role::Peer).into_iter().collect();
        self.wait("all peers to be linked", |index, event| {
            if event.event == "LINK_UP" {
                unlinked.remove(&index);
            }
            unlinked.is_empty()
        })
    }

    /// Injects a fault into a random peer, and restarts the peer. Returns the time until the last `DEAD_CONFIRMED`.
    fn time_death(&mut self, fault: HostFault) -> Result<Duration, Failure> {
        // The random pause lets the ping schedules drift, so that a death's timing does not depend on the previous one.
        logs::settle(Duration::from_millis(rand::random_range(1_500..2_500)), || self.lab.events());
        let victim = self.pick_victim(Victim::Peer)?;
        let dead = self.lab.hosts[victim].address;
        let mut unaware: BTreeSet<usize> =
            (0..self.lab.hosts.len()).filter(|&index| index != victim).collect();
        let commanded = wall();
        fault.inject(&mut self.lab, victim)?;
        let mut last = Duration::ZERO;
        self.wait(&format!("every node to confirm the death of {dead}"), |index, event| {
            if logs::confirms(event, dead) && unaware.remove(&index) {
                last = last.max(event.after(commanded));
            }
            unaware.is_empty()
        })?;
        fault.undo(&mut self.lab, victim)?;
        self.restart(victim)?;
        Ok(last)
    }

    /// Picks a random host of the given kind. It never picks the last peer, whose host runs the canary (see
    /// `canary.rs`).
    fn pick_victim(&self, victim: Victim) -> Result<usize, Failure> {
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
    fn restart(&mut self, victim: usize) -> Result<(), Failure> {
        self.lab.stop(victim)?;
        self.events();
        self.lab.start(victim)?;
        let name = self.lab.hosts[victim].name.clone();
        self.wait(&format!("{name} to rejoin"), |index, event| {
            index == victim && (event.event == "LINK_UP" || names_leader(event))
        })
    }

    fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let events = self.lab.events();
        if let Some((_, event)) = events.iter().rev().find(|(_, event)| names_leader(event)) {
            self.leader = event.get("leader").to_owned();
        }
        events
    }

    /// Reads events until `done` returns true. On a timeout, keeps the lab's files and returns an error.
    fn wait(&mut self, description: &str, done: impl FnMut(usize, &LogEvent) -> bool) -> Result<(), Failure> {
        logs::wait(description, || self.events(), done).map_err(|problem| {
            let directory = self.lab.keep_files().display();
            Failure::running(format!("{problem}; the logs are in {directory}"))
        })
    }
}

fn names_leader(event: &LogEvent) -> bool {
    event.event == "LEADER" && event.get("leader") != "none"
}
