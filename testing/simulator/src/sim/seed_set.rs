//! Adds, removes and replaces seeds, and models Raft's joint consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::knob::max_scaled;
use coterie_common::message::{CloseReason, SeedChange, SeedId, SessionMessage};
use coterie_common::{Message, Wire};
use coterie_seed::core::{Input, Payload, SessionId, hello};

use super::{SeedHost, SimEvent, Simulation};
use crate::model::host::Host;
use crate::model::tcp::{Packet, Purpose};
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

/// The operator's session ID. It has no connection, because the operator ignores the answers.
pub(super) const OPERATOR: SessionId = SessionId(u64::MAX);

/// The delay between an operator's request and the start of the new seed.
const STARTED_AFTER: Duration = Duration::from_millis(300);

/// The minimum number of intact seeds. With fewer, any further failure would cost the quorum.
const SEEDS_LEFT: usize = 3;

/// The minimum number of intact seeds among those in the peers' initial lists.
const LISTED_LEFT: usize = 2;

/// The minimum time between two removals. It exceeds the time for which seeds retry an operator's request.
const REMOVED_EVERY: Duration = Duration::from_secs(12);

impl Simulation {
    // ---- the operator ----

    /// Sends an operator's request to the first seed that can handle it.
    fn request_change(&mut self, change: SeedChange) {
        let is_ready =
            |seed: &SeedHost| seed.process.is_running() && seed.participates && !seed.has_foreign_directory();
        let Some(index) = self.seeds.iter().position(is_ready) else { return };
        let start = self.seeds[index].process.start;
        let message = Message::Session(SessionMessage::ChangeSeeds(change));
        self.step_seed(index, start, Input::Session { session: OPERATOR, wire: Wire::Native, message });
    }

