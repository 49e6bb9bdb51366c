//! Routes that mark a member as unreachable while its removal waits for a lease or a pause tolerance, and that clear
//! the mark.
//!
//! ```text
//! leader                                          seed
//!   | DeathProposal ----------------------------> |   the probe fails
//!   | <------------- Vote on the death, withheld  |   the seed has granted a lease
//!   | <------------------- Vote on Reachability   |   another subject, which cannot remove the member
//!   | Reachability entry -----------------------> |   publishes the member's instances as unhealthy
//!   |                 ... the death ballot is rejected ...
//!   | ReachabilityProposal ---------------------> |   a new probe is answered
//!   | <------------------- Vote on Reachability   |
//!   | Reachability entry -----------------------> |   publishes the member's own health again
//! ```
//!
//! If a marked member sends any message to a seed, that seed sends `MemberReturned` to the leader. The leader then
//! proposes to clear the mark. That entry also rejects the ballot on the death, so the seeds grant a lease again at once.
//! Members get the count of the marks.

use std::collections::BTreeMap;

use coterie_common::base::limits::SESSION_SILENCE_MAX;
use coterie_common::wire::message::{
    Cause, DeathReport, MarkCount, MeshMessage, Reachability, ReachabilityProposal, SessionMessage,
    SilenceMessage, Subject, Vote, VoteReply,
};
use coterie_common::{Epoch, EventLine, MemberId, Rejection};

use crate::core::effect::SessionId;
use crate::core::entry::{Applied, ReachabilityRecord};
use crate::core::leader::Leader;
use crate::core::{Counter, Seed};

impl Seed {
    /// Returns the vote for a mark that follows from this seed's vote on a death, if the member needs one.
    ///
    /// A seed whose own grant has ended votes too, because the grants of other seeds may still delay the removal.
    pub(super) fn vote_for_mark(&self, death: &VoteReply) -> Option<VoteReply> {
        let Subject::Death(member) = death.vote.subject else { return None };
        let is_needed = death.vote.finding.is_dead() == Some(true)
            && (self.can_hold_lease(member) || self.has_pause_tolerance(member))
            && !self.registry.marks().is_unreachable(member);
        is_needed.then(|| {
            let subject = Subject::Reachability(self.registry.marks().next_change(member));
            let vote = Vote { subject, signature: None, ..death.vote.clone() };
            VoteReply { vote, rejection: None, age_ms: death.age_ms }
        })
    }

    pub(super) fn handle_reachability_vote(&mut self, change: Reachability, reply: VoteReply) {
        let Leader { reachability, deaths, .. } = &mut self.leader;
        reachability.count_vote(&self.cx, &self.registry, deaths, change, reply);
    }

    /// Proposes the changes that have a majority. Call it after the death ballots are polled.
    pub(in crate::core) fn poll_reachability(&mut self) {
        let Leader { reachability, deaths, .. } = &mut self.leader;
        reachability.propose_passed(&mut self.cx, &self.registry, deaths);
    }

    /// Asks the seeds to probe the marked members that are due. It leaves half of the probe capacity to death ballots.
    pub(super) fn poll_marked_members(&mut self) {
        let limit = (self.voter.probe_capacity(&self.cx, &self.registry).probes as usize).div_ceil(2);
        let Leader { reachability, numbers, deaths, .. } = &mut self.leader;
        for proposal in reachability.poll_clearing(&self.cx, numbers, &self.registry, deaths, limit) {
            self.send_reachability_proposal(proposal);
        }
    }

    pub(super) fn send_reachability_proposal(&mut self, proposal: ReachabilityProposal) {
        for to in self.registry.voters() {
            if to == self.leadership.me() {
                self.voter.handle_reachability_proposal(&mut self.cx, &self.registry, to, proposal);
            } else {
                self.cx.send_to_seed(to, MeshMessage::ReachabilityProposal(proposal));
            }
        }
    }

    /// Logs the applied changes. After a rejected one, the next round of probes tries again.
    pub(super) fn handle_reachability_applied(
        &mut self,
        index: u64,
        records: &[ReachabilityRecord],
        applied: &Applied,
    ) {
        self.leader.reachability.resolve(records);
        let Applied::ReachabilityChanged(changes) = applied else { return };
        for Reachability { member, is_reachable, .. } in changes {
            // The next push must carry all instances of the member.
            if let Some((_, instances)) = self.registry.instances_of(*member) {
                self.sessions.record_instances(Epoch(index), None, instances);
            }
            if self.leadership.is_new_entry(index) {
                let event = if *is_reachable { "MEMBER_REACHABLE" } else { "MEMBER_UNREACHABLE" };
                let line = EventLine::new(event).with("peer", member.address);
                self.cx
                    .log(line.with("incarnation", member.incarnation).with("epoch", self.registry.epoch()));
            }
        }
        self.handle_marks_changed(changes);
        if self.leadership.leads() {
            let valid = records.iter().filter(|record| changes.contains(&record.change));
            self.leader.deaths.limiter.record_reachability(self.cx.now, valid, self.registry.members().len());
        }
    }

