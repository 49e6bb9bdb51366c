//! Routes for messages from other seeds and for probe results: forwarded requests, proposals and votes.

use std::time::Duration;

use coterie_common::wire::message::{
    Answer, ForwardedRequest, Joiner, MeshMessage, OwnRequest, Revocation, SeedId, Subject, VoteReply,
};
use coterie_common::{
    EventLine, Finding, HostEvidence, MemberId, ProbeTarget, RejectReason, Rejection, Version, Wire,
};

use crate::core::Counter;
use crate::core::Seed;
use crate::core::ballot::Proposal;
use crate::core::entry::Body;
use crate::core::leader::{
    BallotLimit, ClosedBallot, Leader, RegistrationOutcome, RegistrationStart, Report, SeedChangeStart,
    Suspicion,
};
use crate::core::request::RequestId;
use crate::core::voter::{DraftVote, Permission, ProbeOutcome, VoteInputs};

/// The assumed rest of a grant if a seed of 0.5.0 withholds its vote. Such a seed does not say when its grant ends.
const UNSTATED_GRANT_MS: u64 = 500;

impl Seed {
    pub(super) fn handle_mesh_message(&mut self, from: SeedId, message: MeshMessage) {
        self.leadership.record_message(self.cx.now, from);
        match message {
            MeshMessage::Request { number, forwarded } => {
                self.handle_request(RequestId { seed: from, number }, forwarded);
            }
            MeshMessage::Actor { number, actor } => {
                self.handle_actor(RequestId { seed: from, number }, *actor);
            }
            MeshMessage::Renewal(message) => self.handle_renewal_ballot_message(from, message),
            MeshMessage::Reply { number, answer } => self.handle_answer(number, answer),
            MeshMessage::RegisterProposal(proposal) => {
                self.handle_proposal(from, Proposal::Registration(proposal));
            }
            MeshMessage::DeathProposal(proposal) => self.handle_proposal(from, Proposal::Death(proposal)),
            MeshMessage::LapseProposal(proposal) => self.handle_lapse_proposal(from, proposal),
            MeshMessage::ReachabilityProposal(proposal) => {
                self.voter.handle_reachability_proposal(&mut self.cx, &self.registry, from, proposal);
            }
            MeshMessage::Monitor(message) => self.handle_monitor_message(from, message),
            MeshMessage::Exit(report) => _ = self.handle_exit(&report),
            MeshMessage::MemberReturned(member) => self.handle_member_returned(member),
            // A seed may send only its own vote.
            MeshMessage::Vote(reply) if reply.vote.seed != from => self.cx.count(Counter::VotesOfOthers),
            MeshMessage::Vote(mut reply) => {
                self.leadership.record_vote(from);
                if reply.waits_for_lease() && self.leadership.versions_of(&self.cx, from).max < Version::NINTH
                {
                    reply.age_ms = UNSTATED_GRANT_MS;
                }
                self.handle_vote(reply);
            }
            // The sender may have learned of an election before this seed.
            MeshMessage::Soft(state) if state.term > self.leadership.term() => {
                self.presence.buffer_early(from, state);
            }
            MeshMessage::Soft(state) => self.presence.apply_report(&self.registry, from, state),
            MeshMessage::Repair { member, target } if self.leadership.leader() == Some(from) => {
                self.send_dial_order(member, target);
            }
            // The sender is not the current leader.
            MeshMessage::Repair { .. } => self.cx.count(Counter::MeshFramesOutOfPlace),
            MeshMessage::Directory(state) => self.leadership.record_committed(from, state.committed.index),
            MeshMessage::LeaderGone { term, last } => {
                self.leadership.handle_leader_gone(&self.cx, &self.registry, from, term, last);
            }
            MeshMessage::HolderRequest { member, time } => self.handle_holder_request(from, member, time),
            MeshMessage::VotePending { member, number } => self.handle_vote_pending(from, member, number),
            MeshMessage::NoVotePending { member, number, term } => {
                self.handle_no_vote_pending(from, member, 0, Permission { number, term });
            }
            MeshMessage::NoVotePendingAfter { member, number, term, index } => {
                self.handle_no_vote_pending(from, member, index, Permission { number, term });
            }
            // The shell handles the handshake, so this one arrived on the wrong connection.
            MeshMessage::Hello(_) => self.cx.count(Counter::MeshFramesOutOfPlace),
        }
    }

