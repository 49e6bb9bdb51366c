//! Routes for inputs from Raft: committed entries, snapshots, failed proposals and leader changes.

use coterie_common::wire::message::{Answer, BallotId, ClusterId, OwnAction, OwnRequest, SeedId, Stages};
use coterie_common::{Change, Epoch, Event, EventLine, KeyChange, MemberId, RejectReason, Tally};

use crate::core::Counter;
use crate::core::Seed;
use crate::core::effect::{Commit, Payload};
use crate::core::entry::{Applied, Body, DeathRecord, Entry};
use crate::core::exits::proved_exit;
use crate::core::registry::Registry;

use super::seed_set::secured_line;

impl Seed {
    pub(super) fn handle_committed(&mut self, commits: Vec<Commit>) {
        let before = Epoch(self.registry.applied());
        for Commit { index, payload } in commits {
            match payload {
                Payload::Entry(entry) => self.apply(index, &entry),
                Payload::Seeds(sets) => self.handle_voters_changed(index, sets),
                Payload::Blank => self.registry.skip(index),
            }
            self.answer_state_requests();
        }
        self.after_apply();
        self.log_topics(before);
    }

    /// Resumes the work that waited for the registry to advance.
    ///
    /// It runs once per batch, so that one push carries the whole batch and votes see all of it. The order here does
    /// not ensure that a session learns of a removal before its consequences; each answer does that by flushing the
    /// pending changes.
    fn after_apply(&mut self) {
        self.log_missed();
        self.sessions.send_voters_to_all(&mut self.cx, &self.registry);
        self.sessions.push(&mut self.cx, &self.registry, &self.presence);
        self.announce_leaders();
        self.push_topics();
        self.deliver_answers();
        self.answer_reads();
        for (leader, proposal) in self.voter.take_reached(self.registry.applied()) {
            self.vote_on_proposal(leader, proposal);
        }
        self.grant_after_apply();
        self.poll_lapses_soon();
        self.leadership.poll_bootstrap(&mut self.cx, &self.registry);
        self.poll_raise();
    }

    fn apply(&mut self, index: u64, entry: &Entry) {
        let version_before = self.registry.version();
        let had_large_views = self.registry.has_large_views();
        self.record_lost_instances(index, &entry.body);
        let author = if let Body::Own(request) = &entry.body { Some(request.member()) } else { None };
        let instances_before =
            author.and_then(|member| self.registry.instances_of(member)).map(|(_, it)| it).cloned();
        let outcome = self.registry.apply(index, entry);
        if let Some((epoch, instances)) = author.and_then(|member| self.registry.instances_of(member))
            && epoch.0 == index
        {
            self.sessions.record_instances(epoch, instances_before.as_deref(), instances);
        }
        let has_entry_epoch = outcome.changes.iter().all(|change| change.epoch.0 == index);
        assert!(has_entry_epoch, "entry {index} made changes of another epoch: {:?}", outcome.changes);
        self.leader.pending_removals.resolve(&entry.body);
        // A change of reachability has an event of its own.
        if !matches!(entry.body, Body::Reachability(_)) {
            self.log_changes(index, &outcome.changes);
        }
        // Record the changes before anything is answered, because an answer flushes the recorded changes.
        let keeps_tags = matches!(
            &entry.body,
            Body::Own(OwnRequest { action: OwnAction::Services(_) | OwnAction::Record(_), .. })
                | Body::Reachability(_)
        );
        self.sessions.record_changes(&outcome.changes, keeps_tags);
        self.extend_rejoin(&outcome.changes);
        for change in &outcome.changes {
            self.update_soft_state(change);
        }
        self.sessions.close_removed_json(&mut self.cx, &self.registry, &self.presence, &outcome.changes);
        match &entry.body {
            Body::Join { ballot, joiner, .. } => {
                if let Applied::Joined(_) = outcome.applied
                    && self.leadership.leads()
                {
                    let members = self.registry.members().len();
                    if self.leader.deaths.limiter.record_join(self.cx.now, joiner.address, members) {
                        self.cx.count(Counter::MembersBackAfterSilence);
                    }
                }
                if let (Applied::Joined(_), Some((member, witness))) = (&outcome.applied, proved_exit(joiner))
                    && self.leadership.is_new_entry(index)
                {
                    self.log_exit(member, witness);
                }
                self.handle_registration_applied(*ballot, index, &outcome.applied);
            }
            Body::Deaths(records) => self.handle_deaths_applied(records, &outcome.applied),
            Body::Lapse { lapse, .. } => self.handle_lapse_applied(index, *lapse, &outcome.applied),
            Body::Reachability(records) => self.handle_reachability_applied(index, records, &outcome.applied),
            Body::Holder { member, .. } => self.expect_holder(*member),
            Body::Exit(report) => self.handle_exit_applied(index, report, &outcome.applied),
            Body::Lease(_) | Body::SeedDirectory { .. } | Body::Actor(_) => {}
            body @ Body::Upgrade(_) => self.handle_upgrade_applied(index, body, version_before),
            body @ Body::Note(_) => self.handle_note_applied(index, body),
            Body::LargeViews => self.handle_large_views_applied(index, had_large_views),
            Body::Own(request) => self.handle_own_request_applied(index, request, outcome.applied),
            Body::Renewal { renewal, .. } => self.handle_renewal_applied(index, renewal, outcome.applied),
            Body::Bootstrap { cluster, .. } => {
                self.handle_cluster_known(*cluster);
                if self.close_gap(index) {
                    self.monitor.gaps.noted_term = self.leadership.term();
                }
                // Requests may have waited for the bootstrap, and this seed's list may lack some of the seeds.
                self.resend_requests();
                self.emit_seeds();
            }
            Body::SeedKey { .. } | Body::Secure(_) => {
                self.handle_keys_applied(index, &entry.body, &outcome.applied);
            }
            body @ (Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedRemoveKeepingTokens(_)
            | Body::Revoke(_)) => {
                self.handle_seed_change_applied(index, body, &outcome.applied);
            }
        }
    }

