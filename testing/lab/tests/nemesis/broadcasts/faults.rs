//! The nemesis of broadcasts. It injects one fault at a time, undoes it, and waits until the promise holds.
//!
//! A notice covers all earlier losses of its receiver. A single check at the end would therefore let the notice of a
//! later fault hide a silent loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_bench::logs::confirms;
use coterie_common::base::clock::{sleep_thread, time_including_suspend, wall};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};

use super::cluster::{Cluster, Kind, MEMBERS, SEED_HOST};
use super::member::{CYCLE, now};
use super::record::Record;
use crate::clients::random_duration;

/// The range of the time for which a fault lasts beyond any removal, in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 300..3_000;

/// The time limit for a removal, and for the promise to hold after a fault. A notice may take 30 s.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The number of removals after which the nemesis restarts a member, whose rejoin delay doubles with each.
const REMOVALS_MAX: usize = 3;

/// The share of its packets that a member loses in [`Fault::DropPackets`].
const LOSS_SHARE: f64 = 0.2;

/// A fault that the nemesis can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Kills the member with SIGKILL and restarts it.
    Kill,
    /// Makes the member leave right after a burst, and restarts it.
    Leave,
    /// Pauses the member until the seed has removed it.
    Pause,
    /// Drops all packets between the member and the other hosts, until the seed has removed it.
    Partition,
    /// Resets the member's connections with other members. It still answers the seed's probes.
    ResetLinks,
    /// Does the same while the seed is down. The promise must hold before the seed returns.
    ResetLinksWithoutSeed,
    /// Drops some of the packets that arrive at the member's host.
    DropPackets,
    /// Restores the seed from a backup, so that all members rejoin.
    Restore,
}

/// The faults that are aimed at a member.
const MEMBER_FAULTS: [Fault; 7] = [
    Fault::Kill,
    Fault::Leave,
    Fault::Pause,
    Fault::Partition,
    Fault::ResetLinks,
    Fault::ResetLinksWithoutSeed,
    Fault::DropPackets,
];

