//! Keeps the mesh in line with the set of seeds, and starts Raft once the bootstrap decision allows it.
//!
//! Once the log records the seeds, it overrides the seed list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Epoch;
use coterie_common::health::warnings::{NOT_IN_CLUSTER, SEED_NOT_CONNECTED};
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::task::report;
use coterie_common::wire::message::{CloseReason, SeedHello, SeedId};

use super::Node;
use super::connections::ConnectionKind;
use super::data_directory::{data_directory_failure, lost_directory_failure};
use super::events::TaskEvent;
use super::handshakes::{entries, keys_of};
use super::shutdown::Reason;
use crate::core::bootstrap::{Bootstrap, Decision, decide};
use crate::core::hello::{FirstEpoch, removal_reason};
use crate::core::{Commit, Input, Payload};
use crate::tokio_shell::dial;

impl Node {
    /// Once this seed is ready, trusts only the seed keys in the registry. A removed seed stays trusted until it has
    /// lost its vote, because the change of voters may need that vote.
    pub(super) fn trust_current_seeds(&self) {
        let registry = self.core.registry();
        let is_settled = registry.removed_seeds().keys().all(|seed| registry.is_gone(*seed));
        if self.core.is_ready() && is_settled {
            self.options.auth.replace_seeds(keys_of(registry.seeds().values()));
        }
    }

    /// Starts Raft as soon as the bootstrap decision allows it.
    pub(super) fn poll_raft_start(&mut self) -> Result<(), Failure> {
        if self.log.has_begun() {
            return Ok(());
        }
        let seeds: Vec<SeedId> = self.handshakes.listed.keys().copied().collect();
        let decision = match self.log.store.history() {
            Some(history) => Decision::Resume(Bootstrap::from_history(&history)),
            None => {
                let own = self.options.own.to_string();
                decide(
                    self.identity.id,
                    &own,
                    self.identity.directory_id,
                    &seeds,
                    &self.handshakes.hellos,
                    &self.handshakes.waiver(&self.options),
                )
            }
        };
        let initial_voters = match decision {
            Decision::Resume(bootstrap) => {
                self.step(Input::Bootstrap(bootstrap));
                None
            }
            Decision::Bootstrap(bootstrap) => {
                let hellos = seeds.iter().filter_map(|seed| self.handshakes.hellos.get(seed));
                let epoch = match self.log.store.first_epoch(self.first_epoch).agree(hellos) {
                    Ok(epoch) => epoch,
                    Err(text) => {
                        self.core.set_warning(&NOT_IN_CLUSTER, Some(text));
                        return Ok(());
                    }
                };
                self.handshakes.warn_of_excluded_seeds(self.identity.id, &seeds);
                self.begin_log_at(epoch, &seeds)?;
                self.step(Input::Bootstrap(bootstrap));
                Some(seeds)
            }
            Decision::DataLost(cluster) => return Err(lost_directory_failure(&self.options, cluster)),
            Decision::AdoptId(seed_id) => return self.adopt_seed_id(seed_id),
            Decision::NotASeed(cluster) => {
                let own = &self.options.own;
                let text = format!("not a seed of cluster {cluster}: waiting for coterie seed-add {own}");
                self.core.set_warning(&NOT_IN_CLUSTER, Some(text));
                return Ok(());
            }
            Decision::Wait(missing) => {
                self.dial_discovered(&missing);
                let text = self.handshakes.waiting_warning(self.identity.directory_id, &missing);
                self.core.set_warning(&NOT_IN_CLUSTER, Some(text));
                return Ok(());
            }
        };
        self.core.set_warning(&NOT_IN_CLUSTER, None);
        self.log.start(self.identity.id, self.options.raft.clone(), Arc::clone(&self.mesh), initial_voters);
        Ok(())
    }

    /// Begins an empty log at `epoch`, unless that is 0. Raft then finds the log initialised, and writes no initial entry.
    fn begin_log_at(&mut self, epoch: Epoch, seeds: &[SeedId]) -> Result<(), Failure> {
        if epoch == Epoch(0) {
            return Ok(());
        }
        let voters: BTreeSet<SeedId> = seeds.iter().copied().collect();
        let begun = self.log.store.begin_log_at(epoch, voters.clone());
        if begun.map_err(|error| data_directory_failure(&self.options.data, &error))? {
            // The core started before the snapshot existed.
            let initial = Commit { index: epoch.0, payload: Payload::Seeds(vec![voters]) };
            self.step(Input::Committed(vec![initial]));
            // A seed that has not decided yet must begin at the same epoch, even if another directory is replaced first.
            self.resend_hello();
            if matches!(self.first_epoch, FirstEpoch::Clock(time) if epoch < time) {
                tracing::warn!(
                    "the epochs start at {epoch}, which another seed has stated; if that seed has an old --first-epoch, fencing tokens can repeat"
                );
            }
        }
        Ok(())
    }