    /// Logs each new change. Changes that this seed missed are only counted, for one summary line once it has caught
    /// up. Changes that an earlier run logged are skipped.
    fn log_changes(&mut self, index: u64, changes: &[Change]) {
        if self.leadership.is_new_entry(index) {
            for change in changes {
                self.cx.log(self.change_line(change));
                self.count_change(change);
                if let Event::Died(dead, _) = change.event {
                    let now = self.cx.wall_time(self.cx.now);
                    self.cx.confirmed.record(dead, now);
                }
            }
        } else if index > self.cx.config.printed {
            changes.iter().for_each(|change| self.missed.count(change));
        }
    }

    /// Counts a new change in the metrics. Replayed entries and snapshots are not counted, because a restart would
    /// otherwise look like a burst of deaths.
    fn count_change(&mut self, change: &Change) {
        match change.event {
            Event::Joined(_) => self.cx.count(Counter::MembersJoined),
            Event::Replaced { .. } => {
                self.cx.count(Counter::MembersJoined);
                self.cx.count(Counter::MembersReplaced);
            }
            Event::Left(_) => self.cx.count(Counter::MembersLeft),
            Event::Died(..) => self.cx.count(Counter::MembersDied),
            Event::Updated(_) => {}
        }
    }

    /// Logs one summary of the changes that this seed applied while catching up, once it has caught up.
    fn log_missed(&mut self) {
        if self.missed != Tally::default() && self.leadership.is_new_entry(self.registry.applied() + 1) {
            let missed = std::mem::take(&mut self.missed);
            self.cx.log(self.registry.view().line(missed));
        }
    }

    fn change_line(&self, change: &Change) -> EventLine {
        if let Event::Updated(member) = &change.event
            && let Some((epoch, update)) = self.registry.services_of(member.id)
            && epoch == change.epoch
        {
            return update.line(epoch);
        }
        if let Event::Updated(member) = &change.event
            && let Some((epoch, instances)) = self.registry.instances_of(member.id)
            && epoch == change.epoch
        {
            return instances.line(epoch);
        }
        let (line, id) = match &change.event {
            Event::Joined(new) | Event::Replaced { new, .. } => {
                (EventLine::new("REGISTERED").with("peer", new.id.address), new.id)
            }
            Event::Died(id, _) => (EventLine::new("DEAD_CONFIRMED").with("dead", id.address), *id),
            Event::Left(id) => (EventLine::new("LEFT").with("peer", id.address), *id),
            Event::Updated(member) => (EventLine::new("UPDATED").with("peer", member.id.address), member.id),
        };
        let line = line.with("incarnation", id.incarnation).with("epoch", change.epoch);
        match &change.event {
            Event::Joined(_) | Event::Replaced { .. } => line.with("members", self.registry.members().len()),
            Event::Died(..) | Event::Left(_) | Event::Updated(_) => line,
        }
    }

