//! The nemesis. It injects one fault at a time, waits, and then undoes it.

use std::process::{Command, Output};
use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::{Instant, Role};
use coterie_lab::{Lab, enter};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::clients::random_duration;
use super::common::program;
use super::history::History;

/// The range of a fault's duration in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 200..5_000;

/// The range of the pause between two faults in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 300..2_500;

/// The time limit for each step of a seed change.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(40);

/// The number of turns after which the nemesis stops waiting for a fault that the cluster keeps rejecting.
const TURNS_MAX: u32 = 6;

/// A fault that the nemesis can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// Kills a seed with SIGKILL and restarts it.
    Kill,
    /// Kills all seeds at once and restarts them.
    KillAll,
    /// Pauses a seed with SIGSTOP and resumes it.
    Pause,
    /// Disconnects a seed's host.
    Disconnect,
    /// Partitions the seeds into two groups. Clients still reach all seeds.
    Split,
    /// Drops the packets from the other seeds to one seed.
    Deaf,
    /// Drops the packets from one seed to the other seeds.
    Mute,
    /// Drops a third of the packets to one seed.
    Lose,
    /// Fills a seed's disk.
    FillDisk,
    /// Kills a peer and restarts it.
    KillPeer,
    /// Removes a seed, lets it run with its old data until it exits, and adds it again with an empty disk.
    Exchange,
}

/// All faults.
pub(crate) const FAULTS: [Fault; 11] = [
    Fault::Kill,
    Fault::KillAll,
    Fault::Pause,
    Fault::Disconnect,
    Fault::Split,
    Fault::Deaf,
    Fault::Mute,
    Fault::Lose,
    Fault::FillDisk,
    Fault::KillPeer,
    Fault::Exchange,
];

/// The nemesis of one lab.
pub(crate) struct Nemesis<'a> {
    lab: &'a mut Lab,
    history: &'a History,
    /// The host on which the clients and the operator's commands run.
    client_host: usize,
    rng: StdRng,
    /// The faults injected so far.
    pub(crate) done: Vec<Fault>,
}

impl<'a> Nemesis<'a> {
    pub(crate) fn new(lab: &'a mut Lab, history: &'a History, client_host: usize, number: u64) -> Self {
        Nemesis { lab, history, client_host, rng: StdRng::seed_from_u64(number), done: Vec::new() }
    }

    /// Injects faults until `time` has passed and each has run, and leaves the cluster healthy. It tries every fault
    /// once before it repeats any.
    pub(crate) fn run(&mut self, time: Duration) {
        let clock = Clock::start();
        let mut turn: Vec<Fault> = Vec::new();
        let mut turns = 0;
        while clock.now() < Instant::START + time
            || (turns < TURNS_MAX && FAULTS.iter().any(|fault| !self.done.contains(fault)))
        {
            if turn.is_empty() {
                turns += 1;
                turn = FAULTS.to_vec();
                turn.shuffle(&mut self.rng);
            }
            let Some(fault) = turn.pop() else { continue };
            if self.inject(fault) {
                self.done.push(fault);
            }
            let quiet = random_duration(&mut self.rng, QUIET_MS);
            sleep_thread(quiet);
        }
    }

    fn hold_fault(&mut self) {
        let time = random_duration(&mut self.rng, DURATION_MS);
        sleep_thread(time);
    }

    fn note(&self, description: &str) {
        self.history.note(description);
    }

    /// Injects one fault and undoes it. Returns false if the cluster rejected it.
    fn inject(&mut self, fault: Fault) -> bool {
        let mut has_run = true;
        let seeds = self.lab.with_role(Role::Seed);
        let seed = *seeds.choose(&mut self.rng).unwrap();
        let name = self.lab.hosts[seed].name.clone();
        self.note(&format!("{fault:?} {name}"));
        match fault {
            Fault::Kill => {
                self.lab.kill(seed).unwrap();
                self.hold_fault();
            }
            Fault::KillAll => {
                seeds.iter().for_each(|seed| self.lab.kill(*seed).unwrap());
                self.hold_fault();
            }
            Fault::Pause => {
                self.lab.pause(seed).unwrap();
                self.hold_fault();
                self.lab.resume(seed).unwrap();
            }
            Fault::Disconnect => {
                self.lab.disconnect(seed).unwrap();
                self.hold_fault();
                self.lab.connect(seed).unwrap();
            }
            Fault::Split => {
                let size = self.rng.random_range(1..seeds.len());
                let side: Vec<usize> = seeds.sample(&mut self.rng, size).copied().collect();
                for a in &side {
                    seeds
                        .iter()
                        .filter(|b| !side.contains(b))
                        .for_each(|b| self.lab.partition(*a, *b).unwrap());
                }
                self.hold_fault();
            }
            Fault::Deaf | Fault::Mute => {
                for other in seeds.iter().filter(|other| **other != seed) {
                    match fault {
                        Fault::Deaf => self.lab.cut(*other, seed).unwrap(),
                        _ => self.lab.cut(seed, *other).unwrap(),
                    }
                }
                self.hold_fault();
            }
            Fault::Lose => {
                self.lab.drop_packets(seed, 0.33).unwrap();
                self.hold_fault();
            }
            Fault::FillDisk => {
                self.lab.fill_disk(seed).unwrap();
                self.hold_fault();
                self.lab.free_disk(seed).unwrap();
            }
            Fault::KillPeer => {
                let peers = self.lab.with_role(Role::Peer);
                let others: Vec<usize> = peers.into_iter().filter(|peer| *peer != self.client_host).collect();
                let peer = *others.choose(&mut self.rng).unwrap();
                self.lab.kill(peer).unwrap();
                self.hold_fault();
            }
            Fault::Exchange => has_run = self.exchange(seed),
        }
        self.heal(fault, seed);
        has_run
    }

