//! Bootstrap: a seed with an empty log decides from the other seeds' handshakes whether it may start.

use std::collections::BTreeMap;

use coterie_common::message::{SeedHello, SeedId};
use coterie_seed::core::Input;
use coterie_seed::core::bootstrap::{Decision, Waiver, decide};

use super::Simulation;
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

impl Simulation {
    /// Returns the handshake message of a seed.
    pub(super) fn hello(&self, index: usize) -> SeedHello {
        let seed = &self.seeds[index];
        SeedHello {
            version: coterie_common::codec::VERSION,
            id: seed.id,
            directory_id: seed.directory_id,
            address: seed.process.address.to_string(),
            list: self.listed_keys(),
            history: seed.replica.history().cloned(),
            directory: seed.directory(),
            key_changes: Vec::new(),
        }
    }

    /// Runs the bootstrap decision for a seed that does not participate in Raft yet.
    pub(super) fn poll_bootstrap(&mut self, index: usize) {
        let seed = &self.seeds[index];
        if seed.participates || !seed.process.is_running() {
            return;
        }
        let id = seed.id;
        let directory_id = seed.directory_id;
        let others: BTreeMap<SeedId, SeedHello> = (0..self.seeds.len())
            .filter(|other| *other != index && self.seeds[*other].process.is_running())
            .filter(|other| self.traffic.mesh.contains_key(&(index, *other)))
            .filter(|other| {
                self.traffic.network.connects(Host::Seed(index).address(), Host::Seed(*other).address())
            })
            .map(|other| (self.seeds[other].id, self.hello(other)))
            .collect();
        let all: Vec<SeedId> = (0..self.plan.swarm.seeds as u64).map(SeedId).collect();
        let skips_check =
            self.plan.injected_bug == Some(InjectedBug::EmptySeedTakesPart) && self.log.committed > 0;
        let address = self.seeds[index].process.address.to_string();
        match decide(id, &address, directory_id, &all, &others, &Waiver::default()) {
            Decision::DataLost(_) | Decision::Wait(_) | Decision::NotASeed(_) | Decision::AdoptId(_)
                if skips_check =>
            {
                self.participate(index);
            }
            Decision::Resume(bootstrap) => {
                let start = self.seeds[index].process.start;
                self.step_seed(index, start, Input::Bootstrap(bootstrap));
                self.participate(index);
            }
            Decision::Bootstrap(bootstrap) => {
                let start = self.seeds[index].process.start;
                self.step_seed(index, start, Input::Bootstrap(bootstrap));
                self.seeds[index].replica.bootstrap(all.into_iter().collect());
                self.participate(index);
                self.write(index);
            }
            Decision::DataLost(_) => {
                self.tally.marks.hit("seeds_without_directory");
                self.seeds[index].is_lost = true;
                self.end_process(Host::Seed(index));
            }
            Decision::Wait(_) | Decision::NotASeed(_) => {}
            Decision::AdoptId(assigned_id) => self.assign_seed_id(index, assigned_id),
        }
    }

    fn participate(&mut self, index: usize) {
        self.seeds[index].participates = true;
        self.observe_participation(index);
    }
}
