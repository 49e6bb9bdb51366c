//! The nemesis of a shard group. It aims one fault at a time at a worker or at the seeds, undoes it, and waits until the
//! shards are balanced again.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::{Address, Role};
use coterie_lab::Lab;
use coterie_local_cluster::NodeProcess;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::SHARDS;
use super::group::Group;
use super::store::Store;
use super::worker::{self, KINDS, Kind};
use crate::clients::random_duration;

/// The range of the time for which a fault lasts beyond any takeover, in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 100..1_000;

/// The time for which every shard must keep its owner, so that the group counts as balanced.
const STABLE_TIME: Duration = Duration::from_millis(300);

/// The time limit for a takeover, and for a healed cluster to be balanced.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

/// The number of removals after which the nemesis restarts a worker. Its rejoin delay doubles with each, and would reach
/// [`RECOVERY_TIME_MAX`] at the eighth.
const REMOVALS_MAX: u32 = 5;

/// The range of the time for which a worker's work keeps failing after the takeover, in milliseconds. It can cover two
/// retries.
const FAILURE_MS: std::ops::Range<u64> = 2_000..6_000;

/// The longest pause of a failing shard, with its rounding.
const PAUSE_MAX: Duration = Duration::from_secs(61);

/// The number of processes that a crash loop starts on new ports.
const CRASH_LOOP_STARTS: u16 = 4;

/// The time for which each of them runs as a candidate. Several fit into one lease.
const CRASH_LOOP_RUN_TIME: Duration = Duration::from_millis(200);

/// The interval at which the nemesis reads the writes or the group while it waits.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A fault that the nemesis can inject. Each is aimed at one worker.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Kills the worker with SIGKILL and restarts it at the same address.
    Kill,
    /// Pauses the worker with SIGSTOP and resumes it.
    Pause,
    /// Drops all packets between the worker and the other hosts.
    Partition,
    /// Makes the running worker seem to refuse the connections of all other hosts.
    ForgeResets,
    /// Partitions the worker, and at once restarts all seeds. They forget their grants.
    PartitionAndRestartSeeds,
    /// Cuts the worker's connections to the seeds. It still answers their probes.
    CutOutgoing,
    /// Makes the worker drain, and then end the drain.
    Drain,
    /// Makes the worker withdraw, and then join the group again.
    Withdraw,
    /// Makes the worker leave the cluster, and restarts it.
    Leave,
    /// Drains the worker and at once kills a seed, so that the shards move while the seeds change their leader.
    DrainAndKillSeed,
    /// Kills all seeds and restarts them.
    KillAllSeeds,
    /// Drops all packets between the worker and one seed, and between that seed and the other seeds.
    PartitionSeed,
    /// Makes the work fail on each of the worker's shards, so that it releases them without a request.
    FailWork,
    /// Kills the worker several times, and restarts it under the same name on a new port each time.
    CrashLoop,
}

impl Fault {
    /// Returns whether the seeds can remove the worker while it keeps running.
    fn may_remove_live_worker(self) -> bool {
        use Fault::{CutOutgoing, ForgeResets, Partition, PartitionAndRestartSeeds, Pause};
        matches!(self, Pause | Partition | ForgeResets | PartitionAndRestartSeeds | CutOutgoing)
    }
}

const FAULTS: [Fault; 14] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::ForgeResets,
    Fault::PartitionAndRestartSeeds,
    Fault::CutOutgoing,
    Fault::Drain,
    Fault::Withdraw,
    Fault::Leave,
    Fault::DrainAndKillSeed,
    Fault::KillAllSeeds,
    Fault::PartitionSeed,
    Fault::FailWork,
    Fault::CrashLoop,
];

