//! A test fixture: a lab together with the events that its nodes have logged.

use std::process::{Command, Output};
use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread, wall};
use coterie_common::{Address, Instant, Role, Timestamp};
use coterie_lab::{HostKind, HostLayout, Lab, enter};
use coterie_local_cluster::LogEvent;

use super::common::{ClusterLogs, program};

/// Makes the seeds remove a silent member as soon as they detect it. A tolerance would hide slow and false detections.
const NO_TOLERANCE: &str = "--pause-tolerance=0s";

/// A cluster of hosts, and all events read from its logs so far.
pub(crate) struct Hosts {
    pub(crate) lab: Lab,
    seen: Vec<(usize, LogEvent)>,
}

impl ClusterLogs for Hosts {
    fn read_logs(&mut self) -> Vec<(usize, LogEvent)> {
        self.lab.events()
    }

    fn seen(&self) -> &[(usize, LogEvent)] {
        &self.seen
    }

    fn seen_mut(&mut self) -> &mut Vec<(usize, LogEvent)> {
        &mut self.seen
    }

    fn stderr(&self) -> String {
        let stderr_of =
            |index: usize| format!("{}: {}\n", self.lab.hosts[index].name, self.lab.stderr(index));
        (0..self.lab.hosts.len()).map(stderr_of).collect()
    }
}

impl Hosts {
    /// Starts a cluster, and waits until all peers are members and linked.
    pub(crate) fn start_cluster(kind: HostKind, seeds: usize, peers: usize) -> Self {
        Self::start_cluster_with(kind, seeds, peers, &["--messages", "0"])
    }

    /// Starts a cluster in which each peer broadcasts twice a second.
    pub(crate) fn start_gossiping_cluster(kind: HostKind, seeds: usize, peers: usize) -> Self {
        Self::start_cluster_with(kind, seeds, peers, &["--messages", "10000", "--message-interval", "500ms"])
    }

    pub(crate) fn start_cluster_with(kind: HostKind, seeds: usize, peers: usize, peer_args: &[&str]) -> Self {
        let mut hosts = Self::create(kind, seeds, peers, peer_args);
        hosts.start_all();
        hosts
    }

    /// Starts a cluster whose nodes all run with `--network NETWORK`.
    pub(crate) fn start_cluster_on(network: &str, kind: HostKind, seeds: usize, peers: usize) -> Self {
        let seed_args = ["--network", network, NO_TOLERANCE];
        let peer_args = ["--network", network, "--messages", "0"];
        let mut hosts = Self::create_with(kind, seeds, peers, &seed_args, &peer_args);
        hosts.start_all();
        hosts
    }

    /// Creates the hosts without starting their nodes. The seeds have no pause tolerance.
    pub(crate) fn create(kind: HostKind, seeds: usize, peers: usize, peer_args: &[&str]) -> Self {
        Self::create_with(kind, seeds, peers, &[NO_TOLERANCE], peer_args)
    }

    /// Like [`Hosts::create`], but the seeds have only `seed_args`.
    pub(crate) fn create_with(
        kind: HostKind,
        seeds: usize,
        peers: usize,
        seed_args: &[&str],
        peer_args: &[&str],
    ) -> Self {
        let [seed_args, peer_args] =
            [seed_args, peer_args].map(|args| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>());
        let plan = HostLayout { seeds, peers, seed_args, peer_args };
        Hosts { lab: Lab::new(kind, &plan).expect("the hosts are created"), seen: Vec::new() }
    }

    /// Starts all nodes, and waits until all peers are linked and every seed has applied their joins.
    pub(crate) fn start_all(&mut self) {
        let hosts = self;
        (0..hosts.lab.hosts.len()).for_each(|index| hosts.start(index));
        hosts.wait_for("a leader", 0, &hosts.seeds(), |_, e| e.event == "LEADER");
        hosts.wait_for("all to join", 0, &hosts.peers(), |_, e| e.event == "JOINED");
        hosts.wait_for("a link at each peer", 0, &hosts.peers(), |_, e| e.event == "LINK_UP");
        // A lagging seed would log a join after the test's first mark, where it looks like a new commit.
        for peer in hosts.peers() {
            let address = hosts.address(peer).to_string();
            hosts.wait_for("the join at every seed", 0, &hosts.seeds(), |_, e| {
                e.event == "REGISTERED" && e.get("peer") == address
            });
        }
    }

    pub(crate) fn seeds(&self) -> Vec<usize> {
        self.lab.with_role(Role::Seed)
    }

    pub(crate) fn peers(&self) -> Vec<usize> {
        self.lab.with_role(Role::Peer)
    }

    /// Returns the indices of all hosts except `rejected`.
    pub(crate) fn all_but(&self, left_out: &[usize]) -> Vec<usize> {
        (0..self.lab.hosts.len()).filter(|index| !left_out.contains(index)).collect()
    }

    pub(crate) fn address(&self, index: usize) -> Address {
        self.lab.hosts[index].address
    }

    /// Runs the program in a host's network namespace and returns its output. Containers are not supported.
    pub(crate) fn run_on(&mut self, host: usize, args: &[&str]) -> Output {
        let network = self.lab.network(host).unwrap();
        let run = || {
            enter(&network).expect("entering a namespace requires root");
            Command::new(program()).args(args).output().expect("the program runs")
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap())
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.lab.start(index).expect("the node starts");
    }

