//! A model of Raft: elections, replication, joint consensus and the read index.
//!
//! A candidate wins only if its log is at least as up to date as a majority's.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::wire::message::SeedId;
use coterie_common::{Instant, majority};
use coterie_seed::core::{Commit, Entry, Input, Payload, Registry};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::Simulation;
use super::queue::{Append, SimEvent};
use super::seed_host::SeedHost;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::replicated_log::{LogSlot, ReplicatedLog};
use crate::plan::injected_bug::InjectedBug;

/// The interval of the Raft tick, which drives bootstrap, elections and retransmissions.
const LOG_TICK: Duration = Duration::from_millis(50);

/// The range of the randomised election timeout, in milliseconds.
const ELECTION_MS: std::ops::Range<u64> = 200..600;

/// The number of entries between two snapshots.
const SNAPSHOT_EVERY: usize = 20;

/// The delay before a leader learns that its change of voters did not start.
const RETRY_AFTER: Duration = Duration::from_millis(300);

/// How long a seed waits for a read index before the read fails.
const READ_INDEX_TIME_MAX: Duration = Duration::from_secs(2);

/// The global state of Raft, which no single seed knows.
#[derive(Debug, Default)]
pub(super) struct GlobalRaftState {
    /// The number of committed entries.
    committed: usize,
    /// The terms of the committed entries of the first cluster, before any recovery.
    terms: Vec<u64>,
    leaderless_since: Option<Instant>,
    /// The time of the last successful election.
    elected: Instant,
}

impl GlobalRaftState {
    pub(super) fn committed(&self) -> usize {
        self.committed
    }

    /// Sets the number of committed entries, when all seeds are restored or the cluster is recovered.
    pub(super) fn set_committed(&mut self, committed: usize) {
        self.committed = committed;
        self.terms.truncate(committed);
    }

    /// Commits the next entry, which is `slot` in `log`.
    pub(super) fn commit_next(&mut self, log: &ReplicatedLog, slot: &LogSlot) -> Commit {
        if log.first_index() == 0 {
            self.terms.truncate(self.committed);
            self.terms.push(slot.term);
        }
        self.committed += 1;
        slot.committed_at(self.committed - 1)
    }

    /// Returns the number of committed entries that `log` has.
    pub(super) fn committed_in(&self, log: &ReplicatedLog) -> usize {
        if log.first_index() > 0 {
            return self.committed;
        }
        log.entries_from(0).zip(&self.terms).take_while(|((_, slot), term)| slot.term == **term).count()
    }

    fn record_election(&mut self, now: Instant) {
        self.leaderless_since = None;
        self.elected = now;
    }
}

impl Simulation {
    // ---- elections ----

    /// Runs one Raft tick: bootstraps seeds, checks the leader, and resends entries to lagging followers.
    pub(super) fn log_tick(&mut self) {
        self.after(LOG_TICK, SimEvent::LogTick);
        self.send_directory_states();
        (0..self.seeds.len()).for_each(|index| self.poll_bootstrap(index));
        let leader = self.leader();
        if let Some(leader) = leader.filter(|leader| self.is_too_busy_to_lead(*leader)) {
            self.tally.marks.hit("leaders_too_busy");
            return self.elect(Some(leader));
        }
        if let Some(leader) = leader.filter(|leader| self.followers(*leader).is_some()) {
            self.raft.leaderless_since = None;
            for to in (0..self.seeds.len()).filter(|to| *to != leader).collect::<Vec<_>>() {
                let follower = &self.seeds[to];
                let replica = &self.seeds[leader].replica;
                let behind = replica.lags(follower.id) || follower.replica.committed < replica.committed;
                // Skip heartbeats that carry nothing new.
                let knows_leader =
                    follower.replica.leader == replica.leader && follower.replica.term == replica.term;
                if behind || !knows_leader {
                    self.send_append(leader, to);
                }
            }
            return;
        }
        let since = *self.raft.leaderless_since.get_or_insert(self.now);
        let timeout = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        if self.now.since(since) >= timeout {
            self.elect(None);
        }
    }

