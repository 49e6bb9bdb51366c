//! Raft replication: proposing, writing, sending, committing and applying entries.

use std::rc::Rc;
use std::time::Duration;

use coterie_common::message::SeedId;
use coterie_seed::core::{Commit, Entry, Input, Payload, Registry};
use rand::RngExt;

use super::{SeedHost, SimEvent, Simulation};
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::replicated_log::LogSlot;
use crate::plan::injected_bug::InjectedBug;

/// The number of entries between two snapshots.
const SNAPSHOT_EVERY: usize = 20;

impl Simulation {
    // ---- entries ----

    pub(super) fn propose(&mut self, index: usize, entry: Entry) {
        let Some(entry) = self.tamper_with_entry(entry) else { return };
        let fails_one_in = self.plan.swarm.proposal_fails_one_in;
        let fails = fails_one_in > 0 && self.rng.random_ratio(1, fails_one_in);
        let seed = &mut self.seeds[index];
        let start = seed.process.start;
        if fails || !seed.replica.is_leader(seed.id) {
            let entry = Box::new(entry);
            return self
                .after(Duration::from_millis(1), SimEvent::ProposalFailed { seed: index, start, entry });
        }
        for entry in self.forge_entry(index, &entry).into_iter().chain([entry]) {
            self.observe(&Observed::Proposed { entry: &entry });
            self.seeds[index].replica.append(Payload::Entry(entry));
        }
        self.write(index);
        self.replicate(index);
    }

    /// Starts to write a seed's unwritten entries, after the CPU time to encode them. With CPU contention, a resent
    /// append does not repeat a write that is in progress.
    pub(super) fn write(&mut self, index: usize) {
        let Some((term, len)) = self.seeds[index].replica.pending_write() else { return };
        let start = self.seeds[index].process.start;
        let given = self.seeds[index].write_in_progress.replace((start, term, len));
        if self.load.machines.is_some() && given == Some((start, term, len)) {
            return;
        }
        let time = self.plan.swarm.disk.sample(&mut self.rng) * self.load.disks_slowed.unwrap_or(1);
        let ready = self.work_on_log(index);
        self.schedule(ready + time, SimEvent::Written { seed: index, start, term, len });
    }

    pub(super) fn handle_written(&mut self, index: usize, start: u64, term: u64, len: usize) {
        let seed = &mut self.seeds[index];
        if seed.process.start != start || seed.process.core.is_none() {
            return;
        }
        seed.replica.mark_written(term, len);
        seed.write_in_progress = None;
        if seed.replica.is_leader(seed.id) {
            return self.advance_commit(index);
        }
        let leader = seed.replica.leader;
        if let Some(leader) = self.seeds.iter().position(|other| Some(other.id) == leader) {
            self.acknowledge(index, leader);
        }
    }

    /// Sends each other seed the entries that it lacks.
    pub(super) fn replicate(&mut self, index: usize) {
        for to in (0..self.seeds.len()).filter(|to| *to != index).collect::<Vec<_>>() {
            self.send_append(index, to);
        }
    }

    pub(super) fn send_append(&mut self, from: usize, to: usize) {
        let leader = &self.seeds[from];
        let follower = &self.seeds[to];
        let here = Host::Seed(from).address();
        let there = Host::Seed(to).address();
        // After bootstrap, the leader replicates only to data directories that its log records.
        let takes_log = leader
            .replica
            .history()
            .is_none_or(|history| history.has_directory(follower.id, follower.directory_id));
        let is_connected = self.traffic.mesh.contains_key(&(from, to));
        if !follower.participates
            || !is_connected
            || !takes_log
            || !self.traffic.network.connects(here, there)
        {
            return;
        }
        let (first_index, entries) = leader.replica.missing_at(follower.id);
        let append = SimEvent::Append {
            from,
            to,
            to_start: follower.process.start,
            term: leader.replica.term,
            first_index,
            entries,
            committed: leader.replica.committed,
        };
        let delay = self.traffic.network.delay(here, there, &mut self.rng);
        self.after(delay, append);
    }

    pub(super) fn handle_append(
        &mut self,
        (from, term): (usize, u64),
        (to, start): (usize, u64),
        (first_index, entries): (usize, Vec<Rc<LogSlot>>),
        committed: usize,
    ) {
        let leader = self.seeds[from].id;
        let seed = &mut self.seeds[to];
        if seed.process.start != start || !seed.process.is_running() {
            return;
        }
        if term < seed.replica.term {
            return self.acknowledge(to, from);
        }
        let truncated = seed.replica.append_from_leader((leader, term), first_index, &entries);
        if truncated > 0 {
            self.tally.marks.hit("entries_truncated");
        }
        self.seeds[to].replica.commit(committed.min(first_index + entries.len()));
        self.write(to);
        self.acknowledge(to, from);
        self.deliver_committed(to);
    }

    /// Sends a follower's term and written length to a leader.
    fn acknowledge(&mut self, index: usize, to: usize) {
        let seed = &self.seeds[index];
        let here = Host::Seed(index).address();
        let there = Host::Seed(to).address();
        if !self.traffic.network.passes(here, there) {
            return;
        }
        let ack = SimEvent::Ack {
            from: seed.id,
            to,
            to_start: self.seeds[to].process.start,
            term: seed.replica.term,
            written: seed.replica.written(),
        };
        let delay = self.traffic.network.delay(here, there, &mut self.rng);
        self.after(delay, ack);
    }