    /// Returns whether a pause tolerance applies to `member`.
    pub(super) fn has_pause_tolerance(&self, member: MemberId) -> bool {
        self.voter.pause_tolerance(&self.cx, &self.registry, member).is_some()
    }

    /// Returns whether a reported break may be a timeout, which must not end a tolerance. A JSON client names both
    /// alike.
    pub(super) fn may_be_timeout(&self, id: SessionId, report: &DeathReport) -> bool {
        let was_silent = self.registry.marks().is_unreachable(report.dead)
            || report.suspected.is_some_and(|at| report.timestamp.since(at) > SESSION_SILENCE_MAX.get());
        report.cause == Cause::ConnectionLost
            && was_silent
            && self.sessions.is_json(id)
            && self.has_pause_tolerance(report.dead)
    }

    /// Handles a session that the remote host has closed without a `Close` message.
    pub(super) fn handle_hang_up(&mut self, id: SessionId) {
        if let Some(member) = self.sessions.member_on(id).filter(|member| self.has_pause_tolerance(*member)) {
            self.voter.silent_members.record_hang_up(self.cx.now, member);
        }
        self.sessions.forget(id);
    }

    /// Notifies the leader if the last message on a session came from a marked member.
    pub(super) fn notice_return(&mut self, id: SessionId) {
        let Some(member) = self.sessions.member_on(id) else { return };
        if !self.voter.silent_members.record_message(self.cx.now, member) {
            return;
        }
        match self.leadership.leader() {
            Some(leader) if leader == self.leadership.me() => self.handle_member_returned(member),
            Some(leader) => self.cx.send_to_seed(leader, MeshMessage::MemberReturned(member)),
            // The next leader probes every marked member.
            None => {}
        }
    }

    /// Asks the seeds to probe a marked member now. Its death ballot may be far back in the queue.
    pub(super) fn handle_member_returned(&mut self, member: MemberId) {
        let Leader { reachability, numbers, .. } = &mut self.leader;
        if self.leadership.leads()
            && let Some(proposal) = reachability.open_clearing(&self.cx, numbers, &self.registry, member)
        {
            self.send_reachability_proposal(proposal);
        }
    }

    /// Starts and ends the tolerances and the death ballots of the members whose marks have changed. Call it before the changes are pushed.
    pub(super) fn handle_marks_changed(&mut self, changes: &[Reachability]) {
        self.voter.silent_members.follow_marks(self.cx.now, self.registry.marks());
        for &Reachability { member, is_reachable, .. } in changes {
            if is_reachable && self.leader.deaths.is_undecided_on_silence(member) {
                self.reject_death(member, &Rejection::returned_from_pause());
            }
            // The leader has ignored the queries during that ballot, and the member's next ping may come too late.
            if is_reachable {
                self.voter.leases.drop_query(member);
            }
        }
        // After a short silence, a member still reads these sessions.
        if changes.iter().any(|change| !change.is_reachable) {
            let marked: Vec<MemberId> = self.registry.marks().unreachable().collect();
            for member in &marked {
                for id in self.sessions.of(*member) {
                    self.send_mark_count(id, marked.len(), true);
                }
            }
        }
    }

    /// Counts the marks for a peer that asks for the changes after `epoch`, if it was marked or removed since.
    pub(super) fn announce_marks(&mut self, id: SessionId, member: Option<MemberId>, epoch: Epoch) {
        let marks = self.registry.marks();
        let member = member.filter(|member| self.registry.member(*member).is_some());
        let was_marked = member.is_some_and(|it| marks.is_unreachable(it) || marks.changed_at(it) > epoch);
        if epoch < self.registry.epoch() && (was_marked || member.is_none()) {
            self.send_mark_count(id, marks.count_since(epoch), was_marked);
        }
    }

    fn send_mark_count(&mut self, id: SessionId, members: usize, includes_receiver: bool) {
        if members > 0 {
            let count = MarkCount {
                epoch: self.registry.epoch(),
                members: members as u64,
                includes_receiver,
                ..MarkCount::default()
            };
            self.sessions.send(&mut self.cx, id, SessionMessage::Silence(SilenceMessage::Marks(count)));
        }
    }

    pub(super) fn handle_silence_message(&mut self, id: SessionId, message: &SilenceMessage) {
        let all = self.registry.records().tolerances();
        let mut answer: BTreeMap<_, _> = match message {
            SilenceMessage::TolerancesRequest(Some(member)) => {
                all.find(*member).map(|time| (*member, time)).into_iter().collect()
            }
            SilenceMessage::TolerancesRequest(None) => all.current().clone(),
            SilenceMessage::Tolerances(_) | SilenceMessage::Marks(_) => {
                return self.cx.count(Counter::FramesOutOfPlace);
            }
        };
        answer.retain(|_, time| !time.is_zero());
        self.sessions.send(&mut self.cx, id, SessionMessage::Silence(SilenceMessage::Tolerances(answer)));
    }
}
