//! The nemesis of the mixed cluster. It injects one fault at a time, undoes it, and waits until the cluster has
//! converged. The members' tags and services keep changing meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, time_including_suspend, wall};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, Desired, Kind, MEMBER_HOSTS, OPERATOR_HOST, SEED_HOSTS, kind_of, members_of};
use super::convergence::{wait_for, wait_for_convergence};
use super::observer::Observer;
use super::record::{Act, Record};
use crate::clients::random_duration;

/// The range of the time for which a fault lasts beyond any takeover, in milliseconds. It spans a short lease.
const DURATION_MS: std::ops::Range<u64> = 300..4_000;

/// The interval between two changes of the members' state during a fault.
const CHANGE_INTERVAL: Duration = Duration::from_millis(300);

/// The number of incarnations after which the nemesis restarts a member, whose rejoin delay doubles with each.
const INCARNATIONS_MAX: usize = 4;

/// The number of times that a peer's check may start to fail. The peer would hold a flapping service unhealthy.
const FAILURES_MAX: u32 = 2;

/// Something that happens to one process or its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    /// SIGKILL, and a restart.
    Kill,
    /// SIGTERM, and a restart.
    Stop,
    /// SIGSTOP, and SIGCONT. The command of a wrapper is not paused.
    Pause,
    /// All packets between the host and the other nodes are lost.
    Partition,
    /// The connections that the host opens fail. It still answers on those that other nodes open.
    CutOutgoing,
}

impl Harm {
    pub(super) fn apply(self, cluster: &mut Cluster<'_>, host: usize) {
        let others = (0..OPERATOR_HOST).filter(|other| *other != host);
        match self {
            Harm::Kill => cluster.kill(host),
            Harm::Stop => cluster.stop(host),
            Harm::Pause => cluster.process(host).pause(),
            Harm::Partition => others.for_each(|other| cluster.lab.partition(host, other).unwrap()),
            Harm::CutOutgoing => others.for_each(|other| cluster.lab.cut_outgoing(host, other).unwrap()),
        }
    }

    /// Undoes all of the harm but the firewall rules.
    pub(super) fn undo(self, cluster: &mut Cluster<'_>, host: usize) {
        match self {
            Harm::Kill | Harm::Stop => cluster.start_node(host),
            Harm::Pause => cluster.process(host).resume(),
            Harm::Partition | Harm::CutOutgoing => {}
        }
    }
}

/// A fault that the nemesis can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Harms the leader while it is of this kind.
    Leader(Kind, Harm),
    /// Harms a seed or a peer.
    Node(Kind, Harm),
    /// Kills all seeds and restarts them.
    KillAllSeeds,
    /// Partitions the seeds from each other. The members still reach them.
    SplitSeeds,
    /// Adds a seed while the leader reaches only two, which can end its lease early. Then removes another seed.
    MoveSeed,
    /// Erases a seed's disk, and replaces the seed.
    ReplaceSeed,
    /// Loses two seeds, and recovers the cluster from the third, whose log lacks the last leader.
    Recover,
    /// Recovers from one seed, loses it after a leader has acted, and recovers from another seed of the former cluster.
    RecoverTwice,
    /// Loses all seeds, and restores a backup that lacks the last leader.
    Restore,
}

pub(super) const FAULTS: [Fault; 25] = [
    Fault::Leader(Kind::Wrapper, Harm::Kill),
    Fault::Leader(Kind::Wrapper, Harm::Stop),
    Fault::Leader(Kind::Wrapper, Harm::Pause),
    Fault::Leader(Kind::Wrapper, Harm::Partition),
    Fault::Leader(Kind::Wrapper, Harm::CutOutgoing),
    Fault::Leader(Kind::Python, Harm::Kill),
    Fault::Leader(Kind::Python, Harm::Stop),
    Fault::Leader(Kind::Python, Harm::Pause),
    Fault::Leader(Kind::Python, Harm::Partition),
    Fault::Leader(Kind::Python, Harm::CutOutgoing),
    Fault::Node(Kind::Peer, Harm::Kill),
    Fault::Node(Kind::Peer, Harm::Pause),
    Fault::Node(Kind::Peer, Harm::Partition),
    Fault::Node(Kind::Peer, Harm::CutOutgoing),
    Fault::Node(Kind::Seed, Harm::Kill),
    Fault::Node(Kind::Seed, Harm::Pause),
    Fault::Node(Kind::Seed, Harm::Partition),
    Fault::Node(Kind::Seed, Harm::CutOutgoing),
    Fault::KillAllSeeds,
    Fault::SplitSeeds,
    Fault::MoveSeed,
    Fault::ReplaceSeed,
    Fault::Recover,
    Fault::RecoverTwice,
    Fault::Restore,
];

