//! Routes for the services of members. Updates travel as a member's own requests, like tag updates.

use coterie_common::message::{Answer, SessionMessage};
use coterie_common::{RejectReason, Rejection, ServiceUpdate, Version};

use crate::core::effect::SessionId;
use crate::core::{Counter, Seed};

impl Seed {
    /// Returns whether an update of services may go to the leader. If the cluster version is too low, rejects it.
    pub(super) fn accept_services(&mut self, id: SessionId, update: &ServiceUpdate) -> bool {
        let version = self.registry.version();
        if update.advertisement.check().is_err() {
            // A correct peer checks the update before it sends.
            self.cx.count(Counter::FramesOutOfPlace);
            return false;
        }
        // A seed that is not ready may not have applied the upgrade yet. The peer retries.
        if version < Version::FOURTH && self.leadership.is_ready(self.cx.now, &self.registry) {
            let detail = format!(
                "services need cluster version {}, but the cluster is at version {version}; run `coterie upgrade`",
                Version::FOURTH
            );
            let rejection = Rejection::new(RejectReason::BadRequest, detail);
            self.answer_services(id, update, Answer::Rejected(rejection));
        }
        version >= Version::FOURTH
    }

    /// Answers an update of services. The member learns of a commit from its view, so that push must not wait.
    pub(super) fn answer_services(&mut self, id: SessionId, update: &ServiceUpdate, answer: Answer) {
        match answer {
            Answer::Rejected(rejection) => {
                let rejected = SessionMessage::ServicesRejected { sequence: update.sequence, rejection };
                self.sessions.send(&mut self.cx, id, rejected);
            }
            Answer::Recorded { .. } | Answer::Admitted { .. } => {
                self.sessions.push_now(&mut self.cx, &self.registry, &self.presence, id);
            }
        }
    }
}