/// The nemesis of one lab, and the workers that it runs there.
pub(super) struct Nemesis<'a> {
    lab: &'a mut Lab,
    store: &'a mut Store,
    /// The seeds' lease.
    lease: Duration,
    /// The lease that each worker asks for at its join, by host.
    own_leases: BTreeMap<usize, Option<Duration>>,
    /// The workers by host.
    workers: BTreeMap<usize, (Kind, NodeProcess)>,
    /// The faults that may have removed each worker since its start, by host.
    removals: BTreeMap<usize, u32>,
    /// The time by which the pauses of all failing shards have ended.
    pauses_end: Duration,
    /// Whether the seeds have marked a process of a crash loop as unreachable.
    has_seen_mark: bool,
    rng: StdRng,
}

impl<'a> Nemesis<'a> {
    /// Starts the seeds and the workers.
    pub(super) fn start(
        lab: &'a mut Lab,
        store: &'a mut Store,
        lease: Duration,
        own_leases: &[Option<Duration>],
        number: u64,
    ) -> Self {
        lab.with_role(Role::Seed).into_iter().for_each(|seed| lab.start(seed).expect("the seed starts"));
        let own_leases: BTreeMap<usize, Option<Duration>> =
            lab.with_role(Role::Peer).into_iter().zip(own_leases.iter().copied()).collect();
        let hosts = lab.with_role(Role::Peer).into_iter().zip(KINDS);
        let workers = hosts
            .map(|(host, kind)| (host, (kind, worker::start(lab, host, kind, own_leases[&host]))))
            .collect();
        Nemesis {
            lab,
            store,
            lease,
            own_leases,
            workers,
            removals: BTreeMap::new(),
            pauses_end: Duration::ZERO,
            has_seen_mark: false,
            rng: StdRng::seed_from_u64(number),
        }
    }

    /// Aims every fault at a Rust worker and at a Python worker in random order, and repeats that until `time` has passed.
    pub(super) fn run(mut self, time: Duration) {
        let end = time_including_suspend() + time;
        self.wait_for_balance();
        loop {
            for (fault, host) in self.plan_round() {
                let (kind, address) = (self.workers[&host].0, self.address(host));
                println!("{:.3?}: {fault:?} at {kind:?} worker {address}", time_including_suspend());
                self.inject(fault, host);
                self.lab.heal_all().unwrap();
                self.order(host, "");
                self.wait_for_balance();
                if fault.may_remove_live_worker() {
                    self.count_removal(host);
                }
            }
            if time_including_suspend() >= end {
                return assert!(self.has_seen_mark, "the seeds marked no process of a crash loop");
            }
        }
    }

    /// Counts a removal of a worker, and restarts the worker before its rejoin delay grows too long.
    fn count_removal(&mut self, host: usize) {
        let removals = self.removals.entry(host).or_default();
        *removals += 1;
        if *removals == REMOVALS_MAX {
            println!("{:.3?}: restart of worker {}", time_including_suspend(), self.address(host));
            self.inject(Fault::Kill, host);
            self.wait_for_balance();
        }
    }

    /// Returns the faults of one round with their hosts. The workers of one language take turns, so that each has a
    /// planned move.
    fn plan_round(&mut self) -> Vec<(Fault, usize)> {
        let (rust, python): (Vec<usize>, Vec<usize>) =
            self.workers.keys().partition(|host| self.workers[*host].0 == Kind::Rust);
        let mut round = Vec::new();
        for mut hosts in [rust, python] {
            hosts.shuffle(&mut self.rng);
            round.extend(FAULTS.into_iter().zip(hosts.into_iter().cycle()));
        }
        round.shuffle(&mut self.rng);
        round
    }

    fn address(&self, host: usize) -> String {
        self.lab.hosts[host].address.to_string()
    }

    /// Waits until the shards are balanced. Panics if they stay unbalanced, or if a node has failed.
    fn wait_for_balance(&mut self) {
        let workers: Vec<String> = self.workers.keys().map(|host| self.address(*host)).collect();
        // A worker gets a shard back only after its pause.
        let deadline = time_including_suspend().max(self.pauses_end) + RECOVERY_TIME_MAX;
        loop {
            let since = worker::now();
            let balance = self.store.collect(STABLE_TIME).check_balance(since, SHARDS, &workers);
            self.assert_nodes_run();
            if balance.is_ok() || time_including_suspend() > deadline {
                return balance.expect("a healthy cluster balances its shards");
            }
        }
    }