/// The nemesis of one cluster.
pub(super) struct Nemesis<'a> {
    cluster: Cluster<'a>,
    /// The removals of each host's member since its start.
    removals: BTreeMap<usize, usize>,
    /// The addresses that the seed has admitted since the last restore.
    admitted: BTreeSet<String>,
    rng: StdRng,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(cluster: Cluster<'a>, number: u64) -> Self {
        Nemesis {
            cluster,
            removals: BTreeMap::new(),
            admitted: BTreeSet::new(),
            rng: StdRng::seed_from_u64(number),
        }
    }

    /// Aims every fault at each kind of member in random order, and repeats that until `time` has passed.
    pub(super) fn run(mut self, time: Duration) -> Record {
        let end = time_including_suspend() + time;
        self.heal_and_check();
        assert_eq!(self.cluster.record.notice_count(), 0, "a healthy cluster raised a notice");
        loop {
            for (fault, host) in self.plan_round() {
                let victim = if host == SEED_HOST { "the seed" } else { self.cluster.name(host) };
                println!("{} ({}): {fault:?} at {victim}", wall(), now());
                let start = now();
                self.inject(fault, host);
                self.heal_and_check();
                if fault == Fault::Restore {
                    self.cluster.record.restores.push(start..now());
                }
                while let Some((&host, _)) = self.removals.iter().find(|(_, count)| **count >= REMOVALS_MAX) {
                    self.restart(host, Cluster::leave, Duration::ZERO);
                    self.heal_and_check();
                }
                self.cluster.record.check_duplicates().unwrap();
                println!("    {}", self.cluster.record.summary());
            }
            if time_including_suspend() >= end {
                return self.cluster.record;
            }
        }
    }

    /// Returns the faults of one round with their hosts.
    fn plan_round(&mut self) -> Vec<(Fault, usize)> {
        let mut round = vec![(Fault::Restore, SEED_HOST)];
        for kind in [Kind::Rust, Kind::Python, Kind::Http] {
            let hosts = MEMBERS.into_iter().filter(|member| member.1 == kind).map(|(host, _)| host);
            round.extend(MEMBER_FAULTS.map(|fault| (fault, hosts.clone().choose(&mut self.rng).unwrap())));
        }
        round.shuffle(&mut self.rng);
        round
    }

    /// Injects one fault. Undoes all of it but the firewall rules.
    fn inject(&mut self, fault: Fault, host: usize) {
        let duration = random_duration(&mut self.rng, DURATION_MS);
        match fault {
            Fault::Kill => self.restart(host, Cluster::kill, duration),
            Fault::Leave => self.restart(host, Cluster::leave, duration),
            Fault::Pause => {
                self.cluster.node(host).pause();
                self.wait_for_removal(host);
                sleep_thread(duration);
                self.cluster.node(host).resume();
            }
            Fault::Partition => {
                self.cluster.lab.deafen(host).unwrap();
                self.cluster.lab.silence(host).unwrap();
                self.wait_for_removal(host);
                sleep_thread(duration);
            }
            Fault::ResetLinks => self.reset_links(host, duration),
            Fault::ResetLinksWithoutSeed => {
                self.cluster.lab.kill(SEED_HOST).unwrap();
                self.reset_links(host, duration);
                self.heal_and_check();
                self.cluster.lab.start(SEED_HOST).unwrap();
            }
            Fault::DropPackets => {
                self.cluster.lab.drop_packets(host, LOSS_SHARE).unwrap();
                sleep_thread(duration);
            }
            Fault::Restore => {
                self.cluster.restore();
                self.admitted.clear();
                self.wait_for(|nemesis| match nemesis.admitted.len() {
                    count if count == MEMBERS.len() => Ok(()),
                    _ => Err(format!("only {:?} have rejoined", nemesis.admitted)),
                });
            }
        }
        let lab = &mut self.cluster.lab;
        assert!(lab.is_running(SEED_HOST), "the seed has exited: {}", lab.stderr(SEED_HOST));
    }

    fn restart(&mut self, host: usize, stop: fn(&mut Cluster<'a>, usize), downtime: Duration) {
        let kind = self.cluster.kind(host);
        stop(&mut self.cluster, host);
        sleep_thread(downtime);
        self.read_seed_log();
        self.removals.remove(&host);
        self.cluster.start_member(host, kind);
    }

    fn reset_links(&mut self, host: usize, duration: Duration) {
        for (other, _) in MEMBERS.into_iter().filter(|(other, _)| *other != host) {
            self.cluster.lab.forge_resets(host, other).unwrap();
            self.cluster.lab.forge_resets(other, host).unwrap();
        }
        sleep_thread(duration);
    }

    fn wait_for_removal(&mut self, host: usize) {
        let before = self.removals.get(&host).copied();
        self.wait_for(|nemesis| {
            let is_removed = nemesis.removals.get(&host).copied() > before;
            is_removed
                .then_some(())
                .ok_or_else(|| format!("{} is still a member", nemesis.cluster.name(host)))
        });
    }

    /// Removes the firewall rules, and waits until all members exchange messages again. Then waits until every message
    /// so far has been delivered or is covered by a notice.
    fn heal_and_check(&mut self) {
        self.cluster.lab.heal_all().unwrap();
        let healed_at = now();
        self.wait_for(|nemesis| nemesis.cluster.record.check_progress(healed_at, CYCLE));
        let connected_at = now();
        self.wait_for(|nemesis| nemesis.cluster.record.check_losses(connected_at));
    }

    fn wait_for(&mut self, check: impl Fn(&Self) -> Result<(), String>) {
        let deadline = time_including_suspend() + RECOVERY_TIME_MAX;
        loop {
            sleep_thread(POLL_INTERVAL);
            self.cluster.collect();
            self.read_seed_log();
            let Err(problem) = check(self) else { return };
            assert!(time_including_suspend() < deadline, "after {RECOVERY_TIME_MAX:?}, {problem}");
        }
    }

    fn read_seed_log(&mut self) {
        for (_, event) in self.cluster.lab.events() {
            if event.event == "REGISTERED" {
                self.admitted.insert(event.get("peer").to_owned());
            }
            for (host, _) in MEMBERS {
                if confirms(&event, self.cluster.lab.hosts[host].address) {
                    *self.removals.entry(host).or_default() += 1;
                }
            }
        }
    }
}
