//! `lab hosts`: measures how long all nodes take to confirm the death of a killed, paused or disconnected host.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::options::as_typed;
use rand::seq::IndexedRandom;

use coterie_bench::{Figures, Results, ResultsArgs, logs};
use coterie_local_cluster::{LogEvent, TimesArgs};

use crate::{HostFault, HostLayout, Lab, Material, Victim, engine_answers};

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
    pub(super) fn form(&self) -> Result<HostBench, Failure> {
        let ClusterArgs { seeds, peers, .. } = *self;
        if seeds < 1 || peers < 2 || seeds + peers > HOSTS_MAX {
            let problem = format!("--seeds {seeds} --peers {peers}");
            return Err(Failure::usage(format!(
                "{problem}: use at least 1 seed, at least 2 peers and at most {HOSTS_MAX} hosts"
            )));
        }
        let material = match &self.image {
            Some(image) if engine_answers() => Material::Containers { image: image.clone() },
            Some(image) => {
                return Err(Failure::running(format!(
                    "--image {image}: cannot reach the Docker daemon; start it, or omit --image to use \
                     network namespaces"
                )));
            }
            None => Material::Namespaces { program: std::env::current_exe()? },
        };
        let seed_args = self.times.for_seeds();
        let peer_args = self.times.for_quiet_peers();
        let mut bench =
            HostBench::new(Lab::new(material, &HostLayout { seeds, peers, seed_args, peer_args })?);
        bench.form()?;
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
    let mut bench = args.cluster.form()?;
    let title =
        format!("Time to the last DEAD_CONFIRMED, {} deaths per fault, {}", args.deaths, args.cluster);
    let mut results = Results::of(title, args.results);
    for &way in &args.ways {
        let deaths =
            (0..args.deaths).map(|_| bench.die(way)).collect::<Result<Vec<TimedDeath>, Failure>>()?;
        // `from` is part of the result's name in the JSON output; `label` appears in the table.
        let mut row = |from: &str, label: &str, pick: fn(&TimedDeath) -> Duration| {
            let figures = Figures::new(deaths.iter().map(pick).collect());
            let name = format!("{} from {from}", as_typed(&way));
            let label = format!("{} from {label}", as_typed(&way));
            results.add(&name, format_args!("{label:<32} {figures}"), &figures.values());
        };
        row("the command", "the command", |death| death.last);
        row("first doubt", "first suspicion", |death| death.last.saturating_sub(death.first_doubt));
    }
    results.end();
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
    first_doubt: Duration,
    /// The last `DEAD_CONFIRMED`.
    pub(super) last: Duration,
}

impl HostBench {
    pub(super) fn new(lab: Lab) -> Self {
        HostBench { lab, leader: String::new() }
    }

    pub(super) fn form(&mut self) -> Result<(), Failure> {
        (0..self.lab.hosts.len()).try_for_each(|index| self.lab.start(index))?;
        let mut unlinked: BTreeSet<usize> = self.lab.of(Role::Peer).into_iter().collect();
        self.wait("all peers to be linked", |index, event| {
            if event.event == "LINK_UP" {
                unlinked.remove(&index);
            }
            unlinked.is_empty()
        })
    }

    /// Injects a fault into a random peer, times its death, and restarts the peer.
    pub(super) fn die(&mut self, way: HostFault) -> Result<TimedDeath, Failure> {
        // The random pause lets the ping schedules drift, so that a death's timing does not depend on the previous one.
        logs::settle(Duration::from_millis(rand::random_range(1_500..2_500)), || self.lab.events());
        let victim = self.draw(Victim::Peer)?;
        let dead = self.lab.hosts[victim].address;
        let mut unaware: BTreeSet<usize> =
            (0..self.lab.hosts.len()).filter(|&index| index != victim).collect();
        let commanded = wall();
        way.happen(&mut self.lab, victim)?;
        let mut first_doubt = None::<Duration>;
        let mut last = Duration::ZERO;
        self.wait(&format!("every node to confirm the death of {dead}"), |index, event| {
            let about = |key| event.get(key) == dead.to_string();
            let is_doubt = (event.event == "LINK_DOWN" && about("peer"))
                || (event.event == "SUSPICION" && about("suspect"));
            let after = event.after(commanded);
            if is_doubt && index != victim {
                first_doubt = Some(first_doubt.map_or(after, |first| first.min(after)));
            }
            if logs::confirms(event, dead) && unaware.remove(&index) {
                last = last.max(after);
            }
            unaware.is_empty()
        })?;
        way.undo(&mut self.lab, victim)?;
        self.renew(victim)?;
        Ok(TimedDeath { first_doubt: first_doubt.unwrap_or_default(), last })
    }

    /// Picks a random host of the given kind. It never picks the last peer, whose host runs the canary.
    pub(super) fn draw(&self, victim: Victim) -> Result<usize, Failure> {
        let leads = |index: usize| self.lab.hosts[index].address.to_string() == self.leader;
        let last = self.lab.hosts.len() - 1;
        let is_it = |index: &usize| match victim {
            Victim::Peer => *index != last,
            Victim::Follower => !leads(*index),
            Victim::Leader => leads(*index),
        };
        let them: Vec<usize> = self.lab.of(victim.role()).into_iter().filter(is_it).collect();
        let one = them.choose(&mut rand::rng()).copied();
        one.ok_or_else(|| {
            Failure::running(format!(
                "no {} is available as a victim (the leader is {:?})",
                as_typed(&victim),
                self.leader
            ))
        })
    }

    /// Restarts a node. A restart resets the rejoin backoff, which grows with each removal.
    pub(super) fn renew(&mut self, victim: usize) -> Result<(), Failure> {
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
        what: &str,
        done: impl FnMut(usize, &LogEvent) -> bool,
    ) -> Result<(), Failure> {
        logs::wait(what, || self.events(), done).map_err(|problem| {
            let place = self.lab.keep_files().display();
            Failure::running(format!("{problem}; the logs are in {place}"))
        })
    }
}

fn names_leader(event: &LogEvent) -> bool {
    event.event == "LEADER" && event.get("leader") != "none"
}
