//! Generates clusters of mixed versions: the programs that the hosts start with, and upgrades and rollbacks.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use coterie_common::{Version, majority};
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;

/// The share of plans with mixed versions. In the others, every node supports the latest version throughout.
const IS_MIXED: f64 = 0.35;

/// The share of the mixed plans whose log begins below the oldest version.
const HAS_OUTDATED_LOG: f64 = 0.3;

/// Decides whether the plan with this RNG seed has mixed versions. If so, sets the old programs in `swarm` and returns
/// the additional faults, unsorted. No fault names a version above `latest`.
pub(super) fn generate(rng_seed: u64, swarm: &mut Swarm, latest: Version) -> Vec<(u64, Fault)> {
    let mut rng = ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ 6);
    if !rng.random_bool(IS_MIXED) {
        return Vec::new();
    }
    let old_seeds = [0.0, 0.5, 1.0, 1.0][rng.random_range(0..4)];
    let old_peers = rng.random_range(0.0..1.0);
    let seeds = (0..swarm.seeds + SPARE_SEEDS).map(|index| (Host::Seed(index), old_seeds));
    for (host, share) in seeds.chain((0..swarm.peers).map(|index| (Host::Peer(index), old_peers))) {
        if rng.random_bool(share) {
            swarm.old_programs.insert(host, old_version(&mut rng, latest));
        }
    }
    swarm.outdated_for = Duration::from_millis(rng.random_range(100..15_000));
    swarm.has_outdated_log = rng.random_bool(HAS_OUTDATED_LOG);
    let until = swarm.chaos.as_millis() as u64;
    let mut generator = Generator { rng, swarm, latest, until, faults: Vec::new() };
    generator.add_rollouts();
    generator.add_scattered();
    generator.faults.retain(|(at, _)| *at < until);
    generator.faults
}

/// Samples a version below `latest`.
fn old_version(rng: &mut ChaCha8Rng, latest: Version) -> Version {
    Version(rng.random_range(Version::OLDEST.0..latest.0))
}

/// Samples a version above the oldest.
fn new_version(rng: &mut ChaCha8Rng, latest: Version) -> Version {
    Version(old_version(rng, latest).0 + 1)
}

/// Collects the faults of one plan. All times are in milliseconds.
struct Generator<'a> {
    rng: ChaCha8Rng,
    swarm: &'a Swarm,
    latest: Version,
    until: u64,
    faults: Vec<(u64, Fault)>,
}

impl Generator<'_> {
    /// Adds up to one rollout per version. A rollout restarts every seed with a newer program and requests the upgrade.
    fn add_rollouts(&mut self) {
        let mut at = self.rng.random_range(0..self.until / 3);
        for version in (Version::OLDEST.0 + 1..=self.latest.0).map(Version) {
            if self.rng.random_bool(0.15) {
                continue;
            }
            at = self.restart_seeds(at, version);
            if self.rng.random_bool(0.2) {
                at = self.restart_seeds(at, Version(version.0 - 1));
                at = self.restart_seeds(at, version);
            }
            // Most network faults would get the request refused.
            if self.rng.random_bool(0.7) {
                self.faults.push((at, Fault::Heal));
            }
            at += self.rng.random_range(600..2_000);
            if self.rng.random_bool(0.6) {
                self.add_race(at, version);
            }
            for attempt in 0..self.rng.random_range(1..=3) {
                self.request_upgrade(at + attempt * 1_000, version);
            }
        }
    }

    /// Restarts the seeds one by one, and returns the time of the last start.
    fn restart_seeds(&mut self, mut at: u64, version: Version) -> u64 {
        let seeds = self.swarm.seeds;
        let mut order: Vec<usize> = (0..seeds).collect();
        order.shuffle(&mut self.rng);
        // The operator may forget the spare hosts, so that an old seed is added later.
        if self.rng.random_bool(0.7) {
            for spare in seeds..seeds + SPARE_SEEDS {
                self.restart(at, Host::Seed(spare), version);
            }
        }
        for seed in order {
            at += self.rng.random_range(0..self.until / 40);
            at = self.restart(at, Host::Seed(seed), version);
        }
        at
    }

    /// Restarts a node with another program, and returns the time of the start.
    fn restart(&mut self, at: u64, host: Host, version: Version) -> u64 {
        let started = at + self.rng.random_range(1..500);
        self.faults.extend([(at, Fault::Install(host, version)), (started, Fault::Start(host))]);
        started
    }

    fn request_upgrade(&mut self, at: u64, version: Version) {
        let seed = self.rng.random_range(0..self.swarm.seeds);
        self.faults.push((at, Fault::Upgrade(seed, version)));
    }

    /// Adds rollbacks, elections and changes of seeds that race with a request at `at` to upgrade to `version`.
    fn add_race(&mut self, at: u64, version: Version) {
        // If a majority is rolled back, the entry can commit only after old seeds have stored it.
        let mut seeds: Vec<Host> = (0..self.swarm.seeds).map(Host::Seed).collect();
        seeds.shuffle(&mut self.rng);
        let count =
            if self.rng.random_bool(0.6) { majority(seeds.len()) } else { self.rng.random_range(0..2) };
        for seed in seeds.into_iter().take(count) {
            let stopped = at - 10 + self.rng.random_range(0..12);
            // The leader does not notice a loss of power at once, and still counts on the seed's last statement.
            if self.rng.random_bool(0.9) {
                self.faults.push((stopped, Fault::PowerOff(seed)));
            }
            self.faults.push((stopped, Fault::Install(seed, Version(version.0 - 1))));
            self.faults.push((stopped + self.rng.random_range(1..3_000), Fault::Start(seed)));
        }
        for _ in 0..self.rng.random_range(0..4) {
            let seed = self.rng.random_range(0..self.swarm.seeds);
            let fault = match self.rng.random_range(0..6) {
                0 => Fault::AddSeed(self.swarm.seeds + self.rng.random_range(0..SPARE_SEEDS)),
                1 => Fault::RemoveSeed(seed),
                // A paused seed falls behind, and may learn of the upgrade from a snapshot.
                2 => Fault::Pause(Host::Seed(seed), Duration::from_millis(self.rng.random_range(20..5_000))),
                _ => Fault::DeposeLeader,
            };
            let within = if self.rng.random_bool(0.5) { 20 } else { 800 };
            self.faults.push((at - 10 + self.rng.random_range(0..within), fault));
        }
    }

    /// Adds restarts with any program, and requests for an upgrade, at any time.
    fn add_scattered(&mut self) {
        for _ in 0..self.rng.random_range(0..16) {
            let at = self.rng.random_range(100..self.until);
            let version = Version(self.rng.random_range(Version::OLDEST.0..=self.latest.0));
            let seed = self.rng.random_range(0..self.swarm.seeds + SPARE_SEEDS);
            let peer = self.rng.random_range(0..self.swarm.peers);
            match self.rng.random_range(0..4) {
                0 => {
                    self.restart(at, Host::Seed(seed), version);
                }
                1 => {
                    let target = new_version(&mut self.rng, self.latest);
                    self.request_upgrade(at, target);
                }
                _ => {
                    if self.rng.random_bool(0.5) {
                        self.faults.push((at - 100, Fault::Leave(peer)));
                    }
                    self.restart(at, Host::Peer(peer), version);
                }
            }
        }
    }
}
