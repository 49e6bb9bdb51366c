//! Who leads the seeds: a model of elections, in which nobody wins whose log lacks what a majority has on disk.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::majority;
use coterie_common::message::SeedId;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{Happening, SeedHost, World};
use crate::model::host::Host;
use crate::plan::planted_bug::PlantedBug;

/// How often the world looks after the seeds' logs: elections, repeats, who may begin.
const LOG_TICK: Duration = Duration::from_millis(50);

/// How long a cluster is without a leader after it has lost one: the election time-out and a draw.
const ELECTION_MS: std::ops::Range<u64> = 200..600;

impl World {
    /// Looks after the logs: who may begin, whether the leader still leads, who needs to be sent something again.
    pub(super) fn log_tick(&mut self) {
        self.after(LOG_TICK, Happening::LogTick);
        self.tell_directories();
        (0..self.seeds.len()).for_each(|index| self.begin_if_decided(index));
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
                // Heartbeats that say nothing new are left out.
                let knows_leader =
                    follower.replica.leader == replica.leader && follower.replica.term == replica.term;
                if behind || !knows_leader {
                    self.send_append(leader, to);
                }
            }
            return;
        }
        let since = *self.log.leaderless_since.get_or_insert(self.now);
        let patience = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        if self.now.since(since) >= patience {
            self.elect(None);
        }
    }

    /// Where work has a price, the log's heartbeats wait with everything else on a seed's machine: whoever gets no turn
    /// for longer than the others bear is voted out. Who has just been elected was heard then: where all seeds share a
    /// machine, the next is as busy, and has as long.
    fn is_too_busy_to_lead(&mut self, leader: usize) -> bool {
        let log_waits = self.plan.swarm.prices.as_ref().is_some_and(|prices| prices.log_waits);
        let Some(machines) = self.load.machines.as_ref().filter(|_| log_waits) else { return false };
        let waits = machines.wait(Host::Seed(leader), self.now);
        if waits < Duration::from_millis(ELECTION_MS.start) {
            return false;
        }
        let patience = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        waits.min(self.now.since(self.log.elected)) >= patience
    }

    /// The seed that leads in the highest term, as far as it knows itself.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = (0..self.seeds.len()).filter(|i| {
            let seed = &self.seeds[*i];
            seed.process.runs() && seed.replica.leads(seed.id)
        });
        leading.max_by_key(|i| self.seeds[*i].replica.term)
    }

    /// The seeds that a seed reaches both ways, itself among them, if they are a majority of the voters.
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
                // Connected with one that was empty, it is refused once that one says of which cluster it is.
                let is_own = self.seeds[index].is_mistaken() == seed.is_mistaken();
                seed.process.runs() && seed.takes_part && connects && is_own
            })
            .map(|other| self.seeds[other].id)
            .collect();
        let voters = self.seeds[index].replica.voters();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&reached).count() >= majority(set.len());
        (!voters.is_empty() && voters.iter().all(enough)).then_some(reached)
    }

    /// Holds an election, which `but` does not win.
    pub(super) fn elect(&mut self, but: Option<usize>) {
        let mut candidates: Vec<usize> = (0..self.seeds.len()).filter(|index| Some(*index) != but).collect();
        candidates.shuffle(&mut self.rng);
        for candidate in candidates {
            let seed = &self.seeds[candidate];
            if !seed.process.runs()
                || !seed.takes_part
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
                return self.crown(candidate, &group);
            }
        }
    }

    /// That seed stands for election, though the others have heard a leader a moment ago. Whoever knows that it is gone
    /// may vote all the same.
    pub(super) fn stand(&mut self, candidate: usize) {
        let term = self.seeds[candidate].replica.term;
        let fresh = self.seeds[candidate].replica.freshness();
        let Some(group) = self.followers(candidate) else { return self.elect_nobody(&[candidate]) };
        let votes = |seed: &&SeedHost| {
            group.contains(&seed.id) && seed.replica.gone_in == term && seed.replica.freshness() <= fresh
        };
        let votes: BTreeSet<SeedId> = self.seeds.iter().filter(votes).map(|seed| seed.id).collect();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&votes).count() >= majority(set.len());
        if self.seeds[candidate].replica.voters().iter().all(enough) {
            self.tally.marks.hit("leaders_replaced_by_proof");
            self.crown(candidate, &group);
        } else {
            self.elect_nobody(&[candidate]);
        }
    }

    /// These seeds vote in a new term, and nobody wins in it: the votes were split, or the candidate ended. Who leads
    /// in an older term leads no more once it hears of this one.
    pub(super) fn elect_nobody(&mut self, voters: &[usize]) {
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        for index in voters.iter().copied() {
            let seed = &mut self.seeds[index];
            if seed.process.runs() && seed.takes_part && !seed.replica.voters().is_empty() {
                seed.replica.term = highest + 1;
                seed.replica.leader = None;
                self.tally.marks.hit("elections_without_winner");
                self.tell_leader(index);
            }
        }
    }

    fn crown(&mut self, winner: usize, group: &BTreeSet<SeedId>) {
        if self.plan.planted_bug == Some(PlantedBug::LogForgets) && self.log.committed > 20 {
            self.seeds.iter_mut().for_each(|seed| seed.replica.forget_last());
            self.log.committed -= 1;
        }
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        let term = highest + 1;
        for seed in self.seeds.iter_mut().filter(|seed| group.contains(&seed.id)) {
            // Who has voted in a term takes nothing from a leader of an older one.
            seed.replica.term = term;
            seed.replica.leader = None;
        }
        let id = self.seeds[winner].id;
        self.seeds[winner].replica.lead(id, term);
        self.log.leaderless_since = None;
        self.log.elected = self.now;
        for index in (0..self.seeds.len()).filter(|i| group.contains(&self.seeds[*i].id)).collect::<Vec<_>>()
        {
            if self.seeds[index].process.runs() {
                self.tell_leader(index);
            }
        }
        self.write(winner);
        self.replicate(winner);
    }
}
