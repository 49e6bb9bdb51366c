//! A model of the Raft log, with one replica per seed's disk.
//!
//! It models Raft's guarantees but not its election protocol. The simulation picks a leader whose log is at least as up
//! to date as a majority's. An entry is committed when a majority of the voters has written it. A new leader adopts or
//! truncates uncommitted entries. A crash loses unwritten entries, and a lagging seed receives a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coterie_common::wire::message::{
    ClusterId, DirectoryState, History, LogPosition, OwnAction, OwnRequest, SeedId,
};
use coterie_common::{SecretKey, Version, majority};
use coterie_seed::core::bootstrap::{history_of, update_history_with};
use coterie_seed::core::directories::Acknowledged;
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Commit, Entry, Payload, Registry};

/// The offset that is added to directory IDs to get those of a foreign cluster.
const FOREIGN_DIRECTORY_OFFSET: u64 = 1_000_000;

/// An entry in a log, and the term in which it was appended.
#[derive(Debug)]
pub(crate) struct LogSlot {
    pub(crate) term: u64,
    pub(crate) payload: Payload,
}

impl LogSlot {
    /// Returns this entry as a commit at `index`.
    pub(crate) fn committed_at(&self, index: usize) -> Commit {
        Commit::appended_in(self.term, index as u64, self.payload.clone())
    }
}

/// The Raft state of one seed. Every count of entries includes the `discarded` ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicatedLog {
    /// The highest term that this seed has seen.
    pub(crate) term: u64,
    /// The leader of `term`, if this seed knows it.
    pub(crate) leader: Option<SeedId>,
    /// The term whose leader this seed knows to be dead.
    pub(crate) dead_leader_term: u64,
    /// The index of the first of `entries`. It is 0 unless the cluster was recovered.
    discarded: usize,
    entries: Vec<Rc<LogSlot>>,
    /// The number of entries on disk.
    written: usize,
    /// The number of entries that this seed knows to be committed.
    pub(crate) committed: usize,
    /// The number of entries that were delivered to the core.
    pub(crate) applied: usize,
    /// The snapshot on disk, with the number of entries that it covers.
    snapshot: Option<(usize, Registry)>,
    /// At the leader, the number of entries that each other seed has written.
    matched: BTreeMap<SeedId, usize>,
    history: Option<History>,
}

impl ReplicatedLog {
    pub(crate) fn len(&self) -> usize {
        self.discarded + self.entries.len()
    }

    /// Returns the index of the first entry that the log holds.
    pub(crate) fn first_index(&self) -> usize {
        self.discarded
    }

    /// Returns the entries from index `from` on, each with its index.
    pub(crate) fn entries_from(&self, from: usize) -> impl Iterator<Item = (usize, &Rc<LogSlot>)> {
        let from = from.clamp(self.discarded, self.len());
        (from..).zip(&self.entries[from - self.discarded..])
    }

    /// Returns the term of the last of the first `len` entries.
    pub(crate) fn term_at_len(&self, len: usize) -> Option<u64> {
        Some(self.entries.get(len.checked_sub(self.discarded + 1)?)?.term)
    }

    fn last_term(&self) -> u64 {
        self.entries.last().map_or(0, |slot| slot.term)
    }

    /// Returns the last term and the length of the log on disk. Elections compare this pair.
    pub(crate) fn freshness(&self) -> (u64, usize) {
        (self.term_at_len(self.written).unwrap_or(0), self.written)
    }

    /// Returns the position of the last of the first `len` entries.
    fn position(&self, len: usize) -> LogPosition {
        let position = |term| LogPosition { term, index: len as u64 - 1 };
        self.term_at_len(len).map_or_else(LogPosition::default, position)
    }

    /// Returns the state on disk, without the run and process counters.
    pub(crate) fn on_disk(&self) -> DirectoryState {
        DirectoryState {
            term: self.term,
            committed: self.position(self.committed.min(self.written)),
            last: self.position(self.written),
            ..DirectoryState::default()
        }
    }

    /// At the leader, returns what `seed` has acknowledged.
    pub(crate) fn acknowledged_by(&self, seed: SeedId) -> Acknowledged {
        let matched = self.matched.get(&seed).copied().unwrap_or(0);
        let committed = self.position(matched.min(self.committed));
        Acknowledged { term: self.term, last: self.position(matched), committed }
    }

