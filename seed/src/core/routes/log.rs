//! Routes for inputs from Raft: committed entries, snapshots, failed proposals and leader changes.

use coterie_common::message::{Answer, BallotId, ClusterId, OwnRequest, SeedId, Stages};
use coterie_common::{Change, Event, KeyChange, Line, MemberId, Tally, Why};

use crate::core::Seed;
use crate::core::effect::{Commit, Payload};
use crate::core::entry::{Applied, Body, DeathRecord, Entry};
use crate::core::registry::Registry;

use super::seats::closed_line;

impl Seed {
    pub(super) fn on_committed(&mut self, commits: Vec<Commit>) {
        for Commit { index, payload } in commits {
            match payload {
                Payload::Entry(entry) => self.apply(index, &entry),
                Payload::Seeds(sets) => self.on_voters(index, sets),
                Payload::Blank => self.registry.skip(index),
            }
        }
        self.catch_up();
    }

    /// Resumes the work that waited for the registry to advance.
    ///
    /// It runs once per batch, so that one push carries the whole batch and votes see all of it. The order here does
    /// not ensure that a session learns of a removal before its consequences; each answer does that by flushing the
    /// pending changes.
    fn catch_up(&mut self) {
        self.tell_missed();
        self.sessions.tell_seeds_to_all(&mut self.cx, &self.registry);
        self.sessions.push(&mut self.cx, &self.registry, &self.presence);
        self.deliver_answers();
        self.sessions.answer_reads(&mut self.cx, &self.registry, &self.presence);
        for (leader, proposal) in self.voter.take_ahead() {
            self.consider(leader, proposal);
        }
        self.leadership.found_if_first(&mut self.cx, &self.registry);
    }

    fn apply(&mut self, index: u64, entry: &Entry) {
        let outcome = self.registry.apply(index, entry);
        let is_its_own = outcome.changes.iter().all(|change| change.epoch.0 == index);
        assert!(is_its_own, "entry {index} made changes of another epoch: {:?}", outcome.changes);
        self.leader.entry_resolved(&entry.body);
        self.log_changes(index, &outcome.changes);
        // Record the changes before anything is answered, because an answer flushes the recorded changes.
        self.sessions.note(&outcome.changes);
        for change in &outcome.changes {
            self.end_lives(change);
        }
        let registry = &self.registry;
        let presence = &self.presence;
        self.sessions.close_ended_json(&mut self.cx, registry, presence, &outcome.changes);
        match &entry.body {
            Body::Join { ballot, candidate, .. } => {
                if let Applied::Joined(_) = outcome.applied
                    && self.leadership.leads()
                {
                    let members = self.registry.members().len();
                    self.leader.admitted(&mut self.cx, candidate.address, members);
                }
                self.on_registration_applied((*ballot, index), &outcome.applied);
            }
            Body::Deaths(records) => self.on_deaths_applied(records, &outcome.applied),
            Body::Lease(_) => {}
            Body::Own(request) => self.on_own_request_applied(index, request, outcome.applied),
            Body::Found { cluster, .. } => {
                self.on_cluster_known(*cluster);
                // Requests may have waited for the bootstrap, and this seed's list may lack some of the seeds.
                self.forward_again();
                self.tell_shell_of_seeds();
            }
            Body::SeedDirectory { .. } => {}
            Body::SeedKey { .. } | Body::Close(_) => {
                self.on_keys_applied(index, &entry.body, &outcome.applied);
            }
            body @ (Body::SeedAdd { .. } | Body::SeedRemove(_) | Body::Revoke(_)) => {
                self.on_seed_change_applied(index, body, &outcome.applied);
            }
        }
    }

