//! The nemesis of an election. It aims one fault at a time at the leader or at the seeds, and then undoes it.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::{sleep_thread, time_including_suspend};
use coterie_lab::Lab;
use coterie_local_cluster::NodeProcess;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::candidate;
use super::record::Write;
use super::store::Store;
use crate::clients::random_duration;
use crate::common::POLL_INTERVAL;

/// The range of the time for which a fault lasts beyond any takeover, in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 100..1_500;

/// The range of the pause between two faults in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 300..1_500;

/// The longest time for which a fault of the leader waits for a takeover. It exceeds the default lease by 10 s.
const TAKEOVER_TIME_MAX: Duration = Duration::from_secs(20);

/// The time limit for a healed cluster to have a leader that writes.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

/// A fault that the nemesis can inject.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Kills the leader with SIGKILL and restarts it at the same address.
    KillLeader,
    /// Pauses the leader with SIGSTOP and resumes it.
    PauseLeader,
    /// Drops all packets between the leader and the other hosts.
    PartitionLeader,
    /// Makes the running leader seem to refuse the connections of all other hosts.
    ForgeResets,
    /// Partitions the leader, and at once restarts all seeds. They forget their grants.
    PartitionLeaderAndRestartSeeds,
    /// Asks the leader to resign.
    Resign,
    /// Kills a seed with SIGKILL and restarts it.
    KillSeed,
    /// Kills all seeds and restarts them.
    KillAllSeeds,
    /// Drops all packets between the leader and one seed, and between that seed and the other seeds.
    PartitionSeed,
}

const FAULTS: [Fault; 9] = [
    Fault::KillLeader,
    Fault::PauseLeader,
    Fault::PartitionLeader,
    Fault::ForgeResets,
    Fault::PartitionLeaderAndRestartSeeds,
    Fault::Resign,
    Fault::KillSeed,
    Fault::KillAllSeeds,
    Fault::PartitionSeed,
];

/// The nemesis of one lab, and the candidates that it runs there.
pub(super) struct Nemesis<'a> {
    lab: &'a mut Lab,
    store: &'a Store,
    /// The candidates by host.
    candidates: BTreeMap<usize, NodeProcess>,
    /// The lease that each candidate asks for at its join, by host.
    own_leases: BTreeMap<usize, Option<Duration>>,
    rng: StdRng,
}

impl<'a> Nemesis<'a> {
    /// Starts the seeds and the candidates.
    pub(super) fn start(
        lab: &'a mut Lab,
        store: &'a Store,
        own_leases: &[Option<Duration>],
        number: u64,
    ) -> Self {
        lab.with_role(Role::Seed).into_iter().for_each(|seed| lab.start(seed).expect("the seed starts"));
        let own_leases: BTreeMap<usize, Option<Duration>> =
            lab.with_role(Role::Peer).into_iter().zip(own_leases.iter().copied()).collect();
        let candidates =
            own_leases.iter().map(|(host, lease)| (*host, candidate::start(lab, *host, *lease))).collect();
        Nemesis { lab, store, candidates, own_leases, rng: StdRng::seed_from_u64(number) }
    }

    /// Injects every fault once in random order, and repeats that until `time` has passed.
    pub(super) fn run(mut self, time: Duration) {
        let end = time_including_suspend() + time;
        let mut faults = FAULTS;
        loop {
            faults.shuffle(&mut self.rng);
            for fault in faults {
                let write = self.wait_for_leader();
                println!(
                    "{:.3?}: {fault:?} while {} leads with token {}",
                    write.after, write.member, write.token
                );
                self.inject(fault, &write);
                self.lab.heal_all().unwrap();
                sleep_thread(random_duration(&mut self.rng, QUIET_MS));
            }
            if self.wait_for_leader().after >= end {
                return;
            }
        }
    }

