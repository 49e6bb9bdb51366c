//! Keeps the mesh in line with the set of seeds. Once the log records the seeds, it overrides the seed list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::PublicKey;
use coterie_common::message::{CloseReason, History, SeedHello, SeedId, SeedRecord};
use coterie_common::net::Failure;
use coterie_common::seed_list::{SeedEntry, split_host_port};

use super::connections::ConnectionKind;
use super::inbound::not_connected;
use super::shutdown::Reason;
use super::{Node, Options, TaskEvent, data_directory_failure};
use crate::core::Input;
use crate::core::hello::removal_reason;
use crate::raft::Store;
use crate::raft::store::Identity;

/// Returns the address and public key of each seed record that has a key.
pub(super) fn keys_of<'a>(
    records: impl Iterator<Item = &'a SeedRecord>,
) -> impl Iterator<Item = (String, PublicKey)> {
    records.filter_map(|record| Some((record.address.clone(), record.key?)))
}

/// Returns the key that the seed list has for the address of `seed`.
pub(super) fn key_in(list: &[SeedEntry], seed: &SeedEntry) -> Option<PublicKey> {
    list.iter().find(|listed| listed.to_string() == seed.to_string())?.key
}

/// Returns the seeds in the log, or the listed ones if the log has none. Warns if the two differ.
pub(super) fn current_seeds(
    listed: BTreeMap<SeedId, SeedEntry>,
    history: Option<&History>,
) -> BTreeMap<SeedId, SeedEntry> {
    let Some(history) = history else { return listed };
    let logged = entries(history.seeds.iter().map(|(id, record)| (*id, record.address.as_str())));
    let names = |seeds: &BTreeMap<SeedId, SeedEntry>| {
        seeds.values().map(ToString::to_string).collect::<BTreeSet<_>>()
    };
    if names(&logged) != names(&listed) {
        tracing::warn!(
            "the seed list differs from the Raft log; using the seeds in the log: {}",
            Vec::from_iter(names(&logged)).join(", ")
        );
    }
    logged
}

/// Checks that this seed has the address and the key that the log records for its data directory.
pub(super) fn check_own_record(store: &Store, identity: Identity, options: &Options) -> Result<(), Failure> {
    let history = store.history();
    let record = history.as_ref().and_then(|history| history.seeds.get(&identity.id));
    let has_key = |logged| options.key.as_ref().is_some_and(|key| key.is_or_succeeds(logged));
    match record {
        Some(SeedRecord { key: Some(logged), .. }) if !has_key(*logged) => Err(Failure::running(format!(
            "data directory {}: the cluster is secure and expects {} to have the key {logged}; pass that \
             key with --key-file and use a seed list with keys",
            options.data.display(),
            options.own,
        ))),
        Some(record) if record.address != options.own.to_string() => Err(Failure::running(format!(
            "data directory {}: it belongs to seed {}, but this seed is {}; check --data-dir",
            options.data.display(),
            record.address,
            options.own,
        ))),
        Some(_) | None => Ok(()),
    }
}

fn entries<'a>(seeds: impl Iterator<Item = (SeedId, &'a str)>) -> BTreeMap<SeedId, SeedEntry> {
    let parse = |(id, name): (SeedId, &str)| {
        let (host, port) = split_host_port(name).ok()?;
        Some((id, SeedEntry { host: host.to_owned(), port: port.parse().ok()?, key: None }))
    };
    seeds.filter_map(parse).collect()
}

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

    /// Dials every other current seed.
    pub(super) fn dial_others(&mut self) {
        for seed in self.handshakes.others(self.identity.id) {
            self.handshakes.enable_redial(seed);
            self.dial(seed, Duration::ZERO);
        }
    }

    /// Dials those of `seeds` that this seed knows only from the histories of other seeds.
    pub(super) fn dial_discovered(&mut self, seeds: &[SeedId]) {
        let unknown: Vec<SeedId> =
            seeds.iter().copied().filter(|seed| self.handshakes.entry(*seed).is_none()).collect();
        for seed in unknown {
            let mut histories = self.handshakes.hellos.values().filter_map(|hello| hello.history.as_ref());
            let reported = histories.find_map(|history| history.seeds.get(&seed));
            let address = reported.map(|record| record.address.clone()).unwrap_or_default();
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
        self.handshakes.enable_redial(seed);
        self.dial(seed, Duration::ZERO);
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
            let address = entry.map(|entry| entry.to_string()).unwrap_or_default();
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
            self.handshakes.enable_redial(seed);
            self.dial(seed, Duration::ZERO);
        }
        self.dial_leaving_voters();
        self.send_history_if_changed();
    }

    /// Notifies a removed seed of its removal and disconnects from it.
    fn disconnect_removed(&mut self, seed: SeedId, address: &str) {
        let close_reason = removal_reason(self.core.registry(), seed, address);
        self.disconnect_address(seed, address, &close_reason);
        self.step(Input::SeedSilent(seed));
    }

    /// Closes the connections with `seed` at `address` and stops redialling it. Only a process with the recorded
    /// directory gets `reason`. One with an emptied directory may become a new seed at that address, so it must not
    /// conclude that it was removed.
    fn disconnect_address(&mut self, seed: SeedId, address: &str, reason: &CloseReason) {
        self.handshakes.redials.remove(&seed);
        self.core.set_warning(&not_connected(address), None);
        let directory = self.core.registry().directory_id_of(seed);
        for id in self.connections.ids_where(|kind| kind.leads_to(seed)) {
            let is_recorded = self.connections.directory_at(id) == directory;
            self.close_with_reason(id, if is_recorded { reason.clone() } else { CloseReason::ShuttingDown });
        }
        self.mesh.disconnect(seed);
        self.handshakes.hellos.remove(&seed);
        self.step(Input::SeedDown(seed));
    }

    /// Begins a shutdown because this seed was removed or replaced, unless one has already begun.
    pub(super) fn stop_once(&mut self, reason: Reason) {
        if !self.shutdown.has_begun() {
            self.stop(reason);
        }
    }

    /// Adopts the seed ID that a cluster has reserved for this address, and repeats all handshakes under that ID.
    pub(super) fn adopt_seed_id(&mut self, seed_id: SeedId) -> Result<(), Failure> {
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

    pub(super) fn change_voters(&self, voters: BTreeSet<SeedId>) {
        let consensus = self.log.consensus();
        let task_events = self.task_events.0.clone();
        tokio::spawn(async move {
            let changed = match consensus {
                Some(consensus) => consensus.change_voters(voters).await,
                None => Err("Raft has not started yet".to_owned()),
            };
            if let Err(problem) = changed {
                let _ = task_events.send(TaskEvent::VotersUnchanged(problem)).await;
            }
        });
    }
}
