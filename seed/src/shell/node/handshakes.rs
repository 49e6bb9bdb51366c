//! The addresses of the other seeds, their latest hellos and the redial state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Backoff;
use coterie_common::message::{History, SeedHello, SeedId};
use coterie_common::seed_list::SeedEntry;
use tokio::sync::Notify;

/// The minimum and maximum backoff before another seed is redialled.
const REDIAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The node's knowledge of the other seeds.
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
    /// Cuts short the current pause, or the next one.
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
        let backoff = Backoff::new(REDIAL.0, REDIAL.1);
        self.redials.insert(seed, Redial { backoff, at_once: Arc::default() });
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
}