    /// Bootstraps the log with these voters, in term 0. Leaves a non-empty log unchanged, because a seed that crashed
    /// during bootstrap bootstraps again.
    pub(crate) fn bootstrap(&mut self, seeds: BTreeSet<SeedId>) {
        if self.entries.is_empty() {
            self.push(Rc::new(LogSlot { term: 0, payload: Payload::Seeds(vec![seeds]) }));
        }
        assert!(matches!(self.entries[0].payload, Payload::Seeds(_)), "the first entry must list the voters");
    }

    /// Returns the cluster's history according to all entries, including unapplied ones.
    pub(crate) fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// Returns the highest version that the snapshot or an entry needs, committed or not.
    pub(crate) fn version(&self) -> Version {
        let version = |slot: &Rc<LogSlot>| match &slot.payload {
            Payload::Entry(entry) => Some(entry.version),
            Payload::Seeds(_) | Payload::Blank => None,
        };
        self.entries
            .iter()
            .filter_map(version)
            .chain(self.snapshot().map(Registry::version))
            .max()
            .unwrap_or_default()
    }

    fn update_history(&mut self, payload: &Payload) {
        if let Payload::Entry(entry) = payload {
            let index = self.len() as u64;
            update_history_with(&mut self.history, index, entry);
        }
    }

    fn push(&mut self, slot: Rc<LogSlot>) {
        self.update_history(&slot.payload);
        self.entries.push(slot);
    }

    fn truncate(&mut self, len: usize) {
        assert!(len >= self.committed, "a committed entry would be truncated");
        self.entries.truncate(len - self.discarded);
        self.written = self.written.min(len);
        // No entry leads from a cluster to its successor, so the history of a successor starts at its snapshot.
        let successor = self.snapshot.as_ref().filter(|(_, registry)| !registry.predecessors().is_empty());
        let mut history = successor.and_then(|(_, registry)| history_of(registry));
        for (index, slot) in self.entries_from(successor.map_or(0, |(len, _)| *len)) {
            if let Payload::Entry(entry) = &slot.payload {
                update_history_with(&mut history, index as u64, entry);
            }
        }
        self.history = history;
    }

