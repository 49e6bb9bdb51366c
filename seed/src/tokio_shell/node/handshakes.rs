//! The addresses of the other seeds, their latest hellos and the redial state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::identity::seed_list::{SeedEntry, split_host_port};
use coterie_common::wire::message::{History, SeedHello, SeedId, SeedRecord};
use coterie_common::{Backoff, PublicKey, majority};
use tokio::sync::Notify;

use crate::core::bootstrap::Waiver;
use crate::tokio_shell::config::Options;
use crate::tokio_shell::dial::redial_backoff;

/// The address, latest hello and redial state of each other seed.
#[derive(Debug)]
pub(super) struct Handshakes {
    /// The current seeds, including this one. They come from the log if it has any, otherwise from the seed list.
    pub(super) listed: BTreeMap<SeedId, SeedEntry>,
    /// Seeds that are not in `listed`. Either this seed's log is empty and other seeds named them, or they were removed
    /// before this seed started and still vote until Raft's membership entry changes.
    pub(super) discovered: BTreeMap<SeedId, SeedEntry>,
    /// The latest hello of each seed. It is dropped when the outbound connection to that seed ends, but not when an
    /// inbound one does.
    pub(super) hellos: BTreeMap<SeedId, SeedHello>,
    /// The seeds to redial after a failure. No other seed is redialled.
    pub(super) redials: BTreeMap<SeedId, Redial>,
    /// The history that was last sent to the other seeds.
    pub(super) sent_history: Option<History>,
}

/// The redial state of one seed.
#[derive(Debug)]
pub(super) struct Redial {
    pub(super) backoff: Backoff,
    /// Ends the current pause before a redial, or the next pause if none is running.
    pub(super) at_once: Arc<Notify>,
}

impl Handshakes {
    /// Creates the state for the `listed` seeds, with no hello received.
    pub(super) fn new(listed: BTreeMap<SeedId, SeedEntry>) -> Self {
        Handshakes {
            listed,
            discovered: BTreeMap::new(),
            hellos: BTreeMap::new(),
            redials: BTreeMap::new(),
            sent_history: None,
        }
    }

    /// Returns the address of a seed, from the seed list, the log or another seed's hello.
    pub(super) fn entry(&self, seed: SeedId) -> Option<&SeedEntry> {
        self.listed.get(&seed).or_else(|| self.discovered.get(&seed))
    }

    /// Returns the seeds whose address is known, including this one.
    pub(super) fn known(&self) -> impl Iterator<Item = SeedId> {
        self.listed.keys().chain(self.discovered.keys()).copied()
    }

    /// Forgets a removed seed and returns its address.
    pub(super) fn forget(&mut self, seed: SeedId) -> Option<SeedEntry> {
        let discovered = self.discovered.remove(&seed);
        self.listed.remove(&seed).or(discovered)
    }

    /// Returns the current seeds other than `me`.
    pub(super) fn others(&self, me: SeedId) -> Vec<SeedId> {
        self.listed.keys().copied().filter(|seed| *seed != me).collect()
    }

    /// Enables redialling of `seed`, starting from the shortest backoff.
    pub(super) fn enable_redial(&mut self, seed: SeedId) {
        self.redials.insert(seed, Redial { backoff: redial_backoff(), at_once: Arc::default() });
    }

    /// Skips the backoff for a seed that has just dialled this one and is therefore reachable.
    pub(super) fn dial_at_once(&self, seed: SeedId) {
        if let Some(redial) = self.redials.get(&seed) {
            redial.at_once.notify_one();
        }
    }

    /// Resets the state after this seed has taken another ID, because the earlier handshakes used the old one.
    pub(super) fn reset(&mut self, listed: BTreeMap<SeedId, SeedEntry>) {
        *self = Handshakes { sent_history: self.sent_history.take(), ..Handshakes::new(listed) };
    }

    /// Builds the operator's permission to bootstrap without some seeds, from `--bootstrap-without` and
    /// `--directories`.
    pub(super) fn waiver(&self, options: &Options) -> Waiver {
        let is_named = |entry: &SeedEntry| options.bootstrap_without.contains(entry);
        let named = self.listed.iter().filter(|(_, entry)| is_named(entry));
        Waiver {
            without: named.map(|(id, _)| *id).collect(),
            directories: options.directories.iter().copied().collect(),
        }
    }

    /// Warns of the `seeds` that have sent no hello, which the bootstrap leaves out.
    pub(super) fn warn_of_excluded_seeds(&self, me: SeedId, seeds: &[SeedId]) {
        let is_silent = |seed: &&SeedId| **seed != me && !self.hellos.contains_key(*seed);
        let silent = self.names_of(seeds.iter().filter(is_silent));
        if !silent.is_empty() {
            tracing::warn!("bootstrapping without {silent}; any cluster data stored there is abandoned");
        }
    }

    fn names_of<'a>(&self, seeds: impl Iterator<Item = &'a SeedId>) -> String {
        let names = seeds.filter_map(|id| self.entry(*id)).map(ToString::to_string);
        names.collect::<Vec<_>>().join(", ")
    }

    /// Explains why the bootstrap waits. `own_directory` is the ID of this seed's directory.
    pub(super) fn waiting_warning(&self, own_directory: u64, missing: &[SeedId]) -> String {
        if missing.is_empty() {
            return "waiting for a leader to record this seed".to_owned();
        }
        let names = self.names_of(missing.iter());
        if self.hellos.values().any(|hello| hello.history.is_some()) {
            return format!("waiting for {names}");
        }
        let answered = self.hellos.values().map(|hello| hello.directory_id);
        let mut directory_ids: Vec<u64> = answered.chain([own_directory]).collect();
        let all = self.listed.len();
        let needed = majority(all);
        let rule = format!(
            "the first bootstrap needs all {all} listed seeds; after that, a quorum of {needed} is enough"
        );
        if directory_ids.len() < needed {
            return format!("waiting for {names}: {rule}");
        }
        directory_ids.sort_unstable();
        let directory_ids = directory_ids.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(",");
        format!(
            "waiting for {names}: {rule}. If data directories were lost, read docs/operate/recovery.md. If the \
             cluster is new and the missing seeds will never start, restart the others \
             with --bootstrap-without {} --directories {directory_ids}",
            names.replace(", ", ",")
        )
    }
}

/// Returns the address and public key of each seed record that has a key.
pub(super) fn keys_of<'a>(
    records: impl Iterator<Item = &'a SeedRecord>,
) -> impl Iterator<Item = (String, PublicKey)> {
    records.filter_map(|record| Some((record.address.clone(), record.key?)))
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

/// Parses seed addresses, and skips those that are malformed.
pub(super) fn entries<'a>(seeds: impl Iterator<Item = (SeedId, &'a str)>) -> BTreeMap<SeedId, SeedEntry> {
    let parse = |(id, name): (SeedId, &str)| {
        let (host, port) = split_host_port(name).ok()?;
        Some((id, SeedEntry { host: host.to_owned(), port: port.parse().ok()?, key: None }))
    };
    seeds.filter_map(parse).collect()
}
