//! Routes for messages from other seeds and for probe results: forwarded requests, proposals and votes.

use coterie_common::message::{
    Answer, BallotId, Candidate, Cause, ForwardedRequest, MeshMessage, OwnRequest, Revocation, SeedId,
    Subject, VoteReply,
};
use coterie_common::{Address, Finding, HostEvidence, Line, MemberId, ProbeTarget, Refusal, Why, Wire};

use crate::core::Seed;
use crate::core::ballot::Proposal;
use crate::core::leader::{Accusation, Closed, Opened, Settled};
use crate::core::pace::Pace;
use crate::core::request::RequestId;
use crate::core::voter::ProbeOutcome;

impl Seed {
    pub(super) fn on_mesh(&mut self, from: SeedId, message: MeshMessage) {
        self.leadership.heard(self.cx.now, from);
        match message {
            MeshMessage::Request { number, forwarded } => {
                self.on_request(RequestId { seed: from, number }, forwarded);
            }
            MeshMessage::Reply { number, answer } => self.on_answered(number, answer),
            MeshMessage::RegisterProposal(proposal) => {
                self.on_proposal(from, Proposal::Registration(proposal));
            }
            MeshMessage::DeathProposal(proposal) => self.on_proposal(from, Proposal::Death(proposal)),
            // A seed may send only its own vote.
            MeshMessage::Vote(reply) if reply.vote.seed != from => self.cx.count("votes_of_others"),
            MeshMessage::Vote(reply) => self.on_vote(reply),
            // The sender may have learned of an election before this seed.
            MeshMessage::Soft(state) if state.term > self.leadership.term() => {
                self.presence.keep_early(from, state);
            }
            MeshMessage::Soft(state) => self.presence.take(&self.registry, from, state),
            MeshMessage::Mend { member, dials } if self.leadership.leader() == Some(from) => {
                self.mend(member, dials);
            }
            // The sender is not the current leader.
            MeshMessage::Mend { .. } => self.cx.count("mesh_frames_out_of_place"),
            MeshMessage::Directory(state) => self.leadership.has_committed(from, state.committed.index),
            MeshMessage::LeaderGone { term, last } => {
                self.leadership.found_gone(&self.cx, &self.registry, from, (term, last));
            }
            MeshMessage::VotePending { member, number } => self.on_vote_pending(from, member, number),
            MeshMessage::NoVotePending { member, number, term } => {
                self.on_no_vote_pending(from, (member, number, term));
            }
            // The shell handles the handshake, so this one arrived on the wrong connection.
            MeshMessage::Hello(_) => self.cx.count("mesh_frames_out_of_place"),
        }
    }

    /// Handles a request that a seed has forwarded to this one as the leader.
    pub(super) fn on_request(&mut self, request: RequestId, forwarded: ForwardedRequest) {
        if !self.leadership.leads() || self.registry.cluster().is_none() {
            // The sender may have learned of this seed's leadership first, so buffer the request. A revocation is not
            // buffered, because its seed may restart and grant a lease again before this seed leads.
            if !matches!(forwarded, ForwardedRequest::Revoke(_)) {
                self.forwarding.keep_early(self.cx.now, request, forwarded);
            }
            return self.cx.count("errands_before_leading");
        }
        match forwarded {
            ForwardedRequest::Register(joiner) => self.open_registration(joiner, vec![request]),
            ForwardedRequest::Own(wish) => self.open_own_request(wish, request),
            ForwardedRequest::Revoke(Revocation { seed, revoked, .. })
                if self.registry.was_told_to_revoke(seed, revoked) =>
            {
                self.reply(request, Answer::Recorded { index: self.registry.applied() });
            }
            ForwardedRequest::Revoke(revocation) => self.leader.revoke(&mut self.cx, revocation, request),
            ForwardedRequest::Report { report, reporter } => {
                let ended_lately = |member| self.presence.ended_lately(member);
                let now = self.cx.now;
                match self.leader.check_report(now, &self.registry, &report, reporter, ended_lately) {
                    Err(refusal) => self.reply(request, Answer::Refused(refusal)),
                    Ok(dead) => {
                        let cause = report.cause;
                        self.open_death((dead, cause), Some(Accusation { request, reporter, report }));
                    }
                }
            }
            ForwardedRequest::Seeds { change, seat } => {
                let now = self.cx.now;
                let registry = &self.registry;
                let is_available = |seed| self.leadership.is_available(now, registry, seed);
                match self.leader.change_seeds(
                    &mut self.cx,
                    &self.registry,
                    is_available,
                    (change, seat),
                    request,
                ) {
                    Ok(true) => {}
                    // The change is already applied.
                    Ok(false) => {
                        self.reply(request, Answer::Recorded { index: self.registry.applied() });
                    }
                    Err(refusal) => self.reply(request, Answer::Refused(refusal)),
                }
            }
        }
    }