    /// Handles a request that a seed has forwarded to this one as the leader.
    pub(super) fn handle_request(&mut self, request: RequestId, forwarded: ForwardedRequest) {
        if !self.leadership.leads() || !self.registry.has_current_rules() {
            // The sender may have learned of this seed's leadership first, so buffer the request. A revocation is not
            // buffered, because its seed may restart and grant a lease again before this seed leads.
            if !matches!(forwarded, ForwardedRequest::Revoke(_)) {
                self.forwarding.buffer_early(self.cx.now, request, forwarded);
            }
            return self.cx.count(Counter::RequestsBeforeLeading);
        }
        match forwarded {
            ForwardedRequest::Register(joiner) => {
                self.open_registration(joiner, vec![request]);
            }
            ForwardedRequest::Own(own_request) => self.open_own_request(own_request, request),
            ForwardedRequest::Revoke(Revocation { seed, revoked, .. })
                if self.registry.is_revocation_redundant(seed, revoked) =>
            {
                self.reply(request, Answer::Recorded { index: self.registry.applied() });
            }
            ForwardedRequest::Revoke(revocation) => {
                self.leader.seed_changes.revoke(
                    &mut self.cx,
                    &mut self.leader.pending_removals,
                    revocation,
                    request,
                );
            }
            ForwardedRequest::Upgrade(target) => self.open_upgrade(target, request),
            ForwardedRequest::LargeViews => self.open_large_views(request),
            ForwardedRequest::Note(note) => {
                self.leader.seed_changes.propose(&mut self.cx, Body::Note(note), request);
            }
            ForwardedRequest::Report { report, reporter } => {
                let ended_recently = |member| self.presence.was_recently_removed(member);
                let now = self.cx.now;
                match self.leader.deaths.check_report(now, &self.registry, &report, reporter, ended_recently)
                {
                    Err(rejection) => self.reply(request, Answer::Rejected(rejection)),
                    Ok(dead) => {
                        let cause = report.cause;
                        let report = Some(Report { request, reporter, report });
                        self.open_death(Suspicion { dead, cause, report });
                    }
                }
            }
            ForwardedRequest::Seeds { change, seed_id: target } => {
                let now = self.cx.now;
                let registry = &self.registry;
                let is_available = |seed| self.leadership.is_available(now, registry, seed);
                let seed_changes = &mut self.leader.seed_changes;
                match seed_changes.open(&mut self.cx, registry, is_available, change, target, request) {
                    Ok(SeedChangeStart::Proposed) => {}
                    Ok(SeedChangeStart::AlreadyMade) => {
                        self.reply(request, Answer::Recorded { index: self.registry.applied() });
                    }
                    Err(rejection) => self.reply(request, Answer::Rejected(rejection)),
                }
            }
        }
    }

    // ---- voting ----

    /// Logs a proposal from the leader and passes it to the voter.
    pub(super) fn handle_proposal(&mut self, from: SeedId, proposal: Proposal) {
        let (event, key, address) = match &proposal {
            Proposal::Registration(join) => ("REGISTER_PROPOSAL", "peer", join.joiner.address),
            Proposal::Death(death) => ("DEAD_PROPOSAL", "dead", death.dead.address),
        };
        let line = EventLine::new(event).show("ballot", proposal.ballot()).with(key, address);
        self.cx.log(line.with("proposer", self.leadership.name(&self.registry, from)));
        self.vote_on_proposal(from, proposal);
    }

    /// Passes a proposal to the voter, and casts the vote if it is ready. It logs no proposal line, because a queued
    /// proposal was logged on arrival.
    pub(super) fn vote_on_proposal(&mut self, leader: SeedId, proposal: Proposal) {
        let me = self.leadership.me();
        let last_received = |member| self.sessions.last_frame_at(member);
        let inputs = VoteInputs { me, registry: &self.registry, last_received: &last_received };
        if let Some(draft) = self.voter.handle_proposal(&mut self.cx, inputs, leader, proposal) {
            self.cast_vote(leader, draft);
        }
    }