    /// Logs each new change. Changes that this seed missed are only counted, for one summary line once it has caught
    /// up. Changes that an earlier run logged are skipped.
    fn log_changes(&mut self, index: u64, changes: &[Change]) {
        if self.leadership.is_news(index) {
            for change in changes {
                let line = self.change_line(change);
                self.cx.log(line);
                if let Event::Died(dead, _) = change.event {
                    let now = self.cx.wall(self.cx.now);
                    self.cx.confirmed.note(dead, now);
                }
            }
        } else if index > self.cx.config.printed {
            changes.iter().for_each(|change| self.missed.count(change));
        }
    }

    fn tell_missed(&mut self) {
        if self.missed != Tally::default() && self.leadership.is_news(self.registry.applied() + 1) {
            let missed = std::mem::take(&mut self.missed);
            self.cx.log(self.registry.view().line(missed));
        }
    }

    fn change_line(&self, change: &Change) -> Line {
        let (line, id) = match &change.event {
            Event::Joined(new) | Event::Replaced { new, .. } => {
                (Line::new("REGISTERED").with("peer", new.id.address), new.id)
            }
            Event::Died(id, _) => (Line::new("DEAD_CONFIRMED").with("dead", id.address), *id),
            Event::Left(id) => (Line::new("LEFT").with("peer", id.address), *id),
            Event::Updated(member) => (Line::new("UPDATED").with("peer", member.id.address), member.id),
        };
        let line = line.with("incarnation", id.incarnation).with("epoch", change.epoch);
        match &change.event {
            Event::Joined(_) | Event::Replaced { .. } => line.with("members", self.registry.members().len()),
            Event::Died(..) | Event::Left(_) | Event::Updated(_) => line,
        }
    }

    /// Drops the soft state of a removed member, and creates that of a new one.
    fn end_lives(&mut self, change: &Change) {
        match &change.event {
            Event::Joined(new) => self.presence.admit(new.id),
            Event::Replaced { old, new } => {
                self.presence.forget(*old);
                self.presence.admit(new.id);
                self.on_life_ended(*old, change.epoch.0);
            }
            Event::Left(id) | Event::Died(id, _) => {
                self.presence.forget(*id);
                self.on_life_ended(*id, change.epoch.0);
            }
            Event::Updated(_) => {}
        }
    }

    /// Answers the handshakes that arrived before this seed knew its cluster. Drops the requests from members of other
    /// clusters, because their incarnations refer to another log.
    fn on_cluster_known(&mut self, cluster: ClusterId) {
        if self.leadership.learn_cluster(cluster) {
            let others = self.sessions.cluster_known(&mut self.cx, &self.registry, cluster);
            self.forwarding.drop_requests_of(&others);
        }
    }

    /// Drops the state of a removed member, and answers the reports that wait for its death ballot.
    fn on_life_ended(&mut self, id: MemberId, index: u64) {
        self.presence.life_ended(self.cx.now, id);
        self.voter.life_ended(id);
        if let Some(closed) = self.leader.close_death(id) {
            self.reply_to_all(closed.requests, &Answer::Recorded { index });
        }
    }

    /// Replaces the registry with a snapshot, and sends sessions the changes that can be derived from it.
    pub(super) fn on_restored(&mut self, registry: Registry) {
        let before = self.registry.view();
        let ended: Vec<_> = registry.ended().copied().collect();
        let changes = before.difference(&registry.view(), &ended);
        let was_open = self.registry.cluster().is_some() && !self.registry.is_closed();
        if self.registry.seed_sets() != registry.seed_sets() {
            self.voter.voters_changed(self.cx.now);
        }
        self.registry = registry;
        if let Some(cluster) = self.registry.cluster() {
            self.on_cluster_known(cluster);
        }
        self.sessions.begin_anew(&self.registry);
        self.cx.log(self.registry.view().line(Tally::of(&changes)));
        if was_open && self.registry.is_closed() {
            self.cx.log(closed_line(self.registry.seeds().len()));
        }
        for change in &changes {
            self.end_lives(change);
        }
        // Send JSON clients the changes before `after_apply` pushes. Otherwise they would lag behind the new history
        // and need a whole view, which JSON cannot express. Close removed ones last, after they have learned of their
        // removal.
        self.sessions.tell_json_difference(&mut self.cx, &self.registry, &changes);
        self.tell_shell_of_seeds();
        self.catch_up();
        let registry = &self.registry;
        let presence = &self.presence;
        self.sessions.close_ended_json(&mut self.cx, registry, presence, &changes);
    }

