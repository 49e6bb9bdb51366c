//! A model of Raft elections. A candidate wins only if its log is at least as up to date as a majority's.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::majority;
use coterie_common::message::SeedId;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{SeedHost, SimEvent, Simulation};
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// The interval of the Raft tick, which drives bootstrap, elections and retransmissions.
const LOG_TICK: Duration = Duration::from_millis(50);

/// The range of the randomised election timeout, in milliseconds.
const ELECTION_MS: std::ops::Range<u64> = 200..600;

impl Simulation {
    /// Runs one Raft tick: bootstraps seeds, checks the leader, and resends entries to lagging followers.
    pub(super) fn log_tick(&mut self) {
        self.after(LOG_TICK, SimEvent::LogTick);
        self.send_directory_states();
        (0..self.seeds.len()).for_each(|index| self.poll_bootstrap(index));
        let leader = self.leader();
        if let Some(leader) = leader.filter(|leader| self.is_too_busy_to_lead(*leader)) {
            self.tally.marks.hit("leaders_too_busy");
            return self.elect(Some(leader));
        }
        if let Some(leader) = leader.filter(|leader| self.followers(*leader).is_some()) {
            self.log.leaderless_since = None;
            for to in (0..self.seeds.len()).filter(|to| *to != leader).collect::<Vec<_>>() {
                let follower = &self.seeds[to];
                let replica = &self.seeds[leader].replica;
                let behind = replica.lags(follower.id) || follower.replica.committed < replica.committed;
                // Skip heartbeats that carry nothing new.
                let knows_leader =
                    follower.replica.leader == replica.leader && follower.replica.term == replica.term;
                if behind || !knows_leader {
                    self.send_append(leader, to);
                }
            }
            return;
        }
        let since = *self.log.leaderless_since.get_or_insert(self.now);
        let timeout = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        if self.now.since(since) >= timeout {
            self.elect(None);
        }
    }

    /// Returns whether CPU contention delays the leader's heartbeats beyond the election timeout. The delay counts from
    /// the election at the earliest, so each new leader on an overloaded machine gets a full timeout.
    fn is_too_busy_to_lead(&mut self, leader: usize) -> bool {
        let log_waits = self.plan.swarm.cpu_model.as_ref().is_some_and(|prices| prices.log_waits);
        let Some(machines) = self.load.machines.as_ref().filter(|_| log_waits) else { return false };
        let waits = machines.estimate_wait(Host::Seed(leader), self.now);
        if waits < Duration::from_millis(ELECTION_MS.start) {
            return false;
        }
        let timeout = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        waits.min(self.now.since(self.log.elected)) >= timeout
    }

    /// Returns the running seed with the highest term among those that consider themselves leader.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = (0..self.seeds.len()).filter(|i| {
            let seed = &self.seeds[*i];
            seed.process.is_running() && seed.replica.is_leader(seed.id)
        });
        leading.max_by_key(|i| self.seeds[*i].replica.term)
    }

    /// Returns the seeds that are connected to this seed, including itself, if they are a majority of the voters.
    pub(super) fn followers(&self, index: usize) -> Option<BTreeSet<SeedId>> {
        let reached: BTreeSet<SeedId> = (0..self.seeds.len())
            .filter(|other| {
                let seed = &self.seeds[*other];
                let connects = *other == index
                    || self.traffic.mesh.contains_key(&(index, *other))
                        && self
                            .traffic
                            .network
                            .connects(Host::Seed(index).address(), Host::Seed(*other).address());
                // A connection made while one seed was empty is rejected once that seed names a foreign cluster.
                let is_own = self.seeds[index].has_foreign_directory() == seed.has_foreign_directory();
                seed.process.is_running() && seed.participates && connects && is_own
            })
            .map(|other| self.seeds[other].id)
            .collect();
        let voters = self.seeds[index].replica.voters();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&reached).count() >= majority(set.len());
        (!voters.is_empty() && voters.iter().all(enough)).then_some(reached)
    }

    /// Holds an election in which `excluded` is not a candidate.
    pub(super) fn elect(&mut self, excluded: Option<usize>) {
        let mut candidates: Vec<usize> =
            (0..self.seeds.len()).filter(|index| Some(*index) != excluded).collect();
        candidates.shuffle(&mut self.rng);
        for candidate in candidates {
            let seed = &self.seeds[candidate];
            if !seed.process.is_running()
                || !seed.participates
                || !seed.replica.voters().iter().any(|set| set.contains(&seed.id))
            {
                continue;
            }
            let Some(group) = self.followers(candidate) else { continue };
            let fresh = seed.replica.freshness();
            let voters: BTreeSet<SeedId> = self
                .seeds
                .iter()
                .filter(|other| group.contains(&other.id) && other.replica.freshness() <= fresh)
                .map(|other| other.id)
                .collect();
            let enough = |set: &BTreeSet<SeedId>| set.intersection(&voters).count() >= majority(set.len());
            if seed.replica.voters().iter().all(enough) {
                return self.install_leader(candidate, &group);
            }
        }
    }

    /// Starts an election before the timeout. Only seeds that know that the leader is dead vote for the candidate.
    pub(super) fn campaign(&mut self, candidate: usize) {
        let term = self.seeds[candidate].replica.term;
        let fresh = self.seeds[candidate].replica.freshness();
        let Some(group) = self.followers(candidate) else { return self.fail_election(&[candidate]) };
        let votes = |seed: &&SeedHost| {
            group.contains(&seed.id)
                && seed.replica.dead_leader_term == term
                && seed.replica.freshness() <= fresh
        };
        let votes: BTreeSet<SeedId> = self.seeds.iter().filter(votes).map(|seed| seed.id).collect();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&votes).count() >= majority(set.len());
        if self.seeds[candidate].replica.voters().iter().all(enough) {
            self.tally.marks.hit("leaders_replaced_by_proof");
            self.install_leader(candidate, &group);
        } else {
            self.fail_election(&[candidate]);
        }
    }

    /// Moves these seeds to a new term without a leader, as after a split vote or a candidate's crash. A leader of an
    /// older term steps down when it learns of this term.
    pub(super) fn fail_election(&mut self, voters: &[usize]) {
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        for index in voters.iter().copied() {
            let seed = &mut self.seeds[index];
            if seed.process.is_running() && seed.participates && !seed.replica.voters().is_empty() {
                seed.replica.term = highest + 1;
                seed.replica.leader = None;
                self.tally.marks.hit("elections_without_winner");
                self.notify_leader(index);
            }
        }
    }

    fn install_leader(&mut self, winner: usize, group: &BTreeSet<SeedId>) {
        if self.plan.injected_bug == Some(InjectedBug::LogForgets) && self.log.committed > 20 {
            self.seeds.iter_mut().for_each(|seed| seed.replica.forget_last());
            self.log.committed -= 1;
        }
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        let term = highest + 1;
        for seed in self.seeds.iter_mut().filter(|seed| group.contains(&seed.id)) {
            // A seed that has voted in a term rejects leaders of older terms.
            seed.replica.term = term;
            seed.replica.leader = None;
        }
        let id = self.seeds[winner].id;
        self.seeds[winner].replica.become_leader(id, term);
        self.log.leaderless_since = None;
        self.log.elected = self.now;
        for index in (0..self.seeds.len()).filter(|i| group.contains(&self.seeds[*i].id)).collect::<Vec<_>>()
        {
            if self.seeds[index].process.is_running() {
                self.notify_leader(index);
            }
        }
        self.write(winner);
        self.replicate(winner);
    }
}
