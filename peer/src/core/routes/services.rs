//! Connects this peer's advertisement to the membership and the sessions.

use coterie_common::health::warnings::{SERVICE_REFUSED, SERVICES_NOT_ADVERTISED};
use coterie_common::wire::message::OwnAction;
use coterie_common::{Feature, Instant, MemberId, ServiceError};

use crate::core::Peer;
use crate::core::record_sender::Form;

impl Peer {
    /// Sends the advertisement if it is due, and warns while the seeds reject it or a part of it.
    pub(super) fn poll_services(&mut self) {
        let reason = self.services_outcome().and_then(Result::err).map(|error| error.to_string());
        self.cx.set_warning(&SERVICES_NOT_ADVERTISED, reason);
        let refusal =
            self.advertisement.refused().values().next().map(|it| ServiceError::from(it).to_string());
        self.cx.set_warning(&SERVICE_REFUSED, refusal);
        if self.advertisement.has_omitted_reasons() && self.seeds.have_all_reached(Feature::Reasons) {
            self.advertisement.send_omitted_reasons();
        }
        let Some(me) = self.member_with_pending_services() else { return };
        let Some(to) = self.recipients("services", Feature::Services, false) else { return };
        match to.form {
            Ok(form) => {
                if let Some((attempt, update)) =
                    self.advertisement.poll_update(self.cx.now, me, form == Form::Full)
                {
                    self.send_own_request(
                        &to.seeds,
                        attempt,
                        OwnAction::Services(update),
                        self.advertisement.claims(),
                    );
                }
            }
            Err(rejection) if self.advertisement.rejection().is_none() => {
                self.advertisement.reject(self.cx.now, rejection)
            }
            Err(_) => {}
        }
    }

    fn member_with_pending_services(&self) -> Option<MemberId> {
        self.membership
            .id()
            .filter(|me| self.membership.is_member() && self.advertisement.deadline(*me) < Instant::NEVER)
    }

    /// Returns when the advertisement must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn services_deadline(&self) -> Instant {
        let me = self.member_with_pending_services();
        me.map_or(Instant::NEVER, |me| {
            self.deadline_of_update(self.advertisement.deadline(me), Feature::Services)
        })
    }
}
