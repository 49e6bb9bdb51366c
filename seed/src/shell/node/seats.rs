//! Keeps the mesh in line with the set of seeds. Once the log records the seeds, it overrides the seed list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::PublicKey;
use coterie_common::message::{CloseReason, History, Seat, SeedHello, SeedId};
use coterie_common::net::Failure;
use coterie_common::seed_list::{SeedEntry, split_host_port};

use super::connections::ConnectionKind;
use super::ending::Reason;
use super::traffic::not_connected;
use super::{Arrival, Node, Options, unusable};
use crate::core::Input;
use crate::core::hello::parting;
use crate::raft::Store;
use crate::raft::store::Identity;

/// Returns the address and public key of each seed record that has a key.
pub(super) fn keys_of<'a>(
    seats: impl Iterator<Item = &'a Seat>,
) -> impl Iterator<Item = (String, PublicKey)> {
    seats.filter_map(|seat| Some((seat.address.clone(), seat.key?)))
}

/// Returns the key that the seed list has for the address of `seed`.
pub(super) fn key_in(list: &[SeedEntry], seed: &SeedEntry) -> Option<PublicKey> {
    list.iter().find(|listed| listed.to_string() == seed.to_string())?.key
}

/// Returns the seeds in the log, or the listed ones if the log has none. Warns if the two differ.
pub(super) fn seeds_in_force(
    listed: BTreeMap<SeedId, SeedEntry>,
    history: Option<&History>,
) -> BTreeMap<SeedId, SeedEntry> {
    let Some(history) = history else { return listed };
    let logged = entries(history.seats.iter().map(|(id, seat)| (*id, seat.address.as_str())));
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
pub(super) fn check_own_seat(store: &Store, identity: Identity, options: &Options) -> Result<(), Failure> {
    let history = store.history();
    let seat = history.as_ref().and_then(|history| history.seats.get(&identity.id));
    let has_key = |logged| options.key.as_ref().is_some_and(|key| key.follows(logged));
    match seat {
        Some(Seat { key: Some(logged), .. }) if !has_key(*logged) => Err(Failure::running(format!(
            "data directory {}: the cluster is secure and expects {} to have the key {logged}; pass that \
             key with --key-file and use a seed list with keys",
            options.data.display(),
            options.own,
        ))),
        Some(seat) if seat.address != options.own.to_string() => Err(Failure::running(format!(
            "data directory {}: it belongs to seed {}, but this seed is {}; check --data-dir",
            options.data.display(),
            seat.address,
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
    pub(super) fn know_seeds(&self) {
        let registry = self.core.registry();
        let is_settled = registry.removed_seeds().keys().all(|seed| registry.is_gone(*seed));
        if self.core.takes_part() && is_settled {
            self.options.guard.know(keys_of(registry.seeds().values()));
        }
    }

    /// Dials every other current seed.
    pub(super) fn dial_others(&mut self) {
        for seed in self.greetings.others(self.identity.id) {
            self.greetings.dial_again_and_again(seed);
            self.dial(seed, Duration::ZERO);
        }
    }

    /// Dials those of `seeds` that this seed knows only from the histories of other seeds.
    pub(super) fn meet(&mut self, seeds: &[SeedId]) {
        let unknown: Vec<SeedId> =
            seeds.iter().copied().filter(|seed| self.greetings.entry(*seed).is_none()).collect();
        for seed in unknown {
            let mut histories = self.greetings.hellos.values().filter_map(|hello| hello.history.as_ref());
            let told = histories.find_map(|history| history.seats.get(&seed));
            let address = told.map(|seat| seat.address.clone()).unwrap_or_default();
            self.meet_at(seed, &address);
        }
    }

    /// Dials removed seeds that have sent a hello and still vote until Raft's membership entry changes. A seed that
    /// started after the removal does not have them in `listed`.
    pub(super) fn meet_leaving(&mut self) {
        let registry = self.core.registry();
        let is_unmet = |seed: SeedId| self.greetings.entry(seed).is_none() && registry.votes(seed);
        let hellos = self.greetings.hellos.values().filter(|hello| is_unmet(hello.id));
        let leaving: Vec<(SeedId, String)> = hellos.map(|hello| (hello.id, hello.address.clone())).collect();
        leaving.iter().for_each(|(seed, address)| self.meet_at(*seed, address));
    }

    fn meet_at(&mut self, seed: SeedId, address: &str) {
        self.greetings.met.extend(entries([(seed, address)].into_iter()));
        self.greetings.dial_again_and_again(seed);
        self.dial(seed, Duration::ZERO);
    }

    /// Dials new seeds and disconnects from those that are `gone`.
    pub(super) fn follow_seeds(&mut self, seeds: &BTreeMap<SeedId, String>, gone: &BTreeSet<SeedId>) {
        let gone: BTreeSet<SeedId> = self.greetings.known().filter(|id| gone.contains(id)).collect();
        // Add keys without replacing any, because the registry may still be catching up. See `trust_current_seeds`.
        self.options.guard.learn(keys_of(self.core.registry().seeds().values()));
        self.part_with_strangers();
        let new = entries(seeds.iter().map(|(id, name)| (*id, name.as_str())));
        // This includes IDs that had another address in entries that were later truncated.
        let is_new = |(id, entry): &(SeedId, SeedEntry)| {
            let listed = self.greetings.listed.get(id);
            listed.is_none_or(|listed| listed.to_string() != entry.to_string())
        };
        let new: Vec<(SeedId, SeedEntry)> = new.into_iter().filter(is_new).collect();
        for seed in gone {
            let entry = self.greetings.forget(seed);
            let address = entry.map(|entry| entry.to_string()).unwrap_or_default();
            if seed == self.identity.id {
                let own = self.options.own.to_string();
                self.end_as(Reason::told(&parting(self.core.registry(), seed, &own)));
            } else {
                self.part_with(seed, &address);
            }
        }
        for (seed, entry) in new {
            let address = entry.to_string();
            let former = self.greetings.listed.insert(seed, entry).map(|former| former.to_string());
            if seed == self.identity.id {
                continue;
            }
            // Another process may have sent a hello under this ID, from an entry that was never committed.
            let greeted = self.greetings.hellos.get(&seed).map(|hello| hello.address.clone());
            if let Some(former) = former.or(greeted).filter(|former| *former != address) {
                self.leave_address(seed, &former, &CloseReason::ShuttingDown);
            }
            self.greetings.dial_again_and_again(seed);
            self.dial(seed, Duration::ZERO);
        }
        self.meet_leaving();
        self.tell_history();
    }

    /// Notifies a removed seed of its removal and disconnects from it.
    fn part_with(&mut self, seed: SeedId, address: &str) {
        let parting = parting(self.core.registry(), seed, address);
        self.leave_address(seed, address, &parting);
        self.step(Input::SeedSilent(seed));
    }

    /// Closes the connections with `seed` at `address` and stops redialling it. Only a process with the recorded
    /// directory gets `reason`. One with an emptied directory may become a new seed at that address, so it must not
    /// conclude that it was removed.
    fn leave_address(&mut self, seed: SeedId, address: &str, why: &CloseReason) {
        self.greetings.redials.remove(&seed);
        self.core.trouble(&not_connected(address), None);
        let directory = self.core.registry().directory_id_of(seed);
        for id in self.connections.that_are(|kind| kind.leads_to(seed)) {
            let is_it = self.connections.directory_at(id) == directory;
            self.refuse(id, if is_it { why.clone() } else { CloseReason::ShuttingDown });
        }
        self.mesh.disconnect(seed);
        self.greetings.hellos.remove(&seed);
        self.step(Input::SeedDown(seed));
    }

    /// Begins a shutdown because this seed was removed or replaced, unless one has already begun.
    pub(super) fn end_as(&mut self, reason: Reason) {
        if !self.ending.has_begun() {
            self.stop(reason);
        }
    }

    /// Adopts the seed ID that a cluster has reserved for this address, and repeats all handshakes under that ID.
    pub(super) fn take_seat(&mut self, seed_id: SeedId) -> Result<(), Failure> {
        let told =
            |hello: &SeedHello| hello.history.clone().filter(|history| history.seats.contains_key(&seed_id));
        let Some(history) = self.greetings.hellos.values().find_map(told) else { return Ok(()) };
        self.identity.id = seed_id;
        self.log.store.take_seat(self.identity).map_err(|e| unusable(&self.options.data, &e))?;
        self.greetings.listed.keys().for_each(|seed| self.mesh.disconnect(*seed));
        let listed = entries(history.seats.iter().map(|(id, seat)| (*id, seat.address.as_str())));
        let others: Vec<SeedId> = self.greetings.redials.keys().copied().collect();
        others.into_iter().for_each(|seed| self.not_connected(seed, None));
        self.greetings.begin_anew(listed);
        let seeds = history.seats.into_iter().map(|(id, seat)| (id, seat.address)).collect();
        self.step(Input::IdAssigned { id: seed_id, seeds });
        for id in self.connections.that_are(ConnectionKind::is_mesh) {
            self.refuse(id, CloseReason::ShuttingDown);
        }
        self.dial_others();
        Ok(())
    }

    pub(super) fn change_voters(&self, voters: BTreeSet<SeedId>) {
        let consensus = self.log.consensus();
        let arrivals = self.arrivals.0.clone();
        tokio::spawn(async move {
            let changed = match consensus {
                Some(consensus) => consensus.change_voters(voters).await,
                None => Err("Raft has not started yet".to_owned()),
            };
            if let Err(problem) = changed {
                let _ = arrivals.send(Arrival::VotersUnchanged(problem)).await;
            }
        });
    }
}