    fn dial(&self, seed: SeedId, pause: Duration) {
        let Some(entry) = self.handshakes.entry(seed).cloned() else { return };
        // An entry with this seed's own address has the ID that this seed is about to adopt.
        if entry.to_string() == self.options.own.to_string() {
            return;
        }
        let at_once = self.handshakes.redials.get(&seed).map_or_default(|redial| redial.at_once.clone());
        let auth = self.options.auth.clone();
        let work = async move { TaskEvent::Dialled(seed, dial::dial(&auth, entry, pause, &at_once).await) };
        report(self.task_events.0.clone(), work, move |cause| TaskEvent::Dialled(seed, Err(cause)));
    }

    /// Dials `seed` now, and enables redialling after a failure.
    fn start_dialling(&mut self, seed: SeedId) {
        self.handshakes.enable_redial(seed);
        self.dial(seed, Duration::ZERO);
    }

    pub(super) fn redial(&mut self, seed: SeedId) {
        let Some(redial) = self.handshakes.redials.get_mut(&seed) else { return };
        let pause = redial.backoff.next_delay();
        if !self.shutdown.has_begun() {
            self.dial(seed, pause);
        }
    }

    /// If `seed` is the leader and its last connection has ended, checks whether its port refuses connections.
    pub(super) fn check_leader_port(&self, seed: SeedId) {
        let entry = self.handshakes.entry(seed).cloned();
        let Some(entry) = entry.filter(|_| self.core.leader() == Some(seed)) else { return };
        if !self.connections.has_any(seed) && !self.shutdown.has_begun() {
            let task_events = self.task_events.0.clone();
            tokio::spawn(async move {
                if dial::refuses_connections(&entry).await {
                    let _ = task_events.send(TaskEvent::PortRefused(seed)).await;
                }
            });
        }
    }

    /// Sets the health warning that `seed` is not connected, or clears it if `cause` is `None`. A removed seed gets no
    /// warning.
    pub(super) fn set_connection_warning(&mut self, seed: SeedId, cause: Option<String>) {
        if let Some(entry) = self.handshakes.entry(seed) {
            let is_current = self.handshakes.redials.contains_key(&seed);
            self.core.set_warning(SEED_NOT_CONNECTED.about(entry), cause.filter(|_| is_current));
        }
    }

    /// Dials every other current seed.
    pub(super) fn dial_others(&mut self) {
        for seed in self.handshakes.others(self.identity.id) {
            self.start_dialling(seed);
        }
    }

    /// Dials those of `seeds` that this seed knows only from the histories of other seeds.
    fn dial_discovered(&mut self, seeds: &[SeedId]) {
        let unknown: Vec<SeedId> =
            seeds.iter().copied().filter(|seed| self.handshakes.entry(*seed).is_none()).collect();
        for seed in unknown {
            let mut histories = self.handshakes.hellos.values().filter_map(|hello| hello.history.as_ref());
            let reported = histories.find_map(|history| history.seeds.get(&seed));
            let address = reported.map_or_default(|record| record.address.clone());
            self.discover_at(seed, &address);
        }
    }

    /// Dials removed seeds that have sent a hello and still vote until Raft's membership entry changes. A seed that
    /// started after the removal does not have them in `listed`.
    pub(super) fn dial_leaving_voters(&mut self) {
        let registry = self.core.registry();
        let is_unknown = |seed: SeedId| self.handshakes.entry(seed).is_none() && registry.is_voter(seed);
        let hellos = self.handshakes.hellos.values().filter(|hello| is_unknown(hello.id));
        let leaving: Vec<(SeedId, String)> = hellos.map(|hello| (hello.id, hello.address.clone())).collect();
        leaving.iter().for_each(|(seed, address)| self.discover_at(*seed, address));
    }

    fn discover_at(&mut self, seed: SeedId, address: &str) {
        self.handshakes.discovered.extend(entries([(seed, address)].into_iter()));
        self.start_dialling(seed);
    }

