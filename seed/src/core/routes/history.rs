//! Routes for queries of the history, and for the origin of an operator's request on its way into the log.

use coterie_common::Wire;
use coterie_common::history::{Actor, HistoryMessage, HistoryQuery};
use coterie_common::wire::message::{CloseReason, MeshMessage, SeedId, SessionMessage};

use super::queries::CATCHING_UP;
use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::forwarding::Caller;
use crate::core::request::RequestId;

impl Seed {
    pub(super) fn handle_history_request(&mut self, id: SessionId, query: &HistoryQuery) {
        if let Some(reason) = self.unavailable_reason().or((!self.has_caught_up()).then_some(CATCHING_UP)) {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned()));
        }
        let mut part = self.registry.history(query);
        self.registry.attribute_to_outages(&mut part);
        self.registry.attribute_to_deaths(&mut part);
        if !self.sessions.has_ninth_version(&self.cx, id) {
            part.events.iter_mut().for_each(|(_, event)| event.program = None);
        }
        let answer = HistoryMessage::Answer(Box::new(part));
        self.sessions.send(&mut self.cx, id, SessionMessage::History(answer));
    }

    pub(super) fn handle_operator(&mut self, id: SessionId, wire: Wire, mut actor: Box<Actor>) {
        actor.seed = Some(self.leadership.name(&self.registry, self.leadership.me()));
        self.sessions.record_frame(self.cx.now, id, wire);
        self.sessions.set_actor(id, actor);
    }

    /// Keeps the origin of this seed's request `number`. The operator may disconnect before there is a leader.
    pub(super) fn remember_actor(&mut self, number: u64, caller: Caller) {
        if let Caller::Session(id) = caller
            && let Some(actor) = self.sessions.actor(id).cloned()
        {
            self.handle_actor(RequestId { seed: self.leadership.me(), number }, actor);
        }
    }

    /// Keeps the origin of a request.
    pub(super) fn handle_actor(&mut self, request: RequestId, actor: Actor) {
        self.cx.actors.insert(request, actor);
    }

    /// Sends `leader` the origin of this seed's request `number`.
    pub(super) fn send_actor(&mut self, leader: SeedId, number: u64) {
        let me = self.leadership.me();
        if let Some(actor) = self.cx.actors.get(RequestId { seed: me, number }).cloned()
            && leader != me
        {
            self.cx.send_to_seed(leader, MeshMessage::Actor { number, actor: Box::new(actor) });
        }
    }
}