    fn assert_nodes_run(&mut self) {
        for (host, (_, process)) in &mut self.workers {
            let output = std::fs::read_to_string(worker::output_path(self.lab, *host)).unwrap();
            let has_failed = output.contains("panicked") || output.contains("Traceback");
            assert!(process.is_alive() && !has_failed, "a worker failed: {output}");
        }
        for seed in self.lab.with_role(Role::Seed) {
            assert!(self.lab.is_running(seed), "a seed exited: {}", self.lab.stderr(seed));
        }
    }

    /// Keeps a fault until other workers write to all shards of the worker on `host`, and a little longer.
    fn hold_until_takeover(&mut self, host: usize) {
        let (address, deadline) = (self.address(host), time_including_suspend() + RECOVERY_TIME_MAX);
        while self.store.collect(POLL_INTERVAL).is_last_writer(&address) {
            assert!(time_including_suspend() < deadline, "no other worker took the shards of {address}");
        }
        self.hold();
    }

    fn hold(&mut self) {
        self.store.collect(random_duration(&mut self.rng, DURATION_MS));
    }

    /// Injects one fault. Undoes all of it but the firewall rules and the worker's order.
    fn inject(&mut self, fault: Fault, host: usize) {
        let others: Vec<usize> = (0..self.lab.hosts.len()).filter(|other| *other != host).collect();
        let seeds = self.lab.with_role(Role::Seed);
        let seed = *seeds.choose(&mut self.rng).unwrap();
        match fault {
            Fault::Kill => {
                self.process(host).kill();
                self.hold_until_takeover(host);
                self.restart_worker(host);
            }
            Fault::Pause => {
                self.process(host).pause();
                self.hold_until_takeover(host);
                self.process(host).resume();
            }
            Fault::Partition => {
                self.partition(host, &others);
                self.hold_until_takeover(host);
            }
            Fault::ForgeResets => {
                others.iter().for_each(|other| self.lab.forge_resets(*other, host).unwrap());
                self.hold_until_takeover(host);
            }
            Fault::PartitionAndRestartSeeds => {
                self.partition(host, &others);
                seeds.iter().for_each(|seed| self.lab.kill(*seed).unwrap());
                seeds.iter().for_each(|seed| self.lab.start(*seed).unwrap());
                self.hold_until_takeover(host);
            }
            Fault::CutOutgoing => {
                seeds.iter().for_each(|seed| self.lab.cut_outgoing(host, *seed).unwrap());
                self.hold_until_takeover(host);
            }
            Fault::Drain => self.hand_over(host, "drain"),
            Fault::Withdraw => self.hand_over(host, "withdraw"),
            Fault::Leave => {
                self.hand_over(host, "leave");
                assert_eq!(
                    self.process(host).wait_or_kill(RECOVERY_TIME_MAX),
                    Some(0),
                    "the worker's exit code"
                );
                self.order(host, "");
                self.restart_worker(host);
            }
            Fault::DrainAndKillSeed => {
                self.order(host, "drain");
                self.lab.kill(seed).unwrap();
                self.hold_until_takeover(host);
                self.lab.start(seed).unwrap();
            }
            Fault::KillAllSeeds => {
                seeds.iter().for_each(|seed| self.lab.kill(*seed).unwrap());
                self.hold();
                seeds.iter().for_each(|seed| self.lab.start(*seed).unwrap());
            }
            Fault::PartitionSeed => {
                let rest: Vec<usize> =
                    seeds.into_iter().filter(|other| *other != seed).chain([host]).collect();
                self.partition(seed, &rest);
                self.hold();
            }
            Fault::FailWork => self.fail_work(host),
            Fault::CrashLoop => self.crash_loop(host),
        }
    }