    // ---- outcomes of entries ----

    /// Answers the requests for an applied join entry, or retries its ballot.
    fn on_registration_applied(&mut self, (ballot, index): (BallotId, u64), applied: &Applied) {
        let answer = match applied {
            Applied::Joined(incarnation) | Applied::Known(incarnation) => {
                Answer::Admitted { incarnation: *incarnation, index }
            }
            // Another joiner took the address or the voters changed, so retry the ballot.
            Applied::Refused(refusal) if matches!(refusal.why, Why::Superseded | Why::BadVotes) => {
                let settled = self.leader.registration_outdated(&mut self.cx, ballot);
                return self.on_settled(settled);
            }
            Applied::Refused(refusal) => Answer::Refused(refusal.clone()),
            Applied::Founded
            | Applied::DirectoryRecorded
            | Applied::KeysRecorded
            | Applied::SeedAdded(_)
            | Applied::SeedRemoved
            | Applied::RevocationHeard
            | Applied::LeaseRecorded
            | Applied::Left
            | Applied::Updated
            | Applied::Died { .. } => panic!("unexpected outcome of a join: {applied:?}"),
        };
        let requests = self.leader.close_registration(ballot);
        self.reply_to_all(requests, &answer);
    }

    /// Records the duration of each stage of a death that this leader decided. The first two timestamps are from the
    /// reporter's clock, and the others from this seed's.
    fn measure_death(&mut self, stages: &Stages) {
        let Stages { suspected, reported, opened, carried, proposed } = *stages;
        assert!(
            opened <= carried && carried <= proposed,
            "the stages of a death are out of order: {stages:?}"
        );
        if let (Some(suspected), Some(reported)) = (suspected, reported) {
            self.cx.measure("death_jury", reported.since(suspected));
        }
        self.cx.measure("death_ballot", carried.since(opened));
        self.cx.measure("death_waits_for_others", proposed.since(carried));
        self.cx.measure("death_commit", self.cx.wall(self.cx.now).since(proposed));
    }

    /// Records metrics for the applied deaths, and retries or rejects the invalid ones. `handle_member_removed` has
    /// already closed the ballots of the valid ones.
    fn on_deaths_applied(&mut self, records: &[DeathRecord], applied: &Applied) {
        let left_out = match applied {
            Applied::Died { left_out } => left_out,
            // The entry precedes the bootstrap.
            Applied::Refused(_) => return,
            Applied::Founded
            | Applied::DirectoryRecorded
            | Applied::KeysRecorded
            | Applied::SeedAdded(_)
            | Applied::SeedRemoved
            | Applied::RevocationHeard
            | Applied::LeaseRecorded
            | Applied::Joined(_)
            | Applied::Known(_)
            | Applied::Left
            | Applied::Updated => panic!("unexpected outcome of a deaths entry: {applied:?}"),
        };
        if self.leadership.leads() {
            let is_removed = |record: &&DeathRecord| left_out.iter().all(|(dead, _)| *dead != record.dead);
            self.leader.removed(self.cx.now, records.iter().filter(is_removed));
            let term = self.leadership.term();
            let is_own = |record: &&DeathRecord| is_removed(record) && record.ballot.term == term;
            records.iter().filter(is_own).for_each(|record| self.measure_death(&record.stages));
        }
        for (dead, refusal) in left_out {
            // Act only if the record is from the current round. It may come from an earlier round or another leader.
            let record = records.iter().find(|record| record.dead == *dead);
            let held = record.filter(|record| self.leader.holds_death(*dead, record.ballot));
            match held {
                // The voters changed after the ballot, so retry it.
                Some(record) if refusal.why == Why::BadVotes => {
                    self.leader.death_failed(&mut self.cx, *dead, record.ballot);
                }
                Some(_) => self.reject_death(*dead, refusal),
                None => {}
            }
        }
    }