    pub(super) fn handle_probe_result(
        &mut self,
        target: ProbeTarget,
        finding: Finding,
        host: HostEvidence,
        connect_time: Option<Duration>,
    ) {
        self.handle_connect_time(target.address, connect_time);
        let me = self.leadership.me();
        let last_received = |member| self.sessions.last_frame_at(member);
        let inputs = VoteInputs { me, registry: &self.registry, last_received: &last_received };
        for outcome in
            self.voter.handle_probe_result(&mut self.cx, inputs, target, finding, host, connect_time)
        {
            match outcome {
                ProbeOutcome::Vote { leader, draft } => self.cast_vote(leader, draft),
                ProbeOutcome::Checked { target, is_gone } => self.handle_liveness_result(target, is_gone),
            }
        }
    }

    /// Records the result of a liveness check of a quiet member that uses the JSON protocol. Other members are probed
    /// only after a hint (a peer's early notice of a suspicion), and only a ballot uses that result.
    fn handle_liveness_result(&mut self, target: ProbeTarget, is_gone: bool) {
        let member = self.registry.at(target.address);
        let member = member.filter(|member| member.life == target.run_id && member.wire == Wire::Json);
        if let Some(member) = member {
            self.sessions.record_json_probe(member.id, is_gone);
        }
    }

    /// Casts a vote, and the vote for a mark that follows from it.
    pub(super) fn cast_vote(&mut self, leader: SeedId, draft: DraftVote) {
        assert_eq!(draft.reply.vote.seed, self.leadership.me(), "casting another seed's vote");
        let mark = self.vote_for_mark(&draft.reply).map(DraftVote::from);
        // The death goes first, so that the leader proposes no mark for a member that it can remove at once.
        [draft].into_iter().chain(mark).for_each(|draft| self.send_vote(leader, draft));
    }

    /// Signs a vote and sends it to the leader, or counts it directly if this seed leads.
    fn send_vote(&mut self, leader: SeedId, draft: DraftVote) {
        let mut reply = self.withhold_if_early(draft);
        // A no vote never enters the log, so it needs no signature.
        if let (None, Some(cluster), Some(key)) =
            (&reply.rejection, self.registry.cluster(), &self.cx.config.keys.own)
        {
            reply.vote = reply.vote.signed(cluster, &key.secret);
        }
        if leader == self.leadership.me() {
            return self.handle_vote(reply);
        }
        self.log_vote(&reply);
        // A vote on reachability is not resent. The next round of its ballot replaces a lost one.
        if !matches!(reply.vote.subject, Subject::Reachability(_)) {
            self.voter.store_vote(self.cx.now, leader, reply.clone());
        }
        self.cx.send_to_seed(leader, MeshMessage::Vote(reply));
    }

    /// Resends this seed's votes to a seed that has reconnected, because they may have been lost.
    pub(super) fn resend_votes(&mut self, leader: SeedId) {
        for reply in self.voter.votes_for(&self.cx, &self.registry, leader) {
            self.cx.send_to_seed(leader, MeshMessage::Vote(reply));
        }
    }

    fn log_vote(&mut self, reply: &VoteReply) {
        let (event, key, address) = match reply.vote.subject {
            Subject::Admission { address, .. } => ("REGISTER_VOTE", "peer", address),
            Subject::Death(id) => ("DEAD_VOTE", "dead", id.address),
            Subject::Lapse(lapse) => ("LAPSE_VOTE", "peer", lapse.member.address),
            // `DEAD_VOTE` already shows the probe behind a mark.
            Subject::Reachability(_) => return,
        };
        let line = EventLine::new(event)
            .show("ballot", reply.vote.ballot)
            .with(key, address)
            .with("voter", self.leadership.name(&self.registry, reply.vote.seed))
            .with("vote", if reply.rejection.is_none() { "yes" } else { "no" });
        self.cx.log(match &reply.rejection {
            // The finding appears only in the operator's log. The joiner does not learn it.
            Some(rejection) if rejection.reason == RejectReason::NotAnswering => {
                line.show("reason", rejection).show("probe", reply.vote.finding)
            }
            Some(rejection) => line.show("reason", rejection),
            None if matches!(reply.vote.subject, Subject::Lapse(_)) => line,
            None => line.show("probe", reply.vote.finding),
        });
    }