    /// Checks that the shards of a failing worker reach the others, and that it retries them only after pauses.
    fn fail_work(&mut self, host: usize) {
        let name = self.address(host);
        let path = worker::failure_path(self.lab.path(), &name);
        std::fs::write(&path, "").unwrap();
        let since = worker::now();
        self.hold_until_takeover(host);
        self.store.collect(random_duration(&mut self.rng, FAILURE_MS));
        let until = worker::now();
        std::fs::remove_file(&path).unwrap();
        self.pauses_end = time_including_suspend() + PAUSE_MAX;
        self.store.collect(STABLE_TIME).check_pauses(&name, since, until).unwrap();
    }

    /// Checks that the dead and the running processes of one worker together keep at most one share.
    fn crash_loop(&mut self, host: usize) {
        // The previous fault can let a lease lapse after the shards looked balanced. Its worker is then no candidate
        // for a while, so each share is larger.
        self.store.collect(self.lease);
        self.wait_for_balance();
        let (kind, usual) = (self.workers[&host].0, self.lab.hosts[host].address);
        let mut addresses = vec![usual];
        for start in 1..=CRASH_LOOP_STARTS {
            self.kill_and_await_detection(host, &addresses);
            let address = Address::new(usual.ip(), usual.port() + 100 * start);
            addresses.push(address);
            *self.process(host) = worker::start_at(self.lab, host, kind, self.own_leases[&host], address);
            self.watch_share(&addresses, |group| group.has_candidate(address));
            let end = time_including_suspend() + CRASH_LOOP_RUN_TIME;
            self.watch_share(&addresses, |_| time_including_suspend() >= end);
        }
        self.kill_and_await_detection(host, &addresses);
        self.restart_worker(host);
    }

    /// Kills the process at the last of `addresses`. Until the seeds have marked or removed it, they cannot tell it from
    /// a live namesake, which has a share of its own.
    fn kill_and_await_detection(&mut self, host: usize, addresses: &[Address]) {
        let address = *addresses.last().unwrap();
        self.process(host).kill();
        let group =
            self.watch_share(addresses, |it| it.is_unreachable(address) || !it.has_candidate(address));
        self.has_seen_mark |= group.is_unreachable(address);
    }

    /// Reads the group until it `is_wanted`. Panics if the processes at `addresses` ever keep more than one share.
    fn watch_share(&mut self, addresses: &[Address], is_wanted: impl Fn(&Group) -> bool) -> Group {
        let share = SHARDS.div_ceil(KINDS.len() as u32);
        let deadline = time_including_suspend() + RECOVERY_TIME_MAX;
        loop {
            let group = Group::read(self.lab);
            assert!(
                time_including_suspend() < deadline,
                "the crash loop of {addresses:?} is stuck at {group:?}"
            );
            if let Some(group) = group {
                assert!(
                    group.kept_by(addresses) <= share,
                    "{addresses:?} keep over {share} shards: {group:?}"
                );
                if is_wanted(&group) {
                    return group;
                }
            }
            self.store.collect(POLL_INTERVAL);
        }
    }

    fn process(&mut self, host: usize) -> &mut NodeProcess {
        &mut self.workers.get_mut(&host).unwrap().1
    }

    fn restart_worker(&mut self, host: usize) {
        self.removals.remove(&host);
        *self.process(host) = worker::start(self.lab, host, self.workers[&host].0, self.own_leases[&host]);
    }

    fn order(&self, host: usize, order: &str) {
        std::fs::write(worker::order_path(self.lab.path(), &self.address(host)), order).unwrap();
    }

    fn hand_over(&mut self, host: usize, order: &str) {
        self.order(host, order);
        self.hold_until_takeover(host);
    }

    fn partition(&mut self, host: usize, others: &[usize]) {
        others.iter().for_each(|other| self.lab.partition(host, *other).unwrap());
    }
}