    pub(super) fn add_seed(&mut self, index: usize) {
        if self.seeds[index].is_listed {
            return;
        }
        self.seeds[index].is_listed = true;
        self.request_change(SeedChange::Add {
            address: Host::Seed(index).address().to_string(),
            key: self.key_of(index).map(|key| key.public()),
        });
        self.after(STARTED_AFTER, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Requests the removal of a seed, unless another change is in progress or too few seeds would remain. Two intact
    /// seeds from the initial list must remain, because a peer that was cut off knows no others.
    pub(super) fn remove_seed(&mut self, index: usize) {
        let registry = &self.checker.truth().registry();
        let is_seed = |seed: &&SeedHost| registry.seeds().contains_key(&seed.id);
        let is_intact = |seed: &&SeedHost| seed.is_intact();
        let intact = self.seeds.iter().filter(is_seed).filter(is_intact).count();
        let listed = self.seeds.iter().take(self.plan.swarm.seeds).filter(is_seed).filter(is_intact).count();
        if intact > SEEDS_LEFT && listed > LISTED_LEFT && !self.is_removing() {
            self.operator.removed_at = Some(self.now);
            self.request_change(SeedChange::Remove(Host::Seed(index).address().to_string()));
        }
    }

    /// Returns whether a removal was requested recently or is uncommitted, or the voters are still changing.
    pub(super) fn is_removing(&self) -> bool {
        let registry = &self.checker.truth().registry();
        let is_open = |seed: &SeedHost| {
            let history = seed.replica.history();
            history.is_some_and(|h| h.removed.keys().any(|id| !registry.removed_seeds().contains_key(id)))
        };
        let requested_recently =
            self.operator.removed_at.is_some_and(|at| self.now.since(at) < max_scaled(REMOVED_EVERY));
        requested_recently
            || self.seeds.iter().any(is_open)
            || registry.voter_sets() != [registry.desired_voters()]
    }

    /// Replaces a seed whose data directory was lost or rejected. The new seed gets an empty directory and a new ID.
    pub(super) fn replace_seed(&mut self, index: usize) {
        let address = Host::Seed(index).address().to_string();
        let is_seed = self.checker.truth().registry().seeds().values().any(|seed| seed.address == address);
        if !self.seeds[index].is_lost || self.seeds[index].has_foreign_directory() || !is_seed {
            return;
        }
        self.seeds[index].is_lost = false;
        self.empty_directory(index);
        self.request_change(SeedChange::Replace { address, force: false });
        self.after(STARTED_AFTER, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    // ---- the mesh ----

    /// Runs the handshake between two seeds, and returns the ID by which `from` knows `to`. Returns `None` if either
    /// rejects the other. A seed that is rejected as removed or replaced exits.
    pub(super) fn handshake_seeds(&mut self, from: usize, to: usize) -> Option<SeedId> {
        self.accept_seed(to, from)?;
        self.accept_seed(from, to)
    }

    fn accept_seed(&mut self, checker: usize, checked: usize) -> Option<SeedId> {
        let own = self.hello(checker);
        let mut other = self.hello(checked);
        if self.plan.injected_bug == Some(InjectedBug::ClustersMix) && own.history.is_some() {
            other.history.clone_from(&own.history);
        }
        if own.cluster().zip(other.cluster()).is_some_and(|(own, other)| own != other) {
            self.tally.marks.hit("seeds_of_other_clusters_refused");
        }
        let registry = self.seeds[checker].process.core.as_ref()?.registry();
        match hello::validate_hello(&own, registry, other) {
            Ok(hello) => Some(hello.id),
            Err(CloseReason::Removed(_) | CloseReason::Replaced(_)) => {
                self.seeds[checked].is_lost = true;
                self.end_process(Host::Seed(checked));
                None
            }
            Err(_) => None,
        }
    }

    /// Gives a seed the ID that the cluster has reserved for it, and reconnects it under that ID.
    pub(super) fn assign_seed_id(&mut self, index: usize, seed_id: SeedId) {
        self.tally.marks.hit("seats_taken");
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
        self.traffic.mesh.retain(|(from, _), _| *from != index);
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
        for ((from, to), id) in self.traffic.mesh.clone() {
            // Use the ID from the handshake, because the other seed may have a new ID by now.
            let known = self.traffic.connections.get(id).map(|connection| connection.purpose);
            let Some(Purpose::Mesh(_, other)) = known else { continue };
            if from == index && gone.contains(&other) {
                self.traffic.mesh.remove(&(from, to));
                self.send(id, Host::Seed(index), Packet::End);
                let start = self.seeds[index].process.start;
                self.step_seed(index, start, Input::SeedDown(other));
                self.after(STARTED_AFTER, SimEvent::OpenMesh { from, start, to });
            }
        }
    }

    // ---- the voters ----

    /// Starts a change of voters by appending a joint configuration. Every new voter must already be connected and
    /// receiving the log.
    pub(super) fn change_voters(&mut self, index: usize, voters: BTreeSet<SeedId>) {
        let learns = |id: &SeedId| {
            let slot = self.slot_of(index, *id).filter(|slot| self.seeds[*slot].participates);
            slot.is_some_and(|slot| slot == index || self.traffic.mesh.contains_key(&(index, slot)))
        };
        let now = self.seeds[index].replica.voters();
        let is_voter = |id: &&SeedId| now.iter().any(|set| set.contains(id));
        let have_all_learnt = voters.iter().filter(|id| !is_voter(id)).all(learns);
        let seed = &mut self.seeds[index];
        let start = seed.process.start;
        // The previous change must be committed first. Otherwise the new set could commit it without the old set.
        if !seed.replica.is_leader(seed.id) || !have_all_learnt || !seed.replica.voters_committed() {
            let unchanged = Box::new(Input::VotersUnchanged);
            return self.after(STARTED_AFTER, SimEvent::Seed(index, start, unchanged));
        }
        let next = match &now[..] {
            [one] if *one == voters => return,
            [one] => vec![one.clone(), voters],
            // A joint configuration that the last leader left behind is finished first.
            _ => now.last().cloned().into_iter().collect(),
        };
        seed.replica.append(Payload::Seeds(next));
        self.write(index);
        self.replicate(index);
    }

    /// Appends the final configuration at the leader once a joint configuration is committed.
    pub(super) fn finish_joint(&mut self, index: usize) {
        let seed = &mut self.seeds[index];
        if let [_, next] = &seed.replica.voters()[..]
            && seed.replica.is_leader(seed.id)
            && seed.replica.voters_committed()
        {
            seed.replica.append(Payload::Seeds(vec![next.clone()]));
            self.write(index);
            self.replicate(index);
        }
    }
}