    /// Drops the soft state of a removed member, and creates that of a new one.
    fn update_soft_state(&mut self, change: &Change) {
        match &change.event {
            Event::Joined(new) => self.handle_member_joined(new.id),
            Event::Replaced { old, new } => {
                self.presence.forget(*old);
                self.handle_member_joined(new.id);
                self.handle_member_removed(*old, change.epoch.0);
            }
            Event::Left(id) | Event::Died(id, _) => {
                self.presence.forget(*id);
                self.handle_member_removed(*id, change.epoch.0);
            }
            Event::Updated(_) => {}
        }
    }

    /// Answers the handshakes that arrived before this seed knew its cluster. Drops the requests from members of other
    /// clusters, because their incarnations refer to another log.
    fn handle_cluster_known(&mut self, cluster: ClusterId) {
        if self.leadership.learn_cluster(cluster) {
            let others = self.sessions.answer_pending_handshakes(&mut self.cx, &self.registry, cluster);
            self.forwarding.drop_requests_of(&others);
        }
    }

    fn handle_member_joined(&mut self, id: MemberId) {
        self.presence.admit(id);
        if let Some(member) = self.registry.member(id) {
            self.sessions.close_impostors(&mut self.cx, member);
        }
        self.monitor.joins.handle_joined(id.address);
        self.monitor.old_packages.handle_joined(id.address);
        self.expect_holder(id);
    }

    /// Drops the state of a removed member, and answers the reports that wait for its death ballot.
    fn handle_member_removed(&mut self, id: MemberId, index: u64) {
        self.presence.record_removal(self.cx.now, id);
        self.voter.handle_member_removed(id);
        self.cx.exits.forget(id);
        self.cx.bequests.forget(id);
        self.leader.holder_requests.forget(id);
        if let Some(closed) = self.leader.deaths.close(id) {
            self.reply_to_all(closed.requests, &Answer::Recorded { index });
        }
    }

    /// Replaces the registry with a snapshot, and sends sessions the changes that can be derived from it.
    pub(super) fn handle_restored(&mut self, registry: Registry) {
        let before = self.registry.view();
        let ended: Vec<_> = registry.ended().copied().collect();
        let changes = before.difference(&registry.view(), &ended);
        let was_insecure = self.registry.cluster().is_some() && !self.registry.is_secure();
        if self.registry.voter_sets() != registry.voter_sets() {
            self.voter.leases.handle_voters_changed(self.cx.now);
        }
        // An empty seed has had no other limits, and its cluster may have started with these.
        let had_large_views = self.registry.has_large_views() || self.registry.cluster().is_none();
        self.registry = registry;
        self.announce_large_views(had_large_views);
        if let Some(cluster) = self.registry.cluster() {
            self.handle_cluster_known(cluster);
        }
        self.sessions.reset_changes(&self.registry);
        self.answer_state_requests();
        self.cx.log(self.registry.view().line(Tally::of(&changes)));
        if was_insecure && self.registry.is_secure() {
            self.cx.log(secured_line(self.registry.seeds().len()));
        }
        for change in &changes {
            self.update_soft_state(change);
        }
        // Send JSON clients the changes before `after_apply` pushes. Otherwise they would lag behind the new history
        // and need a whole view, which JSON cannot express. Close removed ones last, after they have learned of their
        // removal.
        self.sessions.send_json_difference(&mut self.cx, &self.registry, &changes);
        self.emit_seeds();
        self.after_apply();
        self.sessions.close_removed_json(&mut self.cx, &self.registry, &self.presence, &changes);
    }

    // ---- outcomes of entries ----

