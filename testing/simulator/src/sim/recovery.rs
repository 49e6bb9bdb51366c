//! A model of `--force-new-cluster`.
//!
//! The survivor waits for the leases, applies every entry on its disk, and continues as the only seed. Committed entries
//! that it lacks are lost. No seed is added afterwards, because the model of Raft sends no log without its first entry.

use std::rc::Rc;
use std::time::Duration;

use coterie_common::wire::message::SeedRecord;
use coterie_common::{Instant, Timestamp};
use coterie_peer::core::Peer;
use coterie_seed::core::registry::{successor_index, successor_of};

use super::Simulation;
use super::queue::SimEvent;
use super::seed_host::SeedHost;
use crate::check::observed::Observed;
use crate::check::truth::History;
use crate::model::host::Host;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

impl Simulation {
    /// Recovers the cluster from a seed that has every committed entry, if the peers' initial list has one.
    pub(super) fn recover_without_loss(&mut self) {
        let newest = self.seeds.iter().map(|seed| seed.replica.freshness()).max();
        let survivor = (0..self.plan.swarm.seeds).find(|index| {
            let seed = &self.seeds[*index];
            seed.is_intact()
                && Some(seed.replica.freshness()) == newest
                && seed.replica.written() >= self.raft.committed()
        });
        if let Some(survivor) = survivor {
            self.begin_recovery(survivor);
        }
    }

    /// Ends all seeds, and starts the wait of `survivor` for their leases. Does nothing if it cannot recover.
    pub(super) fn begin_recovery(&mut self, survivor: usize) {
        let seed = &self.seeds[survivor];
        let mut on_disk = seed.replica.clone();
        on_disk.crash();
        let registry = on_disk.replay();
        let configured = self.operator.lease();
        // The wait cannot cover a lease that neither the survivor's log nor its options have.
        let knows_longest_lease = registry.longest_lease(configured) >= self.operator.longest_lease();
        // The ground truth has the entries of the first cluster and of the latest successor only.
        let is_abandoned = on_disk.first_index() > 0 && seed.is_lost;
        if !seed.has_own_log()
            || !registry.seeds().contains_key(&seed.id)
            || !knows_longest_lease
            || is_abandoned
            || !self.operator.may_recover(self.now)
        {
            return;
        }
        self.apply_fault(&Fault::KillAllSeeds);
        self.seeds.iter_mut().for_each(|seed| seed.is_lost = true);
        let wait = match self.plan.injected_bug {
            Some(InjectedBug::RecoveryIgnoresLeases) => Duration::ZERO,
            Some(InjectedBug::RecoveryIgnoresConfiguredLease) => registry.lease(),
            _ => registry.longest_lease(configured),
        };
        if registry.lease() < self.checker.truth().registry().lease() {
            self.tally.marks.hit("recoveries_without_latest_lease");
        }
        if self.operator.has_recovered() {
            let is_successor = on_disk.first_index() > 0;
            self.tally.marks.hit(if is_successor {
                "recoveries_of_a_successor"
            } else {
                "recoveries_by_second_survivor"
            });
        }
        self.operator.begin_recovery();
        self.after(wait, SimEvent::RecoveryEnds { survivor });
    }

    /// Rewrites the data directory of `survivor`, and starts it as the only seed of the successor cluster.
    pub(super) fn end_recovery(&mut self, survivor: usize) {
        self.tally.marks.hit("clusters_recovered");
        self.discard_missing_entries(survivor);
        let log = &self.seeds[survivor].replica;
        for slot in log.entries_from(self.raft.committed()).map(|(_, slot)| Rc::clone(slot)) {
            self.checker.commit(self.now, &self.raft.commit_next(log, &slot));
        }
        let registry = self.checker.truth().registry().clone();
        let host = Host::Seed(survivor);
        let directory_id = self.operator.next_directory_id();
        let key = self.key_of(survivor).map(|key| key.public());
        let record =
            SeedRecord { address: host.address().to_string(), directory_id: Some(directory_id), key };
        let has_clock = self.plan.injected_bug != Some(InjectedBug::RecoveryIgnoresClock);
        let clock = if has_clock { self.now.since(Instant::START) } else { Duration::ZERO };
        let index = successor_index(registry.applied(), Timestamp::default().after(clock));
        let successor = successor_of(registry, record, index, Timestamp::default().after(clock));
        self.operator.end_recovery(self.now, successor.cluster());
        self.checker.truth_mut().recover(successor.clone());
        self.observe(&Observed::Recovered);
        self.raft.set_committed(index as usize + 1);
        self.seeds[survivor].recover(directory_id, successor);
        self.apply_fault(&Fault::Start(host));
    }

    /// Takes the ground truth back to the last committed entry that `survivor` has.
    fn discard_missing_entries(&mut self, survivor: usize) {
        let log = &self.seeds[survivor].replica;
        let kept = self.raft.committed_in(log);
        if kept == self.raft.committed() {
            return;
        }
        self.tally.marks.hit("recoveries_with_lost_entries");
        let history =
            History::of(log.entries_from(0).take(kept).map(|(index, slot)| slot.committed_at(index)));
        self.seeds.iter_mut().for_each(SeedHost::discard_starts);
        self.go_back(kept, history, &Observed::EntriesLost { entries: kept as u64 });
    }

    /// Returns whether a peer belongs to a successor that a second survivor has superseded. It cannot tell that seed from
    /// one that is listed by mistake, so it follows only after a majority of its list has been added again.
    pub(super) fn is_abandoned(&self, index: usize) -> bool {
        let registry = self.checker.truth().registry();
        self.peers[index].core.as_ref().and_then(Peer::cluster).is_some_and(|cluster| {
            self.operator.has_created(cluster)
                && registry.cluster() != Some(cluster)
                && !registry.predecessors().contains(&cluster)
        })
    }

    /// Restarts the abandoned peers, as the manual tells an operator to.
    pub(super) fn restart_abandoned_peers(&mut self) {
        for index in 0..self.peers.len() {
            if self.is_abandoned(index) {
                self.tally.marks.hit("abandoned_peers_restarted");
                self.apply_fault(&Fault::Kill(Host::Peer(index)));
                self.apply_fault(&Fault::Start(Host::Peer(index)));
            }
        }
    }
}