    /// Returns whether CPU contention delays the leader's heartbeats beyond the election timeout. The delay counts from
    /// the election at the earliest, so each new leader on an overloaded machine gets a full timeout.
    fn is_too_busy_to_lead(&mut self, leader: usize) -> bool {
        let log_waits = self.plan.swarm.cpu_model.as_ref().is_some_and(|prices| prices.log_waits);
        let Some(machines) = self.load.machines().filter(|_| log_waits) else { return false };
        let waits = machines.estimate_wait(Host::Seed(leader), self.now);
        if waits < Duration::from_millis(ELECTION_MS.start) {
            return false;
        }
        let timeout = Duration::from_millis(self.rng.random_range(ELECTION_MS));
        waits.min(self.now.since(self.raft.elected)) >= timeout
    }

    /// Returns the running seed with the highest term among those that consider themselves leader.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = (0..self.seeds.len()).filter(|i| {
            let seed = &self.seeds[*i];
            seed.process.is_running() && seed.replica.is_leader(seed.id)
        });
        leading.max_by_key(|i| self.seeds[*i].replica.term)
    }

    /// Returns the seeds that are connected to this seed, including itself, if they are a majority of the voters.
    fn followers(&self, index: usize) -> Option<BTreeSet<SeedId>> {
        let reached: BTreeSet<SeedId> = (0..self.seeds.len())
            .filter(|other| {
                let seed = &self.seeds[*other];
                let connects = *other == index || self.traffic.mesh_reaches(index, *other);
                // A connection made while one seed was empty is rejected once that seed names a foreign cluster.
                let is_own = self.seeds[index].has_foreign_directory() == seed.has_foreign_directory();
                seed.process.is_running() && seed.participates && connects && is_own
            })
            .map(|other| self.seeds[other].id)
            .collect();
        let voters = self.seeds[index].replica.voters();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&reached).count() >= majority(set.len());
        (!voters.is_empty() && voters.iter().all(enough)).then_some(reached)
    }

    /// Holds an election in which `excluded` is not a candidate.
    pub(super) fn elect(&mut self, excluded: Option<usize>) {
        let mut candidates: Vec<usize> =
            (0..self.seeds.len()).filter(|index| Some(*index) != excluded).collect();
        candidates.shuffle(&mut self.rng);
        for candidate in candidates {
            let seed = &self.seeds[candidate];
            if !seed.process.is_running()
                || !seed.participates
                || !seed.replica.voters().iter().any(|set| set.contains(&seed.id))
            {
                continue;
            }
            let Some(group) = self.followers(candidate) else { continue };
            let fresh = seed.replica.freshness();
            let voters: BTreeSet<SeedId> = self
                .seeds
                .iter()
                .filter(|other| group.contains(&other.id) && other.replica.freshness() <= fresh)
                .map(|other| other.id)
                .collect();
            let enough = |set: &BTreeSet<SeedId>| set.intersection(&voters).count() >= majority(set.len());
            if seed.replica.voters().iter().all(enough) {
                return self.install_leader(candidate, &group);
            }
        }
    }

    /// Starts an election before the timeout. Only seeds that know that the leader is dead vote for the candidate.
    pub(super) fn campaign(&mut self, candidate: usize) {
        let term = self.seeds[candidate].replica.term;
        let fresh = self.seeds[candidate].replica.freshness();
        let Some(group) = self.followers(candidate) else { return self.fail_election(&[candidate]) };
        let votes = |seed: &&SeedHost| {
            group.contains(&seed.id)
                && seed.replica.dead_leader_term == term
                && seed.replica.freshness() <= fresh
        };
        let votes: BTreeSet<SeedId> = self.seeds.iter().filter(votes).map(|seed| seed.id).collect();
        let enough = |set: &BTreeSet<SeedId>| set.intersection(&votes).count() >= majority(set.len());
        if self.seeds[candidate].replica.voters().iter().all(enough) {
            self.tally.marks.hit("leaders_replaced_by_proof");
            self.install_leader(candidate, &group);
        } else {
            self.fail_election(&[candidate]);
        }
    }

    /// Moves these seeds to a new term without a leader, as after a split vote or a candidate's crash. A leader of an
    /// older term steps down when it learns of this term.
    pub(super) fn fail_election(&mut self, voters: &[usize]) {
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        for index in voters.iter().copied() {
            let seed = &mut self.seeds[index];
            if seed.process.is_running() && seed.participates && !seed.replica.voters().is_empty() {
                seed.replica.term = highest + 1;
                seed.replica.leader = None;
                self.tally.marks.hit("elections_without_winner");
                self.notify_leader(index);
            }
        }
    }

    fn install_leader(&mut self, winner: usize, group: &BTreeSet<SeedId>) {
        if self.plan.injected_bug == Some(InjectedBug::CommittedEntryLost) && self.raft.committed > 20 {
            self.seeds.iter_mut().for_each(|seed| seed.replica.forget_last());
            self.raft.committed -= 1;
        }
        let highest = self.seeds.iter().map(|seed| seed.replica.term).max().unwrap_or(0);
        let term = highest + 1;
        for seed in self.seeds.iter_mut().filter(|seed| group.contains(&seed.id)) {
            // A seed that has voted in a term rejects leaders of older terms.
            seed.replica.term = term;
            seed.replica.leader = None;
        }
        let id = self.seeds[winner].id;
        self.seeds[winner].replica.become_leader(id, term);
        self.raft.record_election(self.now);
        for index in (0..self.seeds.len()).filter(|i| group.contains(&self.seeds[*i].id)).collect::<Vec<_>>()
        {
            if self.seeds[index].process.is_running() {
                self.notify_leader(index);
            }
        }
        self.write(winner);
        self.replicate(winner);
        self.tamper_with_leaderships(InjectedBug::LapsesIgnoreOutages);
    }

    // ---- replication ----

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
        let forged =
            self.forge_entry(index, &entry).into_iter().chain(self.forge_team_entries(index, &entry));
        for entry in forged.chain(self.forge_renewal(index, &entry)).chain([entry]) {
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
        let is_repeat = self.seeds[index].start_write(term, len);
        if self.load.has_contention() && is_repeat {
            return;
        }
        let time = self.plan.swarm.disk.sample(&mut self.rng) * self.load.disk_slowdown();
        let ready = self.work_on_log(index);
        self.schedule(ready + time, SimEvent::Written { seed: index, start, term, len });
    }

    pub(super) fn handle_written(&mut self, index: usize, start: u64, term: u64, len: usize) {
        let seed = &mut self.seeds[index];
        if seed.process.start != start || seed.process.core.is_none() {
            return;
        }
        seed.finish_write(term, len);
        if seed.replica.is_leader(seed.id) {
            return self.advance_commit(index);
        }
        let leader = seed.replica.leader;
        if let Some(leader) = self.seeds.iter().position(|other| Some(other.id) == leader) {
            self.acknowledge(index, leader);
        }
    }

    /// Sends each other seed the entries that it lacks.
    fn replicate(&mut self, index: usize) {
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
        if !follower.participates || !takes_log || !self.traffic.mesh_reaches(from, to) {
            return;
        }
        let (first_index, entries) = leader.replica.missing_at(follower.id);
        let append = Append {
            from,
            to,
            to_start: follower.process.start,
            term: leader.replica.term,
            first_index,
            entries,
            committed: leader.replica.committed,
        };
        let delay = self.traffic.network.delay(here, there, &mut self.rng);
        self.after(delay, SimEvent::Append(append));
    }

    pub(super) fn handle_append(&mut self, append: Append) {
        let Append { from, to, to_start: start, term, first_index, entries, committed } = append;
        let leader = self.seeds[from].id;
        let seed = &mut self.seeds[to];
        if seed.process.start != start || !seed.process.is_running() {
            return;
        }
        if term < seed.replica.term {
            return self.acknowledge(to, from);
        }
        let truncated = seed.replica.append_from_leader(leader, term, first_index, &entries);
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

    pub(super) fn handle_ack(&mut self, from: SeedId, to: usize, start: u64, term: u64, written: usize) {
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
        let latest = seed.replica.entries_from(self.raft.committed).take_while(|(index, _)| *index < has);
        for slot in latest.map(|(_, slot)| Rc::clone(slot)).collect::<Vec<_>>() {
            let commit = self.raft.commit_next(&self.seeds[index].replica, &slot);
            if let Payload::Entry(entry) = &slot.payload {
                self.note_entry(entry);
                self.note_proved_exits(entry);
            }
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
            Body::Join { joiner, .. } if joiner.heir.is_some() => self.tally.marks.hit("heirs_joined"),
            Body::Exit(_) => self.tally.marks.hit("bequests_reported"),
            Body::Join { replaces, .. } if replaces.0 > 0 => self.tally.marks.hit("replacements"),
            Body::Upgrade(coterie_common::Version::OLDEST) => self.tally.marks.hit("outdated_logs_raised"),
            Body::Upgrade(_) => self.tally.marks.hit("upgrades_committed"),
            Body::Bootstrap { .. }
            | Body::Lapse { .. }
            | Body::Reachability(_)
            | Body::SeedDirectory { .. }
            | Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedRemoveKeepingTokens(_)
            | Body::Join { .. }
            | Body::Own(_)
            | Body::SeedKey { .. }
            | Body::Secure(_)
            | Body::Revoke(_)
            | Body::Lease(_)
            | Body::Holder { .. }
            | Body::Renewal { .. }
            | Body::Actor(_)
            | Body::Note(_)
            | Body::LargeViews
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
        if self.stop_if_unsupported(index, commits.iter().map(Commit::version).max().unwrap_or_default()) {
            return;
        }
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
        if goes_back && let Some(older) = self.seeds[index].replica.snapshot().cloned() {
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
    fn notify_leader(&mut self, index: usize) {
        if let Some(input) = self.seeds[index].poll_leader_change() {
            let start = self.seeds[index].process.start;
            self.step_seed(index, start, input);
        }
    }

    // ---- joint consensus ----

    /// Starts a change of voters by appending a joint configuration. Every new voter must already be connected and
    /// receiving the log.
    pub(super) fn change_voters(&mut self, index: usize, voters: BTreeSet<SeedId>) {
        let learns = |id: &SeedId| {
            let slot = self.slot_of(index, *id).filter(|slot| self.seeds[*slot].participates);
            slot.is_some_and(|slot| slot == index || self.traffic.mesh(index, slot).is_some())
        };
        let now = self.seeds[index].replica.voters();
        let is_voter = |id: &&SeedId| now.iter().any(|set| set.contains(id));
        let have_all_learnt = voters.iter().filter(|id| !is_voter(id)).all(learns);
        let seed = &mut self.seeds[index];
        let start = seed.process.start;
        // The previous change must be committed first. Otherwise the new set could commit it without the old set.
        if !seed.replica.is_leader(seed.id) || !have_all_learnt || !seed.replica.voters_committed() {
            let unchanged = Box::new(Input::VotersUnchanged);
            return self.after(RETRY_AFTER, SimEvent::Seed(index, start, unchanged));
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
    fn finish_joint(&mut self, index: usize) {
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

    // ---- linearizable reads ----

    /// Answers a seed's request for a read index. The read fails unless the seed reaches a leader that has a quorum
    /// and knows of every committed entry.
    pub(super) fn read_index(&mut self, index: usize, read: u64) {
        let host = Host::Seed(index);
        let seed = &self.seeds[index];
        let start = seed.process.start;
        if self.plan.injected_bug == Some(InjectedBug::ReadsSkipTheLeader) {
            let ready = Input::ReadReady { read, index: Some(0) };
            return self.after(Duration::ZERO, SimEvent::Seed(index, start, Box::new(ready)));
        }
        let leader = self.leader().filter(|leader| {
            let SeedHost { id, replica, .. } = &self.seeds[*leader];
            seed.replica.leader == Some(*id)
                && replica.committed == self.raft.committed
                && self.followers(*leader).is_some_and(|followers| followers.contains(&seed.id))
        });
        let (delay, read_index) = match leader {
            Some(leader) => {
                (self.handshake(host, Host::Seed(leader).address()), self.raft.committed.checked_sub(1))
            }
            None => {
                self.tally.marks.hit("reads_failed");
                (READ_INDEX_TIME_MAX, None)
            }
        };
        let ready = Input::ReadReady { read, index: read_index.map(|index| index as u64) };
        self.after(delay, SimEvent::Seed(index, start, Box::new(ready)));
    }
}