    /// Answers the requests for an applied join entry, or retries its ballot.
    fn handle_registration_applied(&mut self, ballot: BallotId, index: u64, applied: &Applied) {
        let answer = match applied {
            Applied::Joined(incarnation) | Applied::AlreadyMember(incarnation) => {
                Answer::Admitted { incarnation: *incarnation, index }
            }
            // Another joiner took the address or the voters changed, so retry the ballot.
            Applied::Rejected(rejection)
                if matches!(rejection.reason, RejectReason::Superseded | RejectReason::BadVotes) =>
            {
                let outcome = self.leader.registrations.take_for_retry(&mut self.cx, ballot);
                return self.handle_registration_outcome(outcome);
            }
            Applied::Rejected(rejection) => Answer::Rejected(rejection.clone()),
            _ => panic!("unexpected outcome of a join: {applied:?}"),
        };
        let requests = self.leader.registrations.close(ballot);
        self.reply_to_all(requests, &answer);
    }

    /// Records the duration of each stage of a death that this leader decided. The first two timestamps are from the
    /// reporter's clock, and the others from this seed's.
    fn measure_death(&mut self, stages: &Stages) {
        let Stages { suspected, reported, opened, carried: passed, proposed } = *stages;
        assert!(opened <= passed && passed <= proposed, "the stages of a death are out of order: {stages:?}");
        if let (Some(suspected), Some(reported)) = (suspected, reported) {
            self.cx.measure("death_jury", reported.since(suspected));
        }
        self.cx.measure("death_ballot", passed.since(opened));
        self.cx.measure("death_waits_for_others", proposed.since(passed));
        self.cx.measure("death_commit", self.cx.wall_time(self.cx.now).since(proposed));
    }

    /// Records metrics for the applied deaths, and retries or rejects the invalid ones. `handle_member_removed` has
    /// already closed the ballots of the valid ones.
    fn handle_deaths_applied(&mut self, records: &[DeathRecord], applied: &Applied) {
        let rejected = match applied {
            Applied::Died { rejected } => rejected,
            // The entry precedes the bootstrap.
            Applied::Rejected(_) => return,
            _ => panic!("unexpected outcome of a deaths entry: {applied:?}"),
        };
        if self.leadership.leads() {
            let is_removed = |record: &&DeathRecord| rejected.iter().all(|(dead, _)| *dead != record.dead);
            self.leader.deaths.limiter.record_deaths(self.cx.now, records.iter().filter(is_removed));
            let term = self.leadership.term();
            let is_own = |record: &&DeathRecord| is_removed(record) && record.ballot.term == term;
            records.iter().filter(is_own).for_each(|record| self.measure_death(&record.stages));
        }
        for (dead, rejection) in rejected {
            // Act only if the record is from the current round. It may come from an earlier round or another leader.
            let record = records.iter().find(|record| record.dead == *dead);
            let current = record.filter(|record| self.leader.deaths.is_current_round(*dead, record.ballot));
            match current {
                // The voters changed after the ballot, so retry it.
                Some(record) if rejection.reason == RejectReason::BadVotes => {
                    self.leader.deaths.handle_entry_failed(&mut self.cx, *dead, record.ballot);
                }
                Some(_) => self.reject_death(*dead, rejection),
                None => {}
            }
        }
    }

