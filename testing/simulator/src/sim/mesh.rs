//! The seed shell's work between seeds: handshakes, the exchange of directory states, and bootstrap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::Message;
use coterie_common::wire::message::{CloseReason, DirectoryState, MeshMessage, SeedHello, SeedId};
use coterie_seed::core::bootstrap::{Decision, Waiver, decide};
use coterie_seed::core::directories::StaleReason;
use coterie_seed::core::{Input, hello};

use super::Simulation;
use super::queue::SimEvent;
use super::seed_host::SeedHost;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::tcp::{Packet, Purpose};
use crate::plan::injected_bug::InjectedBug;

/// How long a seed waits before it dials the host of a removed seed again.
const REDIAL_REMOVED: Duration = Duration::from_millis(300);

impl Simulation {
    // ---- handshakes ----

    /// Runs the handshake between two seeds, and returns the ID by which `from` knows `to`. Returns `None` if either
    /// rejects the other. A seed that is rejected as removed or replaced exits.
    pub(super) fn handshake_seeds(&mut self, from: usize, to: usize) -> Option<SeedId> {
        self.accept_seed(to, from)?;
        self.accept_seed(from, to)
    }

    fn accept_seed(&mut self, checker: usize, checked: usize) -> Option<SeedId> {
        let own = self.hello(checker);
        let mut other = self.hello(checked);
        if self.plan.injected_bug == Some(InjectedBug::ForeignSeedAccepted) && own.history.is_some() {
            other.history.clone_from(&own.history);
        }
        if own.cluster().zip(other.cluster()).is_some_and(|(own, other)| own != other) {
            self.tally.marks.hit("seeds_of_other_clusters_refused");
        }
        let registry = self.seeds[checker].process.core.as_ref()?.registry();
        match hello::validate_hello(&own, registry, other) {
            Ok(hello) => self.accepts_versions(checker, checked).then_some(hello.id),
            Err(CloseReason::Removed(_) | CloseReason::Replaced(_)) => {
                self.seeds[checked].is_lost = true;
                self.end_process(Host::Seed(checked));
                None
            }
            Err(_) => None,
        }
    }

    /// Gives a seed the ID that the cluster has reserved for it, and reconnects it under that ID.
    fn assign_seed_id(&mut self, index: usize, seed_id: SeedId) {
        self.tally.marks.hit("seed_ids_assigned");
        let has_record =
            |seed: &SeedHost| seed.replica.history().is_some_and(|h| h.seeds.contains_key(&seed_id));
        let Some(history) =
            self.seeds.iter().find(|seed| has_record(seed)).and_then(|seed| seed.replica.history())
        else {
            return;
        };
        let seeds: BTreeMap<SeedId, String> =
            history.seeds.iter().map(|(id, record)| (*id, record.address.clone())).collect();
        self.seeds[index].id = seed_id;
        let start = self.seeds[index].process.start;
        self.step_seed(index, start, Input::IdAssigned { id: seed_id, seeds });
        let host = Host::Seed(index);
        for id in self.traffic.connections.of(host) {
            self.send(id, host, Packet::End);
        }
        self.traffic.forget_dialled(host);
        self.dial_mesh(index);
    }

    pub(super) fn dial_mesh(&mut self, index: usize) {
        let host = Host::Seed(index);
        let start = self.seeds[index].process.start;
        for other in (0..self.seeds.len()).filter(|other| *other != index).collect::<Vec<_>>() {
            let delay = self.handshake(host, Host::Seed(other).address());
            self.after(delay, SimEvent::OpenMesh { from: index, start, to: other });
        }
    }

    /// Disconnects a seed from the removed seeds in `gone`. If it is among them, it exits.
    pub(super) fn disconnect_removed_seeds(&mut self, index: usize, gone: &BTreeSet<SeedId>) {
        if gone.contains(&self.seeds[index].id) {
            self.tally.marks.hit("seeds_removed");
            self.seeds[index].is_lost = true;
            return self.end_process(Host::Seed(index));
        }
        for (to, id) in self.traffic.mesh_from(index) {
            // Use the ID from the handshake, because the other seed may have a new ID by now.
            let known = self.traffic.connections.get(id).map(|connection| connection.purpose);
            let Some(Purpose::Mesh(_, other)) = known else { continue };
            if gone.contains(&other) {
                self.traffic.remove_mesh(index, to);
                self.send(id, Host::Seed(index), Packet::End);
                let start = self.seeds[index].process.start;
                self.step_seed(index, start, Input::SeedDown(other));
                self.after(REDIAL_REMOVED, SimEvent::OpenMesh { from: index, start, to });
            }
        }
    }

