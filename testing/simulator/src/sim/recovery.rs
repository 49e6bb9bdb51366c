//! A model of `--force-new-cluster`.
//!
//! The surviving seed has every committed entry, so the recovery loses no change. No seed is added afterwards, because
//! the model of Raft replicates a log only from its first entry.

use std::rc::Rc;
use std::time::Duration;

use coterie_common::limits::SUCCESSOR_INDEX_GAP;
use coterie_common::message::SeedRecord;
use coterie_seed::core::registry::successor_of;

use super::Simulation;
use super::queue::SimEvent;
use crate::model::host::Host;
use crate::model::replicated_log::LogSlot;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

impl Simulation {
    /// Ends all seeds, and recovers the cluster from a seed with the newest log. Does nothing if no intact seed of the
    /// peers' initial list has that log.
    pub(super) fn force_new_cluster(&mut self) {
        let Some(survivor) = self.find_survivor() else { return };
        self.apply_fault(&Fault::KillAllSeeds);
        self.tally.marks.hit("clusters_recovered");
        // The shell applies the uncommitted entries of its log too.
        self.seeds[survivor].replica.crash();
        let entries: Vec<Rc<LogSlot>> = self.seeds[survivor].replica.entries().to_vec();
        for (index, slot) in entries.iter().enumerate().skip(self.raft.committed()) {
            self.checker.commit(self.now, &slot.committed_at(index));
        }
        let registry = self.checker.truth().registry().clone();
        let host = Host::Seed(survivor);
        let directory_id = self.operator.next_directory_id();
        let key = self.key_of(survivor).map(|key| key.public());
        let record =
            SeedRecord { address: host.address().to_string(), directory_id: Some(directory_id), key };
        let index = registry.applied() + SUCCESSOR_INDEX_GAP;
        let successor = successor_of(registry, record, index);
        self.checker.truth_mut().recover(successor.clone());
        self.raft.set_committed(index as usize + 1);
        self.seeds.iter_mut().for_each(|seed| seed.is_lost = true);
        self.seeds[survivor].recover(directory_id, successor);
        let waits = self.plan.injected_bug != Some(InjectedBug::RecoveryIgnoresLeases);
        let wait = if waits { self.plan.swarm.lease } else { Duration::ZERO };
        self.operator.record_recovery(self.now + wait);
        self.after(wait, SimEvent::Fault(Fault::Start(host)));
    }

    fn find_survivor(&self) -> Option<usize> {
        let registry = self.checker.truth().registry();
        let newest = self.seeds.iter().map(|seed| seed.replica.freshness()).max()?;
        (0..self.plan.swarm.seeds).find(|index| {
            let seed = &self.seeds[*index];
            seed.is_intact()
                && registry.seeds().contains_key(&seed.id)
                && seed.replica.freshness() == newest
                && seed.replica.written() >= self.raft.committed()
        })
    }
}