/// The nemesis of one cluster.
pub(super) struct Nemesis<'a> {
    cluster: Cluster<'a>,
    observer: Observer,
    /// The source of the order of the faults, which therefore does not depend on timing.
    order: StdRng,
    rng: StdRng,
    /// The IDs that each member has had since the nemesis last restarted it for their number.
    ids: BTreeMap<usize, BTreeSet<String>>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(cluster: Cluster<'a>, observer: Observer, number: u64) -> Self {
        let [order, rng] = [number, !number].map(StdRng::seed_from_u64);
        Nemesis { cluster, observer, order, rng, ids: BTreeMap::new() }
    }

    /// Injects the faults in random order, until each has run once and `time` has passed.
    pub(super) fn run(mut self, time: Duration) -> Record {
        let end = time_including_suspend() + time;
        let mut leader = self.converge();
        let mut round = Vec::new();
        while self.observer.record().faults.len() < FAULTS.len() || time_including_suspend() < end {
            if round.is_empty() {
                round = FAULTS.to_vec();
                round.shuffle(&mut self.order);
            }
            let fault = round.pop().unwrap();
            while matches!(fault, Fault::Leader(kind, _) if kind != kind_of(leader.host)) {
                self.restart(leader.host);
                leader = self.converge();
            }
            self.change_peer();
            let name = self.cluster.name(leader.host);
            println!("{}: {fault:?} while {name} leads with token {}", wall(), leader.leader.token);
            self.inject(fault, &leader);
            self.cluster.lab.heal_all().unwrap();
            let healed_at = time_including_suspend();
            leader = self.converge();
            println!("    converged after {:.1?}", time_including_suspend() - healed_at);
            self.observer.record().faults.push(fault);
        }
        std::mem::take(self.observer.record())
    }

    /// Waits until the cluster has converged, and returns an act of its leader. Fails at the first violation of safety.
    fn converge(&mut self) -> Act {
        let (leader, ids) = wait_for_convergence(&mut self.cluster, &mut self.observer);
        let record = self.observer.record();
        record.converged.push(leader.clone());
        record.check_safety().unwrap();
        record.check_exclusion().unwrap();
        for (host, id) in MEMBER_HOSTS.zip(ids) {
            self.ids.entry(host).or_default().insert(id);
        }
        let Some(host) = MEMBER_HOSTS.into_iter().find(|host| self.ids[host].len() >= INCARNATIONS_MAX)
        else {
            return leader;
        };
        self.restart(host);
        self.converge()
    }

    fn restart(&mut self, member: usize) {
        self.cluster.stop(member);
        self.cluster.start_node(member);
        self.ids.remove(&member);
    }

    /// Injects one fault while the author of `act` leads. Undoes all of it but the firewall rules.
    fn inject(&mut self, fault: Fault, act: &Act) {
        let mut seeds = self.cluster.seeds.clone();
        seeds.shuffle(&mut self.rng);
        let [first, second, third] = seeds[..] else { panic!("the seeds are {seeds:?}") };
        match fault {
            Fault::Leader(_, harm) => {
                self.harm(act.host, harm);
                self.wait_for_successor(act);
                self.hold();
                self.undo(act.host, harm);
            }
            Fault::Node(kind, harm) => {
                let host = members_of(kind).choose(&mut self.rng).copied().unwrap_or(first);
                self.harm(host, harm);
                self.hold();
                self.undo(host, harm);
            }
            Fault::KillAllSeeds => {
                seeds.iter().for_each(|seed| self.cluster.kill(*seed));
                self.hold();
                seeds.iter().for_each(|seed| self.cluster.start_node(*seed));
            }
            Fault::SplitSeeds => {
                seeds.iter().for_each(|seed| self.partition(*seed, &seeds));
                self.hold();
            }
            Fault::MoveSeed => {
                let spare = SEED_HOSTS.into_iter().find(|host| !seeds.contains(host)).unwrap();
                self.partition(act.host, &[third, spare]);
                self.hold();
                self.cluster.add_seed(spare, first);
                self.hold();
                self.cluster.remove_seed(second, first);
            }
            Fault::ReplaceSeed => {
                self.cluster.erase(first);
                self.hold();
                self.cluster.replace_seed(first, second);
            }
            Fault::Recover => {
                let former = self.cluster.cluster_id(first);
                self.partition(first, &seeds);
                let act = self.depose(act);
                self.lose_seeds(&act);
                self.cluster.recover(first, &former);
                self.finish_successor(first, &act);
            }
            Fault::RecoverTwice => {
                let former = self.cluster.cluster_id(first);
                seeds.iter().for_each(|seed| self.cluster.kill(*seed));
                self.cluster.recover(first, &former);
                let act = self.wait_for_successor(act);
                let act = self.depose(&act);
                self.lose_seeds(&act);
                self.cluster.recover(second, &former);
                // The members have followed the first successor, so they need a majority of their seeds to return.
                self.cluster.add_other_seeds(second);
                self.wait_for_successor(&act);
            }
            Fault::Restore => {
                let former = self.cluster.cluster_id(first);
                self.cluster.save_backup(second);
                let act = self.depose(act);
                self.lose_seeds(&act);
                self.cluster.erase(first);
                self.cluster.restore(first, &former);
                self.finish_successor(first, &act);
            }
        }
    }

    fn harm(&mut self, host: usize, harm: Harm) {
        harm.apply(&mut self.cluster, host);
    }

    fn undo(&mut self, host: usize, harm: Harm) {
        harm.undo(&mut self.cluster, host);
        if matches!(harm, Harm::Kill | Harm::Stop) {
            self.ids.remove(&host);
        }
    }

    fn partition(&mut self, host: usize, others: &[usize]) {
        for other in others.iter().filter(|other| **other != host) {
            self.cluster.lab.partition(host, *other).unwrap();
        }
    }

    /// Restarts the author of `act`, and returns an act of its successor.
    fn depose(&mut self, act: &Act) -> Act {
        self.restart(act.host);
        self.wait_for_successor(act)
    }

    /// Kills all seeds. Half of the time, it first cuts off the author of `act`, which then cannot learn of a new cluster.
    fn lose_seeds(&mut self, act: &Act) {
        self.cluster.lab.heal_all().unwrap();
        if self.rng.random() {
            self.harm(act.host, Harm::Partition);
        }
        SEED_HOSTS.for_each(|seed| self.cluster.kill(seed));
    }

    /// Waits until the new cluster's only `seed` has elected a leader, and then adds the other seeds.
    fn finish_successor(&mut self, seed: usize, act: &Act) {
        self.wait_for_successor(act);
        self.cluster.add_other_seeds(seed);
    }

    /// Waits until a leader acts that had not acted by the time of `deposed`. It does not rely on the order of tokens.
    fn wait_for_successor(&mut self, deposed: &Act) -> Act {
        let start = time_including_suspend();
        let earlier = self.observer.record().acts.iter().filter(|act| act.before <= deposed.before);
        let earlier: BTreeSet<_> = earlier.map(|act| act.leader.clone()).collect();
        wait_for(&format!("a successor of {:?}", deposed.leader), || {
            self.cluster.assert_running();
            self.change_state();
            let acts = self.observer.record().acts.iter().rev();
            let mut recent = acts.filter(|act| act.before > start);
            recent.find(|act| !earlier.contains(&act.leader)).cloned().ok_or_else(|| "none acts".to_owned())
        })
    }

    /// Keeps a fault for a random time.
    fn hold(&mut self) {
        let end = time_including_suspend() + random_duration(&mut self.rng, DURATION_MS);
        while time_including_suspend() < end {
            self.change_state();
            sleep_thread(CHANGE_INTERVAL);
        }
    }

    /// Changes what needs no command: a service's health, or any state of the Python member.
    fn change_state(&mut self) {
        let hosts: Vec<usize> = self.cluster.desired.keys().copied().collect();
        let host = *hosts.choose(&mut self.rng).unwrap();
        let before = self.cluster.desired[&host];
        let is_healthy = self.rng.random_bool(0.7);
        let failures = before.failures + u32::from(before.is_healthy && !is_healthy);
        if kind_of(host) == Kind::Python {
            let desired = self.next_desired(before);
            self.cluster.set_desired(host, Desired { is_healthy, ..desired });
        } else if failures <= FAILURES_MAX {
            self.cluster.set_desired(host, Desired { is_healthy, failures, ..before });
        }
    }

    /// Changes a peer's tag and maintenance mode.
    fn change_peer(&mut self) {
        let peer = *members_of(Kind::Peer).choose(&mut self.rng).unwrap();
        let desired = self.next_desired(self.cluster.desired[&peer]);
        self.cluster.change_peer(peer, desired);
        self.cluster.set_desired(peer, desired);
    }

    fn next_desired(&mut self, before: Desired) -> Desired {
        Desired { turn: before.turn + 1, is_draining: self.rng.random_bool(0.3), ..before }
    }
}