    pub(super) fn handle_ack(&mut self, from: SeedId, (to, start): (usize, u64), term: u64, written: usize) {
        let seed = &mut self.seeds[to];
        if seed.process.start != start || !seed.process.is_running() {
            return;
        }
        if term > seed.replica.term {
            seed.replica.term = term;
            seed.replica.leader = None;
            return self.notify_leader(to);
        }
        if term == seed.replica.term && seed.replica.is_leader(seed.id) {
            seed.replica.matched(from, written);
            self.advance_commit(to);
        }
    }

    /// Commits at the leader the entries that a majority has written.
    fn advance_commit(&mut self, index: usize) {
        let seed = &mut self.seeds[index];
        let has = seed.replica.quorum_len(seed.id);
        if has <= seed.replica.committed {
            return;
        }
        seed.replica.commit(has);
        let latest: Vec<Rc<LogSlot>> = seed.replica.entries()[self.log.committed.min(has)..has].to_vec();
        for slot in latest {
            let commit = slot.committed_at(self.log.committed);
            if let Payload::Entry(entry) = &slot.payload {
                self.note_entry(entry);
            }
            self.log.committed += 1;
            self.checker.commit(self.now, &commit);
        }
        self.deliver_committed(index);
        self.finish_joint(index);
        self.replicate(index);
    }

    fn note_entry(&mut self, entry: &Entry) {
        use coterie_seed::core::entry::Body;
        match &entry.body {
            Body::Deaths(records) if records.len() > 1 => self.tally.marks.hit("deaths_together"),
            Body::Join { replaces, .. } if replaces.0 > 0 => self.tally.marks.hit("replacements"),
            Body::Bootstrap { .. }
            | Body::SeedDirectory { .. }
            | Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::Join { .. }
            | Body::Own(_)
            | Body::SeedKey { .. }
            | Body::Secure(_)
            | Body::Revoke(_)
            | Body::Lease(_)
            | Body::Deaths(_) => {}
        }
    }

    /// Delivers committed entries and the current leader to a seed's core. A seed that lags far gets a snapshot first.
    pub(super) fn deliver_committed(&mut self, index: usize) {
        let start = self.seeds[index].process.start;
        if !self.seeds[index].process.is_running() {
            return;
        }
        self.deliver_snapshot(index);
        let commits = self.seeds[index].replica.take_committed();
        if !commits.is_empty() {
            let seed = self.seeds[index].id;
            for Commit { index, payload } in &commits {
                self.observe(&Observed::EntryDelivered { seed, index: *index, payload });
            }
            self.step_seed(index, start, Input::Committed(commits));
            let seed = &mut self.seeds[index];
            let registry = seed.process.core.as_ref().map(coterie_seed::core::Seed::registry);
            if seed.replica.applied.is_multiple_of(SNAPSHOT_EVERY)
                && let Some(registry) = registry
            {
                seed.replica.store_snapshot(registry.clone());
            }
        }
        let goes_back = self.plan.injected_bug == Some(InjectedBug::OldSnapshot);
        if let (true, Some(older)) = (goes_back, self.seeds[index].replica.snapshot().cloned()) {
            self.install_snapshot(index, older);
        }
        self.notify_leader(index);
    }

    fn deliver_snapshot(&mut self, index: usize) {
        let replica = &self.seeds[index].replica;
        let behind = replica.committed.saturating_sub(replica.applied);
        if behind <= self.plan.swarm.snapshot_lag || replica.is_leader(self.seeds[index].id) {
            return;
        }
        let most = replica.committed as u64;
        // `applied()` is 0 both before and after the first entry, so 0 is ambiguous.
        let is_newer = |registry: &&Registry| {
            let last = registry.applied();
            last > 0 && last < most && last as usize >= replica.applied
        };
        let newer = |seed: &&SeedHost| {
            let registry = seed.process.core.as_ref().map(coterie_seed::core::Seed::registry);
            registry.filter(is_newer).cloned()
        };
        let leader = replica.leader;
        let Some(registry) = self.seeds.iter().find(|seed| Some(seed.id) == leader).as_ref().and_then(newer)
        else {
            return;
        };
        let replica = &mut self.seeds[index].replica;
        replica.applied = registry.applied() as usize + 1;
        replica.store_snapshot(registry.clone());
        self.install_snapshot(index, registry);
    }

    /// Notifies a seed's core of a change of leader or term. A seed counts itself as leader only after it has applied
    /// an entry of its own term.
    pub(super) fn notify_leader(&mut self, index: usize) {
        let seed = &self.seeds[index];
        let own_term = seed.replica.applied.checked_sub(1).and_then(|last| seed.replica.entries().get(last));
        let is_caught_up = own_term.is_some_and(|slot| slot.term == seed.replica.term);
        let leader = seed.replica.leader.filter(|leader| *leader != seed.id || is_caught_up);
        let latest = (leader, seed.replica.term);
        if seed.notified_leader != Some(latest) {
            self.seeds[index].notified_leader = Some(latest);
            let start = self.seeds[index].process.start;
            self.step_seed(index, start, Input::Leader { leader: latest.0, term: latest.1 });
        }
    }
}