    /// Kills a node, and returns the time just before the command.
    pub(crate) fn kill(&mut self, index: usize) -> Timestamp {
        let at = wall();
        self.lab.kill(index).expect("the node is running");
        at
    }

    /// Returns the current leader according to the logs.
    pub(crate) fn leader(&mut self) -> usize {
        self.poll_logs();
        let latest = self.seen.iter().rev().find(|(_, e)| e.event == "LEADER").expect("a leader was logged");
        let name = latest.1.get("leader").split(':').next().unwrap_or_default().to_owned();
        let is_leader = |index: &usize| {
            let host = &self.lab.hosts[*index];
            host.name == name || host.address.ip().to_string() == name
        };
        self.seeds().into_iter().find(is_leader).expect("the leader is a seed of this lab")
    }

    /// Returns a peer's neighbours according to its own log.
    pub(crate) fn neighbours(&mut self, index: usize) -> Vec<usize> {
        self.poll_logs();
        let mut links: Vec<String> = Vec::new();
        for (_, event) in self.seen.iter().filter(|(i, _)| *i == index) {
            let peer = event.get("peer").to_owned();
            match event.event.as_str() {
                "LINK_UP" => links.push(peer),
                "LINK_DOWN" => links.retain(|link| *link != peer),
                _ => {}
            }
        }
        self.peers().into_iter().filter(|peer| links.contains(&self.address(*peer).to_string())).collect()
    }

    /// Counts the events with that name since `mark`, on all nodes.
    pub(crate) fn count(&self, mark: usize, event: &str) -> usize {
        self.seen[mark..].iter().filter(|(_, e)| e.event == event).count()
    }

    /// Counts the distinct death ballots since `mark`. Every seed logs each of them.
    pub(crate) fn death_ballots(&mut self, mark: usize) -> usize {
        self.poll_logs();
        let proposals = self.seen[mark..].iter().filter(|(_, e)| e.event == "DEAD_PROPOSAL");
        let ballots: std::collections::BTreeSet<&str> = proposals.map(|(_, e)| e.get("ballot")).collect();
        ballots.len()
    }

    /// Keeps reading the logs for `time`, so that a test can then assert that an event did not occur.
    pub(crate) fn observe_for(&mut self, time: Duration) {
        let clock = Clock::start();
        while clock.now() < Instant::START + time {
            self.poll_logs();
            sleep_thread(super::common::POLL_INTERVAL);
        }
    }

    /// Asserts that no death was confirmed since `mark`.
    pub(crate) fn assert_no_deaths(&mut self, mark: usize) {
        self.poll_logs();
        let deaths: Vec<&str> = self.seen[mark..]
            .iter()
            .filter(|(_, e)| e.event == "DEAD_CONFIRMED")
            .map(|(_, e)| e.line.as_str())
            .collect();
        assert_eq!(deaths, Vec::<&str>::new(), "no death is confirmed");
    }

    /// Waits until a removed peer has rejoined. Returns the time from `moment` to the rejoin.
    pub(crate) fn wait_for_rejoin(&mut self, mark: usize, index: usize, moment: Timestamp) -> Duration {
        self.wait_for("the peer to rejoin", mark, &[index], |_, e| e.event == "JOINED");
        let peer_events = self.events_of(mark, index);
        let joined =
            peer_events.iter().rev().find(|e| e.event == "JOINED").expect("the wait saw a JOINED event");
        let declared =
            peer_events.iter().find(|e| e.event == "DECLARED_DEAD").expect("the peer logged its removal");
        assert!(
            joined.number("incarnation") > declared.number("incarnation"),
            "the peer rejoins with a higher incarnation"
        );
        joined.after(moment)
    }

    /// Waits until all `nodes` have the same view of `members` members. Returns the time from `moment` to the last one.
    pub(crate) fn wait_for_one_view(
        &mut self,
        nodes: &[usize],
        members: usize,
        moment: Timestamp,
    ) -> Duration {
        let mut latest: Vec<Option<(String, Duration)>> = Vec::new();
        let peers = self.peers();
        let count = self.lab.hosts.len();
        let nodes = nodes.to_vec();
        self.wait("one view", 0, |events| {
            latest = vec![None; count];
            for (index, event) in events {
                let is_view = if peers.contains(index) {
                    event.event == "VIEW"
                } else {
                    ["REGISTERED", "DEAD_CONFIRMED", "LEFT", "VIEW"].contains(&event.event.as_str())
                };
                if is_view {
                    latest[*index] = Some((event.get("epoch").to_owned(), event.after(moment)));
                }
            }
            let epochs: std::collections::BTreeSet<Option<&String>> =
                nodes.iter().map(|index| latest[*index].as_ref().map(|(epoch, _)| epoch)).collect();
            let full = |(index, e): &(usize, LogEvent)| {
                e.event == "VIEW"
                    && peers.contains(index)
                    && e.number("members") == Some(members as u64)
                    && epochs.contains(&Some(&e.get("epoch").to_owned()))
            };
            epochs.len() == 1 && events.iter().any(full)
        });
        nodes
            .iter()
            .filter_map(|index| latest[*index].as_ref())
            .map(|(_, after)| *after)
            .max()
            .unwrap_or_default()
    }
}