    /// Dials new seeds and disconnects from those that are `gone`.
    pub(super) fn sync_seeds(&mut self, seeds: &BTreeMap<SeedId, String>, gone: &BTreeSet<SeedId>) {
        let gone: BTreeSet<SeedId> = self.handshakes.known().filter(|id| gone.contains(id)).collect();
        // Add keys without replacing any, because the registry may still be catching up. See `trust_current_seeds`.
        self.options.auth.update_seeds(keys_of(self.core.registry().seeds().values()));
        self.close_revoked_connections();
        let new = entries(seeds.iter().map(|(id, name)| (*id, name.as_str())));
        // This includes IDs that had another address in entries that were later truncated.
        let is_new = |(id, entry): &(SeedId, SeedEntry)| {
            let listed = self.handshakes.listed.get(id);
            listed.is_none_or(|listed| listed.to_string() != entry.to_string())
        };
        let new: Vec<(SeedId, SeedEntry)> = new.into_iter().filter(is_new).collect();
        for seed in gone {
            let entry = self.handshakes.forget(seed);
            let address = entry.map_or_default(|entry| entry.to_string());
            if seed == self.identity.id {
                let own = self.options.own.to_string();
                self.stop_once(Reason::from_close_reason(&removal_reason(self.core.registry(), seed, &own)));
            } else {
                self.disconnect_removed(seed, &address);
            }
        }
        for (seed, entry) in new {
            let address = entry.to_string();
            let former = self.handshakes.listed.insert(seed, entry).map(|former| former.to_string());
            if seed == self.identity.id {
                continue;
            }
            // Another process may have sent a hello under this ID, from an entry that was never committed.
            let hello_address = self.handshakes.hellos.get(&seed).map(|hello| hello.address.clone());
            if let Some(former) = former.or(hello_address).filter(|former| *former != address) {
                self.disconnect_address(seed, &former, &CloseReason::ShuttingDown);
            }
            self.start_dialling(seed);
        }
        self.dial_leaving_voters();
        self.send_history_if_changed();
    }

    /// Notifies a removed seed of its removal and disconnects from it.
    fn disconnect_removed(&mut self, seed: SeedId, address: &str) {
        self.disconnect_address(seed, address, &removal_reason(self.core.registry(), seed, address));
        self.step(Input::SeedSilent(seed));
    }

    /// Closes the connections with `seed` at `address` and stops redialling it. Only a process with the recorded
    /// directory gets `reason`. One with an emptied directory may become a new seed at that address, so it must not
    /// conclude that it was removed.
    fn disconnect_address(&mut self, seed: SeedId, address: &str, reason: &CloseReason) {
        self.handshakes.redials.remove(&seed);
        self.core.set_warning(SEED_NOT_CONNECTED.about(address), None);
        let directory = self.core.registry().directory_id_of(seed);
        for id in self.connections.ids_where(|kind| kind.leads_to(seed)) {
            let is_recorded = self.connections.directory_at(id) == directory;
            self.close_with_reason(id, if is_recorded { reason.clone() } else { CloseReason::ShuttingDown });
        }
        self.mesh.disconnect(seed);
        self.handshakes.hellos.remove(&seed);
        self.step(Input::SeedDown(seed));
    }

    /// Adopts the seed ID that a cluster has reserved for this address, and repeats all handshakes under that ID.
    fn adopt_seed_id(&mut self, seed_id: SeedId) -> Result<(), Failure> {
        let reported =
            |hello: &SeedHello| hello.history.clone().filter(|history| history.seeds.contains_key(&seed_id));
        let Some(history) = self.handshakes.hellos.values().find_map(reported) else { return Ok(()) };
        self.identity.id = seed_id;
        self.log
            .store
            .save_identity(self.identity)
            .map_err(|e| data_directory_failure(&self.options.data, &e))?;
        self.handshakes.listed.keys().for_each(|seed| self.mesh.disconnect(*seed));
        let listed = entries(history.seeds.iter().map(|(id, record)| (*id, record.address.as_str())));
        let others: Vec<SeedId> = self.handshakes.redials.keys().copied().collect();
        others.into_iter().for_each(|seed| self.set_connection_warning(seed, None));
        self.handshakes.reset(listed);
        let seeds = history.seeds.into_iter().map(|(id, record)| (id, record.address)).collect();
        self.step(Input::IdAssigned { id: seed_id, seeds });
        for id in self.connections.ids_where(ConnectionKind::is_mesh) {
            self.close_with_reason(id, CloseReason::ShuttingDown);
        }
        self.dial_others();
        Ok(())
    }
}
