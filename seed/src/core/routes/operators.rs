//! Routes for the permits of operators, the causes of drains, and the queues of elections.

use coterie_common::wire::message::{Affected, OperatorMessage, Permit, PermitSubject, SessionMessage};
use coterie_common::{RejectReason, Rejection, Token};

use crate::core::effect::SessionId;
use crate::core::sessions::Query;
use crate::core::{Counter, Seed};

impl Seed {
    pub(super) fn handle_operator_message(&mut self, id: SessionId, message: OperatorMessage) {
        match message {
            // A seed that lags may not know of the token's revocation.
            OperatorMessage::PermitRequest(request) => {
                self.sessions.begin_read(&mut self.cx, id, Query::Permit(request));
            }
            OperatorMessage::DrainsRequest => {
                let answer = OperatorMessage::Drains(self.registry.drains().clone());
                self.sessions.send(&mut self.cx, id, SessionMessage::Operator(answer));
            }
            OperatorMessage::QueuesRequest => {
                let queues = self.registry.campaigns().iter().map(|(election, queue)| {
                    let mut waiting = Affected::default();
                    queue.iter().skip(1).for_each(|campaign| waiting.add(campaign.member.address));
                    (election.clone(), waiting)
                });
                self.sessions.send(
                    &mut self.cx,
                    id,
                    SessionMessage::Operator(OperatorMessage::Queues(queues.collect())),
                );
            }
            OperatorMessage::Permit(_) | OperatorMessage::Queues(_) | OperatorMessage::Drains(_) => {
                self.cx.count(Counter::FramesOutOfPlace);
            }
        }
    }

    /// Signs or refuses a permit, after the linearizable read.
    pub(super) fn send_permit(&mut self, id: SessionId, token: &Token, subject: &PermitSubject) {
        let permit = self.registry.check_permit(token, subject, self.cx.system_time()).and_then(|()| {
            let key = self.cx.config.keys.own.as_ref();
            let key = key.ok_or_else(|| Rejection::new(RejectReason::BadRequest, "this seed has no key"))?;
            Ok(Box::new(Permit::new(&key.secret, token, subject)))
        });
        self.sessions.send(&mut self.cx, id, SessionMessage::Operator(OperatorMessage::Permit(permit)));
    }
}