    /// Retries the work behind a failed proposal, if this seed still leads.
    pub(super) fn on_proposal_failed(&mut self, entry: Entry) {
        self.cx.count("proposals_failed");
        if !self.leadership.leads() {
            return;
        }
        match entry.body {
            Body::Join { ballot, .. } => {
                let settled = self.leader.registration_outdated(&mut self.cx, ballot);
                self.on_settled(settled);
            }
            Body::Deaths(records) => {
                for record in records {
                    self.leader.death_failed(&mut self.cx, record.dead, record.ballot);
                }
            }
            Body::Own(request) => self.on_own_request_failed(&request),
            Body::Found { .. } => self.leadership.founding_failed(),
            // Upkeep proposes it again.
            Body::SeedDirectory { .. } | Body::SeedKey { .. } | Body::Close(_) | Body::Lease(_) => {}
            body @ (Body::SeedAdd { .. } | Body::SeedRemove(_) | Body::Revoke(_)) => {
                self.leader.seed_change_failed(&mut self.cx, body);
            }
        }
    }

    /// Answers a member's applied leave or tag change. Only an exceeded limit is reported as a rejection. The member
    /// sees every other outcome in its view, and retries if necessary.
    fn on_own_request_applied(&mut self, index: u64, wish: &OwnRequest, applied: Applied) {
        let requests = self.leader.close_own_request(wish);
        let answer = match applied {
            Applied::Refused(refusal) if refusal.why == Why::Limit => Answer::Refused(refusal),
            _ => Answer::Recorded { index },
        };
        self.reply_to_all(requests, &answer);
    }

    fn on_own_request_failed(&mut self, wish: &OwnRequest) {
        for request in self.leader.close_own_request(wish) {
            self.open_own_request(wish.clone(), request);
        }
    }

    // ---- leader changes ----

    /// Handles a leader or term change by dropping proposals, hints, ballots and members' own requests. Probes and the
    /// list of recently removed members stay, because they do not depend on the term.
    pub(super) fn on_leader(&mut self, leader: Option<SeedId>, term: u64) {
        let Some(election) = self.leadership.follow(leader, term) else {
            return;
        };
        self.voter.begin_anew(leader, term);
        self.leader.begin_anew(election.is_new_term.then_some(term));
        self.presence.tell_anew(election.is_new_term);
        // This must follow the reset of the soft state, and precede its use.
        self.presence.take_early(&self.registry, term);
        self.presence.new_leader(self.cx.now);
        let Some(leader) = leader else {
            return;
        };
        if !self.leadership.leads() {
            // Drop the buffered requests. Their seeds resend them to the real leader.
            self.forwarding.take_early();
        }
        let name = self.leadership.name(&self.registry, leader);
        self.cx.log(Line::new("LEADER").with("leader", name).with("term", term));
        self.leadership.found_if_first(&mut self.cx, &self.registry);
        self.forward_again();
    }

    /// Handles a new connection to another seed. Messages on the old one may be lost, so this resends votes and
    /// proposals. The leader also gets the pending requests and the full soft state, which is otherwise sent as deltas.
    pub(super) fn on_seed_up(&mut self, seed: SeedId, tells: (u64, String, Vec<KeyChange>)) {
        self.leadership.seed_up(&mut self.cx, &self.registry, seed, tells);
        self.leadership.record_directories(&mut self.cx, &self.registry);
        self.leadership.record_keys(&mut self.cx, &self.registry);
        if self.leadership.leader() == Some(seed) {
            self.presence.tell_anew(false);
            self.forward_again();
        }
        // The seed may be the leader, even if this seed does not know that yet.
        self.cast_again(seed);
        self.ask_again(seed);
    }
}