    /// Heals the network and restarts the nodes that this fault may have ended. Panics if any other node has exited.
    fn heal(&mut self, fault: Fault, seed: usize) {
        self.lab.heal_all().unwrap();
        let may_have_ended = |host: usize, role: Role| match fault {
            Fault::Kill | Fault::FillDisk => host == seed,
            Fault::KillAll | Fault::Exchange => role == Role::Seed,
            Fault::KillPeer => role == Role::Peer,
            Fault::Pause | Fault::Disconnect | Fault::Split | Fault::Deaf | Fault::Mute | Fault::Lose => {
                false
            }
        };
        for host in (0..self.lab.hosts.len()).filter(|host| *host != self.client_host).collect::<Vec<_>>() {
            if !self.lab.is_running(host) {
                let name = &self.lab.hosts[host].name;
                let role = self.lab.hosts[host].role;
                let stderr = self.lab.stderr(host);
                assert!(may_have_ended(host, role), "{name} ended under {fault:?}: {stderr}");
                self.note(&format!("start {}", self.lab.hosts[host].name));
                self.lab.start(host).unwrap();
            }
        }
        self.note("healed");
    }

    /// Replaces a seed with a new one at the same address. Returns false if the cluster rejects the removal.
    fn exchange(&mut self, seed: usize) -> bool {
        let own = self.lab.hosts[seed].address.to_string();
        let others: Vec<usize> =
            self.lab.with_role(Role::Seed).into_iter().filter(|other| *other != seed).collect();
        let keeps_running = self.rng.random_range(0..2) == 0;
        if !keeps_running {
            self.lab.kill(seed).unwrap();
        }
        let through = self.lab.hosts[*others.choose(&mut self.rng).unwrap()].address.to_string();
        if !self.remove(&own, &through) {
            return false;
        }
        self.note("removed");
        if self.rng.random_range(0..2) == 0 {
            // Restart another seed, possibly the leader, in the middle of the change.
            let other = *others.choose(&mut self.rng).unwrap();
            self.lab.kill(other).unwrap();
            self.lab.start(other).unwrap();
        }
        if !keeps_running {
            self.note("restart with the old data");
            self.lab.start(seed).unwrap();
        }
        self.wait("a removed seed to stop", |nemesis| !nemesis.lab.is_running(seed));
        self.lab.lose_disk(seed).unwrap();
        self.wait("a seed to be added", |nemesis| {
            nemesis.operator(&["seed-add", &own, "--seed", &through]).status.success()
                || nemesis.seeds(&through).iter().any(|seed| seed.starts_with(&own))
        });
        self.note("added");
        self.lab.start(seed).unwrap();
        self.wait("the new seed's vote", |nemesis| nemesis.seeds(&through).contains(&own));
        true
    }

    /// Removes a seed, and returns false if the seeds reject that. It repeats an undecided request, because the entry
    /// may be in the log.
    fn remove(&mut self, seed: &str, through: &str) -> bool {
        let mut is_removed = false;
        self.wait("the seed's removal or its rejection", |nemesis| {
            let output = nemesis.operator(&["seed-remove", seed, "--seed", through]);
            let stderr = String::from_utf8(output.stderr).unwrap();
            // A repeated request fails this way if the first one succeeded.
            is_removed = output.status.success() || stderr.contains("is not a seed of this cluster");
            if !is_removed {
                nemesis.note(&format!("not removed: {stderr}"));
            }
            is_removed || stderr.contains("remaining seeds are available")
        });
        is_removed
    }

    /// Returns the seeds in the status of the seed `through`. A non-voter has a note after its address.
    fn seeds(&mut self, through: &str) -> Vec<String> {
        let status = String::from_utf8(self.operator(&["status", "--seed", through]).stdout).unwrap();
        let seeds = status.lines().find_map(|line| line.strip_prefix("seeds "));
        seeds.into_iter().flat_map(|seeds| seeds.split(", ")).map(str::to_owned).collect()
    }

    fn wait(&mut self, description: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let clock = Clock::start();
        while !done(self) {
            assert!(
                clock.now() < Instant::START + CHANGE_TIME_MAX,
                "waited {CHANGE_TIME_MAX:?} for {description}"
            );
            sleep_thread(Duration::from_millis(100));
        }
    }

    /// Runs an operator's command on the clients' host.
    fn operator(&mut self, args: &[&str]) -> Output {
        let network = self.lab.network(self.client_host).unwrap();
        let run = || {
            enter(&network).expect("entering a namespace requires root");
            Command::new(program()).args(args).output().expect("the program runs")
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap())
    }
}