    // ---- directory states ----

    /// Makes each seed send its directory state to the others, after a change and periodically.
    pub(super) fn send_directory_states(&mut self) {
        for index in 0..self.seeds.len() {
            let Some(state) = self.seeds[index].poll_directory_state(self.now) else { continue };
            for (_, id) in self.traffic.mesh_from(index) {
                self.send_message(id, Host::Seed(index), Message::Mesh(MeshMessage::Directory(state)));
            }
        }
    }

    /// Records at seed `by` the directory state of seed `of`. Ignores a state from a process that has ended.
    pub(super) fn handle_directory_state(&mut self, by: usize, of: usize, state: DirectoryState) {
        let process = &self.seeds[of].process;
        // The directory can be replaced before the next process starts.
        if process.start != state.process || process.core.is_none() {
            return;
        }
        let directory_id = self.seeds[of].directory_id;
        self.observe(&Observed::DirectoryStateReceived { by: Host::Seed(by), directory_id, state: &state });
        self.seeds[by].remember_directory(directory_id, state);
    }

    /// Exchanges directory states between two seeds that are connecting. If either finds that the other runs on an old
    /// copy, that seed exits and this returns true.
    pub(super) fn reject_stale_copy(&mut self, from: usize, to: usize) -> bool {
        for (checker, checked) in [(from, to), (to, from)] {
            if let Err(reason) = self.check_directory(checker, checked) {
                let address = Host::Seed(checked).address();
                assert!(
                    self.seeds[checked].is_restored(),
                    "{address} is not on a copy, but is rejected: {reason}"
                );
                self.sink.write_line(format_args!(
                    "{:>12} -- {address} exits, because its data directory is a copy: {reason}",
                    ""
                ));
                self.tally.marks.hit("copies_refused");
                self.seeds[checked].is_lost = true;
                self.end_process(Host::Seed(checked));
                return true;
            }
        }
        for (by, of) in [(from, to), (to, from)] {
            let directory_id = self.seeds[of].directory_id;
            let state = self.seeds[of].directory();
            let cluster = |seed: usize| self.seeds[seed].replica.history().map(|history| history.cluster);
            let clusters = (cluster(by), cluster(of));
            let accepted =
                Observed::HandshakeAccepted { by: Host::Seed(by), directory_id, state: &state, clusters };
            self.observe(&accepted);
            self.seeds[by].remember_directory(directory_id, state);
            self.state_versions(by, of);
            if let Some(history) = self.seeds[of].replica.history() {
                let cluster = history.cluster;
                let index = state.committed.index;
                let start = self.seeds[by].process.start;
                self.step_seed(by, start, Input::CommittedBefore { cluster, index });
            }
        }
        false
    }

    fn check_directory(&self, checker: usize, checked: usize) -> Result<(), StaleReason> {
        if self.plan.injected_bug == Some(InjectedBug::StaleDirectoryAccepted) {
            return Ok(());
        }
        self.seeds[checker].check_directory(&self.seeds[checked])
    }

    // ---- bootstrap ----

    /// Returns the handshake message of a seed.
    fn hello(&self, index: usize) -> SeedHello {
        let seed = &self.seeds[index];
        SeedHello {
            version: coterie_common::wire::codec::VERSION,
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
            .filter(|other| self.traffic.mesh_reaches(index, *other))
            .map(|other| (self.seeds[other].id, self.hello(other)))
            .collect();
        let all: Vec<SeedId> = (0..self.plan.swarm.seeds as u64).map(SeedId).collect();
        let skips_check =
            self.plan.injected_bug == Some(InjectedBug::WipedSeedVotes) && self.raft.committed() > 0;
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