    // ---- at the leader ----

    /// Counts a vote. In a secure cluster it ignores an unsigned yes vote, because the registry would reject the entry.
    fn handle_vote(&mut self, reply: VoteReply) {
        let is_own = reply.vote.seed == self.leadership.me();
        if reply.rejection.is_none() && !is_own && !self.registry.is_authentic(&reply.vote) {
            return self.cx.count(Counter::VotesUnsigned);
        }
        self.log_vote(&reply);
        match reply.vote.subject {
            Subject::Admission { .. } => {
                let Leader { registrations, pending_removals, .. } = &mut self.leader;
                let outcome = registrations.count_vote(&mut self.cx, pending_removals, reply);
                self.handle_registration_outcome(outcome);
            }
            Subject::Death(dead) => self.leader.deaths.count_vote(&mut self.cx, dead, reply),
            Subject::Lapse(lapse) if reply.rejection.is_none() => {
                let Leader { lapses, pending_removals, .. } = &mut self.leader;
                lapses.count_vote(&mut self.cx, &self.registry, pending_removals, lapse, reply.vote);
            }
            Subject::Reachability(change) => self.handle_reachability_vote(change, reply),
            // A seed that is against a lapse does not answer.
            Subject::Lapse(_) => self.cx.count(Counter::VotesOutOfPlace),
        }
    }

    /// Sends a proposal to every voter, including this seed.
    fn send_proposal(&mut self, proposal: &Proposal) {
        for seed in self.registry.voters() {
            if seed == self.leadership.me() {
                self.handle_proposal(seed, proposal.clone());
            } else {
                self.send_proposal_to(seed, proposal.clone());
            }
        }
    }

    /// Resends the proposals on which `seed` has not voted, because they or the votes may have been lost.
    pub(super) fn resend_proposals(&mut self, seed: SeedId) {
        for proposal in self.leader.proposals_to(&self.registry, seed) {
            self.send_proposal_to(seed, proposal);
        }
    }

    pub(super) fn open_registration(&mut self, mut joiner: Joiner, requests: Vec<RequestId>) {
        self.check_heir(&mut joiner);
        if let Some(rejection) = self.former_leases_delay_join(joiner.address) {
            return self.reply_to_all(requests, &Answer::Rejected(rejection));
        }
        let Leader { registrations, numbers, .. } = &mut self.leader;
        let opened = registrations.open(&self.cx, numbers, &self.registry, joiner, requests);
        self.handle_registration_start(opened);
    }

    fn handle_registration_start(&mut self, opened: RegistrationStart) {
        match opened {
            RegistrationStart::Waits => {}
            RegistrationStart::Answered(requests, answer) => self.reply_to_all(requests, &answer),
            RegistrationStart::Proposed(proposal) => self.send_proposal(&Proposal::Registration(proposal)),
        }
    }

    /// Acts on the result of a join ballot. An outdated ballot is reopened immediately, and may be answered without a
    /// vote if the joiner is a member by now.
    pub(super) fn handle_registration_outcome(&mut self, outcome: RegistrationOutcome) {
        match outcome {
            RegistrationOutcome::Open => {}
            RegistrationOutcome::Rejected(requests, rejection) => {
                self.reply_to_all(requests, &Answer::Rejected(rejection));
            }
            RegistrationOutcome::Outdated(joiner, requests) => self.open_registration(joiner, requests),
        }
    }