    /// Retries the work behind a failed proposal, if this seed still leads.
    pub(super) fn handle_proposal_failed(&mut self, entry: Entry) {
        self.cx.count(Counter::ProposalsFailed);
        self.raise.handle_failed(&entry.body);
        if !self.leadership.leads() {
            return;
        }
        match entry.body {
            Body::Join { ballot, .. } => {
                let outcome = self.leader.registrations.take_for_retry(&mut self.cx, ballot);
                self.handle_registration_outcome(outcome);
            }
            Body::Deaths(records) => {
                for record in records {
                    self.leader.deaths.handle_entry_failed(&mut self.cx, record.dead, record.ballot);
                }
            }
            Body::Own(own_request) => {
                for request in self.leader.own_requests.close(&own_request) {
                    self.open_own_request(own_request.clone(), request);
                }
            }
            Body::Reachability(records) => self.leader.reachability.resolve(&records),
            Body::Bootstrap { .. } => self.leadership.handle_bootstrap_failed(),
            // The member's next ping repeats the request.
            Body::Holder { member, .. } => self.leader.holder_requests.forget(member),
            // The next leader gets the report again.
            Body::Exit(_) => {}
            // The member presents its token again.
            Body::Renewal { .. } => {}
            // It is proposed again with its request.
            Body::Actor(_) => {}
            // Upkeep proposes it again.
            Body::SeedDirectory { .. }
            | Body::SeedKey { .. }
            | Body::Secure(_)
            | Body::Lease(_)
            | Body::Lapse { .. } => {}
            Body::LargeViews => {
                for request in self.leader.seed_changes.close(&Body::LargeViews) {
                    self.open_large_views(request);
                }
            }
            // A seed may have been rolled back since the first check.
            Body::Upgrade(target) => {
                for request in self.leader.seed_changes.close(&Body::Upgrade(target)) {
                    self.open_upgrade(target, request);
                }
            }
            body @ (Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedRemoveKeepingTokens(_)
            | Body::Revoke(_)
            | Body::Note(_)) => {
                self.leader.seed_changes.handle_entry_failed(
                    &mut self.cx,
                    &mut self.leader.pending_removals,
                    body,
                );
            }
        }
    }

    /// Answers a member's applied leave or tag change. Only an exceeded limit or scope is reported as a rejection. The
    /// member sees every other outcome in its view, and retries if necessary.
    fn handle_own_request_applied(&mut self, index: u64, own_request: &OwnRequest, applied: Applied) {
        let requests = self.leader.own_requests.close(own_request);
        let answer = match applied {
            Applied::Rejected(rejection)
                if matches!(rejection.reason, RejectReason::Limit | RejectReason::NotAllowed) =>
            {
                Answer::Rejected(rejection)
            }
            _ => Answer::Recorded { index },
        };
        self.reply_to_all(requests, &answer);
    }

    // ---- leader changes ----

    /// Handles a leader or term change by dropping proposals, hints, ballots and members' own requests. Probes and the
    /// list of recently removed members stay, because they do not depend on the term.
    pub(super) fn handle_leader(&mut self, leader: Option<SeedId>, term: u64) {
        let Some(election) = self.leadership.handle_leader(leader, term) else {
            return;
        };
        self.voter.handle_election(leader, term);
        self.poll_lapses_soon();
        self.leader.reset(election.is_new_term.then_some(term));
        self.presence.schedule_full_report();
        if election.is_new_term {
            self.presence.forget_reports();
        }
        // This must follow the reset of the soft state, and precede its use.
        self.presence.apply_early(&self.registry, term);
        self.presence.handle_new_leader(self.cx.now);
        let Some(leader) = leader else {
            return;
        };
        if !self.leadership.leads() {
            // Drop the buffered requests. Their seeds resend them to the real leader.
            self.forwarding.take_early();
        }
        let name = self.leadership.name(&self.registry, leader);
        self.cx.log(EventLine::new("LEADER").with("leader", name).with("term", term));
        self.leadership.poll_bootstrap(&mut self.cx, &self.registry);
        self.resend_exits();
        self.resend_requests();
        self.resend_lease_queries();
    }

    /// Handles a new connection to another seed. Messages on the old one may be lost, so this resends votes and
    /// proposals. The leader also gets the pending requests and the full soft state, which is otherwise sent as deltas.
    pub(super) fn handle_seed_up(
        &mut self,
        seed: SeedId,
        directory_id: u64,
        address: String,
        key_changes: Vec<KeyChange>,
    ) {
        self.leadership.handle_seed_up(
            &mut self.cx,
            &self.registry,
            seed,
            directory_id,
            address,
            key_changes,
        );
        self.leadership.propose_directories(&mut self.cx, &self.registry);
        self.leadership.propose_keys(&mut self.cx, &self.registry);
        if self.leadership.leader() == Some(seed) {
            self.presence.schedule_full_report();
            self.resend_exits();
            self.resend_requests();
            self.resend_lease_queries();
        }
        // The seed may be the leader, even if this seed does not know that yet.
        self.resend_votes(seed);
        self.monitor.sent.remove(&seed);
        self.resend_proposals(seed);
    }
}