    // ---- voting ----

    /// Logs a proposal from the leader and passes it to the voter.
    pub(super) fn on_proposal(&mut self, from: SeedId, proposal: Proposal) {
        let line = match &proposal {
            Proposal::Registration(p) => {
                self.proposal_line("REGISTER_PROPOSAL", p.ballot, from, ("peer", p.candidate.address))
            }
            Proposal::Death(p) => {
                self.proposal_line("DEAD_PROPOSAL", p.ballot, from, ("dead", p.dead.address))
            }
        };
        self.cx.log(line);
        self.consider(from, proposal);
    }

    fn proposal_line(
        &self,
        event: &'static str,
        ballot: BallotId,
        from: SeedId,
        who: (&'static str, Address),
    ) -> Line {
        let proposer = self.leadership.name(&self.registry, from);
        Line::new(event).show("ballot", ballot).with(who.0, who.1).with("proposer", proposer)
    }

    /// Passes a proposal to the voter, and casts the vote if it is ready. It logs no proposal line, because a queued
    /// proposal was logged on arrival.
    pub(super) fn consider(&mut self, leader: SeedId, proposal: Proposal) {
        let me = self.leadership.me();
        let heard = |member| self.sessions.last_heard(member);
        let reply = self.voter.consider(&mut self.cx, &self.registry, me, (leader, proposal), heard);
        if let Some(reply) = reply {
            self.cast(leader, reply);
        }
    }

    pub(super) fn on_probed(&mut self, found: (ProbeTarget, Finding, HostEvidence)) {
        let me = self.leadership.me();
        let heard = |member| self.sessions.last_heard(member);
        for outcome in self.voter.probed(&mut self.cx, &self.registry, me, found, heard) {
            match outcome {
                ProbeOutcome::Vote { leader, reply } => self.cast(leader, reply),
                ProbeOutcome::Looked { target, is_gone } => self.on_looked(target, is_gone),
            }
        }
    }

    /// Records the result of a liveness check of a quiet JSON member. For a native member the probe came from a hint,
    /// and only a ballot uses its result.
    fn on_looked(&mut self, target: ProbeTarget, is_gone: bool) {
        let member = self.registry.at(target.address);
        let member = member.filter(|member| member.life == target.life && member.wire == Wire::Json);
        if let Some(member) = member {
            self.sessions.looked_after(member.id, is_gone);
        }
    }

    /// Signs a vote and sends it to the leader, or counts it directly if this seed leads.
    fn cast(&mut self, leader: SeedId, reply: VoteReply) {
        assert_eq!(reply.vote.seed, self.leadership.me(), "casting another seed's vote");
        let mut reply = self.as_promised(reply);
        // A no vote never enters the log, so it needs no signature.
        if let (None, Some(cluster), Some(key)) =
            (&reply.refusal, self.registry.cluster(), &self.cx.config.keys.own)
        {
            reply.vote = reply.vote.signed(cluster, &key.secret);
        }
        if leader == self.leadership.me() {
            return self.on_vote(reply);
        }
        let line = self.vote_line(&reply);
        self.cx.log(line);
        self.voter.keep_vote(self.cx.now, leader, reply.clone());
        self.cx.tell_seed(leader, MeshMessage::Vote(reply));
    }

    /// Resends this seed's votes to a seed that has reconnected, because they may have been lost.
    pub(super) fn cast_again(&mut self, leader: SeedId) {
        for reply in self.voter.votes_for(&self.cx, &self.registry, leader) {
            self.cx.tell_seed(leader, MeshMessage::Vote(reply));
        }
    }

    fn vote_line(&self, reply: &VoteReply) -> Line {
        let (event, key, address) = match reply.vote.subject {
            Subject::Admission { address, .. } => ("REGISTER_VOTE", "peer", address),
            Subject::Death(id) => ("DEAD_VOTE", "dead", id.address),
        };
        let line = Line::new(event)
            .show("ballot", reply.vote.ballot)
            .with(key, address)
            .with("voter", self.leadership.name(&self.registry, reply.vote.seed))
            .with("vote", if reply.refusal.is_none() { "yes" } else { "no" });
        match &reply.refusal {
            // The finding appears only in the operator's log. The joiner does not learn it.
            Some(refusal) if refusal.why == Why::NotAnswering => {
                line.show("reason", refusal).show("probe", reply.vote.finding)
            }
            Some(refusal) => line.show("reason", refusal),
            None => line.show("probe", reply.vote.finding),
        }
    }

    // ---- at the leader ----

    /// Counts a vote. In a secure cluster it ignores an unsigned yes vote, because the registry would reject the entry.
    fn on_vote(&mut self, reply: VoteReply) {
        let is_own = reply.vote.seed == self.leadership.me();
        if reply.refusal.is_none() && !is_own && !self.registry.is_genuine(&reply.vote) {
            return self.cx.count("votes_unsigned");
        }
        let line = self.vote_line(&reply);
        self.cx.log(line);
        match reply.vote.subject {
            Subject::Admission { .. } => {
                let settled = self.leader.count_registration(&mut self.cx, &self.registry, reply);
                self.on_settled(settled);
            }
            Subject::Death(dead) => self.leader.count_death(&mut self.cx, dead, reply),
        }
    }

    /// Sends a proposal to every voter, including this seed.
    fn ask_voters(&mut self, proposal: &Proposal) {
        for seed in self.registry.voters() {
            if seed == self.leadership.me() {
                self.on_proposal(seed, proposal.clone());
            } else {
                self.cx.tell_seed(seed, proposal.clone().into());
            }
        }
    }

    /// Resends the proposals on which `seed` has not voted, because they or the votes may have been lost.
    pub(super) fn ask_again(&mut self, seed: SeedId) {
        for proposal in self.leader.proposals_to(&self.registry, seed) {
            self.cx.tell_seed(seed, proposal.into());
        }
    }

    pub(super) fn open_registration(&mut self, joiner: Candidate, requests: Vec<RequestId>) {
        let opened = self.leader.register(&self.cx, &self.registry, joiner, requests);
        self.on_opened(opened);
    }

    fn on_opened(&mut self, opened: Opened) {
        match opened {
            Opened::Waits => {}
            Opened::Answered(requests, answer) => self.reply_to_all(requests, &answer),
            Opened::Proposed(proposal) => self.ask_voters(&Proposal::Registration(proposal)),
        }
    }

    /// Acts on the result of a join ballot. An outdated ballot is reopened immediately, and may be answered without a
    /// vote if the joiner is a member by now.
    pub(super) fn on_settled(&mut self, settled: Settled) {
        match settled {
            Settled::Open => {}
            Settled::Lost(requests, refusal) => self.reply_to_all(requests, &Answer::Refused(refusal)),
            Settled::Outdated(joiner, requests) => self.open_registration(joiner, requests),
        }
    }

    pub(in crate::core) fn settle_registrations(&mut self) {
        while let Some(id) = self.leader.next_registration_due(self.cx.now) {
            let settled = self.leader.settle_registration(&mut self.cx, &self.registry, id);
            self.on_settled(settled);
        }
        while let Some(opened) = self.leader.next_registration(&self.cx, &self.registry) {
            self.on_opened(opened);
        }
    }

    /// Returns the limits on ballots about silence, based on the probe capacity of the available voters.
    fn pace(&self) -> Pace {
        let own = self.voter.means(&self.cx, &self.registry);
        let voters = self.registry.voters();
        let is_other = |seed: &SeedId| {
            *seed != self.leadership.me() && self.leadership.is_available(self.cx.now, &self.registry, *seed)
        };
        let others: Vec<SeedId> = voters.iter().copied().filter(is_other).collect();
        let members = self.registry.members().len();
        let patience = self.cx.config.patience.for_probe(0.0, false);
        let pace = Pace::new(own, &self.presence.means_of(&others), voters.len(), members, patience);
        if self.leader.are_many_back(self.cx.now) { pace.where_many_are_back(members) } else { pace }
    }

    pub(super) fn open_death(&mut self, about: (MemberId, Cause), accusation: Option<Accusation>) {
        let pace = self.pace();
        let opened = self.leader.open_death(&mut self.cx, &self.registry, about, pace, accusation);
        if let Some(proposal) = opened {
            self.ask_voters(&Proposal::Death(proposal));
        }
    }

    /// Closes the rejected death ballots, starts those that are due, and proposes those that have passed.
    pub(in crate::core) fn settle_deaths(&mut self) {
        if self.leader.open_deaths() == 0 {
            return;
        }
        loop {
            // Close the rejected ballots first, to make room for queued ones.
            for (dead, refusal) in self.leader.lost_deaths(&mut self.cx, &self.registry) {
                self.reject_death(dead, &refusal);
            }
            let pace = self.pace();
            let due = self.leader.deaths_due(&self.cx, pace);
            if due.is_empty() {
                break;
            }
            // This seed votes immediately if it has a cached result. That may decide a ballot, hence the loop.
            for dead in due {
                let proposal = self.leader.hold_death(&mut self.cx, &self.registry, dead);
                self.ask_voters(&Proposal::Death(proposal));
            }
        }
        let members = self.registry.members().len();
        self.leader.propose_deaths(&mut self.cx, members, self.voter.hinted());
    }

    /// Closes a rejected death ballot, answers its reporters, and restarts the member's absence timer.
    pub(super) fn reject_death(&mut self, dead: MemberId, refusal: &Refusal) {
        let closed = self.leader.close_death(dead);
        let Some(Closed { requests, was_reported }) = closed else {
            panic!("the rejected ballot about {dead} is not open")
        };
        self.cx.count("ballots_lost");
        // For a reported death, the seed that answers the reporter logs the rejection.
        if !was_reported {
            self.cx.log(Line::new("DEAD_REJECTED").with("dead", dead.address).show("reason", refusal));
        }
        self.presence.absence_rejected(&mut self.cx, dead);
        self.reply_to_all(requests, &Answer::Refused(refusal.clone()));
    }

    pub(super) fn open_own_request(&mut self, wish: OwnRequest, request: RequestId) {
        match self.registry.member(wish.member()) {
            // The member is already removed, so there is nothing to do.
            None => self.reply(request, Answer::Recorded { index: self.registry.applied() }),
            // A member sends its request to two seeds, and the other copy is already applied.
            Some(known) if wish.is_past(known) => {
                self.reply(request, Answer::Recorded { index: self.registry.applied() });
            }
            Some(_) => self.leader.grant(&mut self.cx, wish, request),
        }
    }
}
