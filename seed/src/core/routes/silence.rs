//! Routes for members that return after a silence: the probe that clears their mark, and the count of the marks.
//!
//! ```text
//! marked member              seed                           leader
//!   | any message ---------> | MemberReturned -------------> |
//!   | <--------------- probe | <------- ReachabilityProposal |   as in `reachability`
//!   |                        | <--------- Reachability entry |   rejects the ballot on the death
//! ```

use coterie_common::base::limits::SESSION_SILENCE_MAX;
use coterie_common::wire::message::{
    Cause, DeathReport, MarkCount, MeshMessage, Reachability, SessionMessage, SilenceMessage,
};
use coterie_common::{Epoch, MemberId, Rejection, Version};

use crate::core::effect::SessionId;
use crate::core::leader::Leader;
use crate::core::{Counter, Seed};

impl Seed {
    /// Returns whether a pause tolerance applies to `member`.
    pub(super) fn has_pause_tolerance(&self, member: MemberId) -> bool {
        self.voter.pause_tolerance(&self.cx, &self.registry, member).is_some()
    }

    /// Returns whether `member` is marked, and its removal waits for a pause tolerance.
    pub(super) fn is_within_tolerance(&self, member: MemberId) -> bool {
        self.registry.marks().is_unreachable(member) && self.has_pause_tolerance(member)
    }

    /// Returns whether a reported break may be a timeout, which must not end a tolerance. An older reporter names both
    /// alike.
    pub(super) fn may_be_timeout(&self, id: SessionId, report: &DeathReport) -> bool {
        let was_silent = self.registry.marks().is_unreachable(report.dead)
            || report.suspected.is_some_and(|at| report.timestamp.since(at) > SESSION_SILENCE_MAX.get());
        report.cause == Cause::ConnectionLost
            && was_silent
            && self.sessions.version(id) < Version::SEVENTH
            && self.has_pause_tolerance(report.dead)
    }

    /// Handles a session that the remote host has closed without a `Close` message.
    pub(super) fn handle_hang_up(&mut self, id: SessionId) {
        if let Some(member) = self.sessions.member_on(id).filter(|member| self.has_pause_tolerance(*member)) {
            self.voter.silent_members().record_hang_up(self.cx.now, member);
        }
        self.sessions.forget(id);
    }

    /// Notifies the leader if the last message on a session came from a marked member.
    pub(super) fn notice_return(&mut self, id: SessionId) {
        let Some(member) = self.sessions.member_on(id) else { return };
        if !self.voter.silent_members().record_message(self.cx.now, member)
            || !self.has_pause_tolerance(member)
        {
            return;
        }
        match self.leadership.leader() {
            Some(leader) if leader == self.leadership.me() => self.handle_member_returned(member),
            Some(leader) if self.leadership.versions_of(&self.cx, leader).max >= Version::SEVENTH => {
                self.cx.send_to_seed(leader, MeshMessage::MemberReturned(member));
            }
            // The next leader probes every marked member.
            Some(_) | None => {}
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

    /// Starts and ends the tolerances of the members whose marks have changed. Call it before the changes are pushed.
    pub(super) fn handle_marks_changed(&mut self, changes: &[Reachability]) {
        self.voter.silent_members().follow_marks(self.cx.now, self.registry.marks());
        for &Reachability { member, is_reachable, .. } in changes {
            if is_reachable
                && self.has_pause_tolerance(member)
                && self.leader.deaths.is_undecided_on_silence(member)
            {
                self.reject_death(member, &Rejection::returned_from_pause());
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
        if members > 0 && self.sessions.version(id) >= Version::SEVENTH {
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
        let answer = match message {
            SilenceMessage::TolerancesRequest(Some(member)) => {
                all.find(*member).map(|time| (*member, time)).into_iter().collect()
            }
            SilenceMessage::TolerancesRequest(None) => all.current().clone(),
            SilenceMessage::Tolerances(_) | SilenceMessage::Marks(_) => {
                return self.cx.count(Counter::FramesOutOfPlace);
            }
        };
        self.sessions.send(&mut self.cx, id, SessionMessage::Silence(SilenceMessage::Tolerances(answer)));
    }
}
