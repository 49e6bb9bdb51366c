//! Connects the succession to the sessions, the campaigns and the candidacies. It also exits for a restart.

use std::time::Duration;

use coterie_common::state::program::Participants;
use coterie_common::wire::message::{Inheritance, ProgramMessage, SessionMessage};
use coterie_common::{EventLine, Instant, Message, RejectReason, Rejection};

use crate::core::Peer;
use crate::core::effect::Participation;
use crate::core::inherited::Inherited;

/// How long an exit for a restart waits until a neighbour has this peer's broadcasts. No program gets a renewal after it.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(250);

impl Peer {
    /// Sends the request for the inheritance if it is due. Call it before the campaigns and candidacies are polled.
    pub(super) fn poll_succession(&mut self) {
        if let Some(deadline) = self.restart_deadline
            && (self.gossip.poll_flush(&self.cx, &self.membership, &self.overlay) || self.cx.now >= deadline)
        {
            self.restart_deadline = None;
            return self.finish();
        }
        if self.succession.end_unless(self.membership.id()) {
            (self.elections.inherited, self.shard_groups.inherited) = Default::default();
        }
        self.elections.poll_inherited(self.cx.now);
        self.shard_groups.poll_inherited(self.cx.now);
        if self.succession.poll_outlasted(self.cx.now) {
            self.elections.change_set();
        }
        self.succession.record_lease(self.seeds.active_until().is_some());
        if self.cx.now >= self.succession.request_deadline()
            && self.membership.is_member()
            && let Some(seeds) = self.recipients()
            && let Some((attempt, number)) = self.succession.poll_request(self.cx.now)
        {
            let request = SessionMessage::Program(ProgramMessage::InheritanceRequest(number));
            for seed in seeds.iter().cycle().skip(attempt).take(seeds.len().min(2)) {
                self.seeds.send(&mut self.cx, *seed, Message::Session(request.clone()));
            }
        }
    }

    pub(super) fn handle_inheritance(&mut self, number: u64, answer: Option<Box<Inheritance>>) {
        self.succession.record_lease(self.seeds.active_until().is_some());
        if let Some(inheritance) = self.succession.handle_answer(number, answer) {
            let Inheritance { lease, campaigns, candidacies, .. } = *inheritance;
            self.cx.log(
                EventLine::new("WORK_INHERITED")
                    .with("campaigns", campaigns.len())
                    .with("candidacies", candidacies.len()),
            );
            let keep = |work| Inherited::new(work, lease, self.cx.now);
            let (campaigns, candidacies) = (keep(campaigns), keep(candidacies));
            self.elections.inherit(campaigns);
            self.shard_groups.inherit(candidacies);
        } else if self.succession.needs_lease() {
            self.seeds.want_lease(&mut self.cx);
        }
    }

    /// Refuses a program that reclaims work before this peer knows its inheritance. The program asks again.
    pub(super) fn refuse_early_claim(&self, program: Option<&Participation>) -> Option<Rejection> {
        (self.succession.is_pending() && program.is_some_and(|it| !it.running.is_empty())).then(|| {
            Rejection::new(RejectReason::NoQuorum, "this peer does not know its inherited work yet; retry")
        })
    }

    /// Returns the participants for an update, if the seeds need them.
    pub(super) fn participants(&self, list: impl FnOnce(&Self) -> Participants) -> Option<Box<Participants>> {
        let has_outlasted_predecessors = self.succession.has_outlasted_predecessors();
        self.describes_work().then(|| Box::new(Participants { has_outlasted_predecessors, ..list(self) }))
    }

    pub(super) fn describes_work(&self) -> bool {
        self.cx.config.has_programs() && self.cx.is_ninth()
    }

    /// Returns whether a successor could inherit the work of this peer's programs.
    pub fn can_bequeath(&self) -> bool {
        self.describes_work() && self.membership.is_member() && self.stop_deadline.is_none()
    }

    /// Exits without a leave, and keeps the work at the seeds.
    pub(super) fn handle_restart(&mut self) {
        if !self.membership.is_stopped() {
            self.restart_deadline.get_or_insert(self.cx.now + FLUSH_TIME_MAX);
        }
    }

    pub(in crate::core) fn succession_deadline(&self) -> Instant {
        if self.membership.is_stopped() {
            return Instant::NEVER;
        }
        let kept = self.elections.inherited.deadline().min(self.shard_groups.inherited.deadline());
        let request = self.deadline_of_update(self.succession.request_deadline());
        kept.min(request)
            .min(self.succession.outlasted_at())
            .min(self.restart_deadline.unwrap_or(Instant::NEVER))
    }
}