    pub(in crate::core) fn poll_registrations(&mut self) {
        while let Some(id) = self.leader.registrations.next_due(self.cx.now) {
            let Leader { registrations, pending_removals, .. } = &mut self.leader;
            let outcome = registrations.poll(&mut self.cx, pending_removals, id);
            self.handle_registration_outcome(outcome);
        }
        while let Some(opened) =
            self.leader.registrations.open_next(&self.cx, &mut self.leader.numbers, &self.registry)
        {
            self.handle_registration_start(opened);
        }
    }

    /// Returns the limits on ballots about silence, based on the probe capacity of the available voters.
    fn ballot_limit(&self) -> BallotLimit {
        let own = self.voter.probe_capacity(&self.cx, &self.registry);
        let voters = self.registry.voters();
        let is_other = |seed: &SeedId| {
            *seed != self.leadership.me() && self.leadership.is_available(self.cx.now, &self.registry, *seed)
        };
        let others: Vec<SeedId> = voters.iter().copied().filter(is_other).collect();
        let members = self.registry.members().len();
        let timeout = self.cx.config.timeouts().probe_timeout();
        BallotLimit::new(own, &self.presence.capacities_of(&others), voters.len(), members, timeout)
    }

    pub(super) fn open_death(&mut self, suspicion: Suspicion) {
        let limit = self.ballot_limit();
        let Leader { deaths, numbers, .. } = &mut self.leader;
        if let Some(proposal) = deaths.open(&mut self.cx, numbers, &self.registry, suspicion, limit) {
            self.send_proposal(&Proposal::Death(proposal));
        }
    }

    /// Closes the rejected death ballots, starts those that are due, and proposes those that have passed.
    pub(in crate::core) fn poll_deaths(&mut self) {
        // This only saves the computation of the ballot limit in each step.
        if self.leader.deaths.len() == 0 {
            return;
        }
        loop {
            // Close the rejected ballots first, to make room for queued ones.
            for (dead, rejection) in self.leader.deaths.poll_verdicts(&mut self.cx) {
                if rejection.reason == RejectReason::Alive && self.registry.marks().is_unreachable(dead) {
                    self.reject_death(dead, &Rejection::returned_from_pause());
                    self.handle_member_returned(dead);
                } else {
                    self.reject_death(dead, &rejection);
                }
            }
            let limit = self.ballot_limit();
            let due = self.leader.deaths.poll_due(&self.cx, limit);
            if due.is_empty() {
                break;
            }
            // This seed votes immediately if it has a cached result. That may decide a ballot, hence the loop.
            for dead in due {
                let Leader { deaths, numbers, .. } = &mut self.leader;
                let proposal = deaths.start_round(&mut self.cx, numbers, &self.registry, dead);
                self.send_proposal(&Proposal::Death(proposal));
            }
        }
        let members = self.registry.members().len();
        let Leader { deaths, pending_removals, .. } = &mut self.leader;
        deaths.propose_passed(&mut self.cx, pending_removals, members, self.voter.hinted());
    }

    /// Closes a rejected death ballot, answers its reporters, and restarts the member's absence timer.
    pub(super) fn reject_death(&mut self, dead: MemberId, rejection: &Rejection) {
        let Some(ClosedBallot { requests, was_reported }) = self.leader.deaths.close(dead) else {
            panic!("the rejected ballot about {dead} is not open")
        };
        self.cx.count(Counter::BallotsRejected);
        // For a reported death, the seed that answers the reporter logs the rejection.
        if !was_reported {
            self.cx.log(EventLine::new("DEAD_REJECTED").with("dead", dead.address).show("reason", rejection));
        }
        self.presence.handle_absence_rejected(&mut self.cx, dead);
        self.reply_to_all(requests, &Answer::Rejected(rejection.clone()));
    }

    pub(super) fn open_own_request(&mut self, own_request: OwnRequest, request: RequestId) {
        // The member may be removed already. It also sends its request to two seeds, so the other copy may be applied.
        if self.registry.is_obsolete(&own_request) {
            self.reply(request, Answer::Recorded { index: self.registry.applied() });
        } else {
            self.leader.own_requests.open(&mut self.cx, own_request, request);
        }
    }
}
