//! Routes for the programs behind peers: the waiting candidates, and the inheritance of a restarted peer.
//!
//! ```text
//! heir                              seed
//!   | Register(joiner, bequest) ----> |   the seeds vote at once, and the join moves the work to the heir
//!   | InheritanceRequest -----------> |   a linearizable read
//!   | <------------------ Inheritance |
//! ```

use coterie_common::MemberId;
use coterie_common::wire::message::{Joiner, ProgramMessage, SessionMessage};

use crate::core::effect::SessionId;
use crate::core::sessions::Query;
use crate::core::{Counter, Seed};

impl Seed {
    pub(super) fn handle_program_message(&mut self, id: SessionId, message: &ProgramMessage) {
        match message {
            ProgramMessage::WaitingRequest(election) => {
                let answer = ProgramMessage::Waiting(self.registry.waiting(election.as_deref()));
                self.sessions.send(&mut self.cx, id, SessionMessage::Program(answer));
            }
            ProgramMessage::InheritanceRequest(number) if let Some(member) = self.sessions.member_on(id) => {
                self.sessions.begin_read(&mut self.cx, id, Query::Inheritance(member, *number));
            }
            _ => self.cx.count(Counter::FramesOutOfPlace),
        }
    }

    /// Answers the request with `number`, after the linearizable read. A removed member learns that from its view.
    pub(super) fn send_inheritance(&mut self, id: SessionId, member: MemberId, number: u64) {
        if self.registry.member(member).is_some() {
            let answer =
                ProgramMessage::Inheritance(number, self.registry.inheritance_of(member).map(Box::new));
            self.sessions.send(&mut self.cx, id, SessionMessage::Program(answer));
        }
    }

    /// Makes `joiner` an ordinary one, which waits for the lease, unless it can inherit.
    ///
    /// A member of 0.5.0 takes an old token under a new member ID as proof that the seeds were rolled back. So no work is
    /// inherited while such a member is connected.
    pub(super) fn check_heir(&self, joiner: &mut Joiner) {
        let Some(former) = joiner.heir.as_ref().map(|it| it.bequest.member) else { return };
        let has_work = || self.registry.workers().any(|it| it == former);
        if !self.registry.is_heir(joiner) || self.sessions.has_eighth_member(&self.cx) && has_work() {
            joiner.heir = None;
        }
    }
}