    /// Waits until the store accepts a new write, and returns it. Panics if a node has exited.
    fn wait_for_leader(&mut self) -> Write {
        let start = time_including_suspend();
        let write = self.wait_for_write(RECOVERY_TIME_MAX, |write| write.before > start);
        for (host, process) in &mut self.candidates {
            let output = std::fs::read_to_string(candidate::output_path(self.lab, *host)).unwrap();
            assert!(process.is_alive() && !output.contains("panicked"), "a candidate failed: {output}");
        }
        for seed in self.lab.with_role(Role::Seed) {
            assert!(self.lab.is_running(seed), "a seed exited: {}", self.lab.stderr(seed));
        }
        write.expect("a healthy cluster has a leader")
    }

    fn wait_for_write(&self, time_limit: Duration, is_wanted: impl Fn(&Write) -> bool) -> Option<Write> {
        let deadline = time_including_suspend() + time_limit;
        loop {
            let write = self.store.last_accepted().filter(&is_wanted);
            if write.is_some() || time_including_suspend() > deadline {
                return write;
            }
            sleep_thread(POLL_INTERVAL);
        }
    }

    /// Keeps a fault until the writer of `deposed` has a successor, and a little longer.
    fn hold_until_takeover(&mut self, deposed: &Write) {
        if self.wait_for_write(TAKEOVER_TIME_MAX, |write| write.token > deposed.token).is_none() {
            println!("no takeover within {TAKEOVER_TIME_MAX:?}");
        }
        self.hold();
    }

    fn hold(&mut self) {
        sleep_thread(random_duration(&mut self.rng, DURATION_MS));
    }

    /// Injects one fault while the writer of `write` leads. Undoes all of it but the firewall rules.
    fn inject(&mut self, fault: Fault, write: &Write) {
        let is_writer =
            |host: &usize| write.member.starts_with(&format!("{}#", self.lab.hosts[*host].address));
        let leader = self.candidates.keys().copied().find(is_writer).expect("a candidate wrote");
        let others: Vec<usize> = (0..self.lab.hosts.len()).filter(|host| *host != leader).collect();
        let seeds = self.lab.with_role(Role::Seed);
        let seed = *seeds.choose(&mut self.rng).unwrap();
        match fault {
            Fault::KillLeader => {
                self.candidates.get_mut(&leader).unwrap().kill();
                self.hold_until_takeover(write);
                self.candidates.insert(leader, candidate::start(self.lab, leader, self.own_leases[&leader]));
            }
            Fault::PauseLeader => {
                self.candidates.get_mut(&leader).unwrap().pause();
                self.hold_until_takeover(write);
                self.candidates.get_mut(&leader).unwrap().resume();
            }
            Fault::PartitionLeader => {
                self.partition(leader, &others);
                self.hold_until_takeover(write);
            }
            Fault::ForgeResets => {
                others.iter().for_each(|other| self.lab.forge_resets(*other, leader).unwrap());
                self.hold_until_takeover(write);
            }
            Fault::PartitionLeaderAndRestartSeeds => {
                self.partition(leader, &others);
                seeds.iter().for_each(|seed| self.lab.kill(*seed).unwrap());
                seeds.iter().for_each(|seed| self.lab.start(*seed).unwrap());
                self.hold_until_takeover(write);
            }
            Fault::Resign => {
                std::fs::write(candidate::resignation_path(self.lab.path()), "").unwrap();
                self.hold_until_takeover(write);
            }
            Fault::KillSeed => self.restart(&[seed]),
            Fault::KillAllSeeds => self.restart(&seeds),
            Fault::PartitionSeed => {
                let rest: Vec<usize> =
                    seeds.into_iter().filter(|other| *other != seed).chain([leader]).collect();
                self.partition(seed, &rest);
                self.hold();
            }
        }
    }

    fn partition(&mut self, host: usize, others: &[usize]) {
        others.iter().for_each(|other| self.lab.partition(host, *other).unwrap());
    }

    fn restart(&mut self, seeds: &[usize]) {
        seeds.iter().for_each(|seed| self.lab.kill(*seed).unwrap());
        self.hold();
        seeds.iter().for_each(|seed| self.lab.start(*seed).unwrap());
    }
}