    /// Returns the voter sets of the last configuration entry. A joint configuration has two.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<SeedId>> {
        let sets = |slot: &Rc<LogSlot>| match &slot.payload {
            Payload::Seeds(sets) => Some(sets.clone()),
            Payload::Entry(_) | Payload::Blank => None,
        };
        self.entries.iter().rev().find_map(sets).unwrap_or_default()
    }

    /// Returns the index of the last configuration entry, committed or not.
    pub(crate) fn voters_at(&self) -> usize {
        let names = |slot: &Rc<LogSlot>| matches!(slot.payload, Payload::Seeds(_));
        let last = self.entries.iter().rposition(names);
        let Some(last) = last else { panic!("a log without voters") };
        self.discarded + last
    }

    /// Returns whether the last configuration entry is committed.
    pub(crate) fn voters_committed(&self) -> bool {
        !self.entries.is_empty() && self.voters_at() < self.committed
    }

    // ---- leading ----

    pub(crate) fn is_leader(&self, me: SeedId) -> bool {
        self.leader == Some(me)
    }

    /// Becomes the leader of `term` and appends a blank entry.
    pub(crate) fn become_leader(&mut self, me: SeedId, term: u64) {
        self.term = term;
        self.leader = Some(me);
        self.matched.clear();
        self.append(Payload::Blank);
    }

    /// Appends an entry at the leader.
    pub(crate) fn append(&mut self, payload: Payload) {
        let slot = LogSlot { term: self.term, payload };
        self.push(Rc::new(slot));
    }

    /// Records that `seed` has written `len` entries.
    pub(crate) fn matched(&mut self, seed: SeedId, len: usize) {
        let known = self.matched.entry(seed).or_insert(0);
        *known = len.max(*known);
    }

    pub(crate) fn lags(&self, seed: SeedId) -> bool {
        self.matched.get(&seed).copied().unwrap_or(0) < self.len()
    }

    /// At the leader, returns the number of entries that can be committed. Only an entry of its own term advances it.
    pub(crate) fn quorum_len(&self, me: SeedId) -> usize {
        let has = |seed: &SeedId| {
            if *seed == me { self.written } else { self.matched.get(seed).copied().unwrap_or(0) }
        };
        let in_set = |set: &BTreeSet<SeedId>| {
            let mut lens: Vec<usize> = set.iter().map(has).collect();
            lens.sort_unstable_by(|a, b| b.cmp(a));
            lens.get(majority(lens.len()) - 1).copied().unwrap_or(0)
        };
        let len = self.voters().iter().map(in_set).min().unwrap_or(0);
        let own_term = self.term_at_len(len) == Some(self.term);
        if own_term { len.max(self.committed) } else { self.committed }
    }

    // ---- following ----

    /// Appends a leader's entries from index `from` on. Returns the number of conflicting entries that were truncated.
    pub(crate) fn append_from_leader(
        &mut self,
        leader: SeedId,
        term: u64,
        from: usize,
        entries: &[Rc<LogSlot>],
    ) -> usize {
        assert_eq!(self.discarded, 0, "the seed of a recovered cluster has no other leader");
        self.term = term;
        self.leader = Some(leader);
        if self.entries.len() < from {
            return 0;
        }
        let same = |(own, other): &(&Rc<LogSlot>, &Rc<LogSlot>)| own.term == other.term;
        let common = from + self.entries[from..].iter().zip(entries).take_while(same).count();
        let conflicts = common < self.entries.len() && self.last_term() != term;
        let truncated = if conflicts { self.entries.len() - common } else { 0 };
        if conflicts {
            self.truncate(common);
        }
        let here = self.entries.len() - from;
        entries.iter().skip(here).for_each(|slot| self.push(Rc::clone(slot)));
        truncated
    }

    /// At the leader, returns the first index that `seed` has not written, and the entries from there on.
    pub(crate) fn missing_at(&self, seed: SeedId) -> (usize, Vec<Rc<LogSlot>>) {
        let from = self.matched.get(&seed).copied().unwrap_or(0).min(self.len());
        (from, self.entries_from(from).map(|(_, slot)| Rc::clone(slot)).collect())
    }

    /// Records that the first `len` entries are on disk, unless they have been replaced since the write began.
    pub(crate) fn mark_written(&mut self, term: u64, len: usize) {
        if self.term_at_len(len) == Some(term) {
            self.written = self.written.max(len);
        }
    }

    /// If some entries are unwritten, returns the arguments for `mark_written` once they are on disk.
    pub(crate) fn pending_write(&self) -> Option<(u64, usize)> {
        (self.written < self.len()).then(|| (self.last_term(), self.len()))
    }

    pub(crate) fn written(&self) -> usize {
        self.written
    }

    /// Advances the commit point to `len` entries.
    pub(crate) fn commit(&mut self, len: usize) {
        self.committed = self.committed.max(len.min(self.len()));
    }

    /// Returns the committed entries that the core has not received yet, and marks them as applied.
    pub(crate) fn take_committed(&mut self) -> Vec<Commit> {
        let from = std::mem::replace(&mut self.applied, self.committed);
        let committed = self.entries_from(from).take_while(|(index, _)| *index < self.committed);
        committed.map(|(index, slot)| slot.committed_at(index)).collect()
    }

    /// Stores a snapshot on disk.
    pub(crate) fn store_snapshot(&mut self, registry: Registry) {
        self.snapshot = Some((registry.applied() as usize + 1, registry));
    }

    /// Replaces the log with a snapshot of the `successor` cluster, in a new term.
    pub(crate) fn continue_with(&mut self, successor: Registry) {
        self.term += 1;
        self.discarded = successor.applied() as usize;
        self.entries.clear();
        self.append(Payload::Seeds(successor.voter_sets().to_vec()));
        self.store_snapshot(successor);
        self.written = self.len();
        self.crash();
    }

    /// Returns the registry with every entry applied, committed or not.
    pub(crate) fn replay(&self) -> Registry {
        let (applied, mut registry) = self.snapshot.clone().unwrap_or_default();
        self.entries_from(applied)
            .for_each(|(index, slot)| apply(&mut registry, index as u64, &slot.payload));
        registry
    }

    /// Returns the snapshot on disk.
    pub(crate) fn snapshot(&self) -> Option<&Registry> {
        self.snapshot.as_ref().map(|(_, registry)| registry)
    }

    /// Discards the unwritten entries and volatile state. Returns the registry with which the next process starts.
    pub(crate) fn crash(&mut self) -> Registry {
        let written = self.written.max(self.snapshot.as_ref().map_or(0, |(len, _)| *len)).min(self.len());
        self.committed = self.committed.min(written);
        self.truncate(written);
        self.leader = None;
        self.matched.clear();
        let (applied, registry) = self.snapshot.clone().unwrap_or_default();
        // The seed learns the commit point again from the next leader.
        self.committed = applied;
        self.applied = applied;
        registry
    }

    /// Returns a copy of the committed log that belongs to a foreign cluster, or `None` before bootstrap and
    /// after a recovery.
    ///
    /// The copy has the same seeds but other cluster and directory IDs. One member has left in it, so its views are
    /// newer.
    pub(crate) fn to_foreign_cluster(&self) -> Option<ReplicatedLog> {
        if self.discarded > 0 {
            return None;
        }
        let mut registry = Registry::default();
        let mut other = ReplicatedLog { term: self.term, ..ReplicatedLog::default() };
        let payloads = self.entries[..self.committed].iter().map(|slot| (slot.term, slot.payload.clone()));
        for (index, (term, mut payload)) in (0..).zip(payloads) {
            if let Payload::Entry(entry) = &mut payload {
                match &mut entry.body {
                    Body::Bootstrap { cluster, seeds } => {
                        *cluster = ClusterId(cluster.0.map(|byte| !byte));
                        let ids = seeds.values_mut().filter_map(|record| record.directory_id.as_mut());
                        ids.for_each(|id| *id += FOREIGN_DIRECTORY_OFFSET);
                    }
                    Body::SeedDirectory { directory_id, .. } => *directory_id += FOREIGN_DIRECTORY_OFFSET,
                    _ => {}
                }
            }
            apply(&mut registry, index, &payload);
            other.push(Rc::new(LogSlot { term, payload }));
        }
        registry.cluster()?;
        let first = registry.members().next().map(|member| member.id);
        if let Some(member) = first {
            let leave = Entry::new(Body::Own(OwnRequest::new(
                &SecretKey::from_bytes([1; 32]),
                OwnAction::Leave(member),
            )));
            registry.apply(other.len() as u64, &leave);
            other.push(Rc::new(LogSlot { term: self.term, payload: Payload::Entry(leave) }));
        }
        let len = other.len();
        other.written = len;
        other.committed = len;
        other.applied = len;
        other.snapshot = Some((len, registry));
        Some(other)
    }

    /// Discards the last committed entry. Only bug injection calls this.
    pub(crate) fn forget_last(&mut self) {
        let len = self.committed.saturating_sub(1).max(self.snapshot.as_ref().map_or(1, |(len, _)| *len));
        self.committed = self.committed.min(len);
        self.truncate(len);
    }
}

fn apply(registry: &mut Registry, index: u64, payload: &Payload) {
    match payload {
        Payload::Entry(entry) => drop(registry.apply(index, entry)),
        Payload::Seeds(sets) => registry.set_voter_sets(index, sets.clone()),
        Payload::Blank => registry.skip(index),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_bootstrap_keeps_the_log() {
        let seeds = BTreeSet::from([SeedId(0), SeedId(1), SeedId(2)]);
        let mut log = ReplicatedLog::default();
        log.bootstrap(seeds.clone());
        log.become_leader(SeedId(0), 1);
        let (term, len) = log.pending_write().expect("the entries should be unwritten");
        log.mark_written(term, len);

        // All seeds crash before the bootstrap completes, and then bootstrap again.
        log.crash();
        log.bootstrap(seeds.clone());

        let payloads: Vec<&Payload> = log.entries_from(0).map(|(_, slot)| &slot.payload).collect();
        assert_eq!(payloads, [&Payload::Seeds(vec![seeds]), &Payload::Blank]);
    }
}
