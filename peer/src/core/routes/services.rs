//! Connects this peer's advertisement to the membership and the sessions.

use coterie_common::health::warnings::{SERVICE_REFUSED, SERVICES_NOT_ADVERTISED};
use coterie_common::{Instant, ServiceError};

use crate::core::Peer;
use crate::core::record_sender::{ItemErrors, Outcomes};

impl Peer {
    /// Sends the advertisement if it is due, and warns while the seeds reject it or a part of it.
    pub(super) fn poll_services(&mut self) {
        if self.cx.now >= self.advertisement.sender.deadline()
            && let Some(me) = self.sending_member()
            && let Some(seeds) = self.recipients()
            && let Some((attempt, update)) = self.advertisement.poll_update(self.cx.now, me)
        {
            self.send_own_request(&seeds, attempt, update, self.advertisement.claims());
        }
        let reason = self.advertisement.rejection().map(ToString::to_string);
        self.cx.set_warning(&SERVICES_NOT_ADVERTISED, reason);
        let refusal = self.advertisement.refused().next().map(|(_, error)| error.to_string());
        self.cx.set_warning(&SERVICE_REFUSED, refusal);
    }

    /// Returns the results of the calls that have sent [`Input::SetServices`](crate::core::Input::SetServices).
    pub fn service_outcomes(&self) -> &Outcomes {
        self.advertisement.sender.outcomes()
    }

    /// Returns whether the seeds have committed or rejected the desired advertisement, or `None` while that is open.
    pub fn services_outcome(&self) -> Option<Result<(), ServiceError>> {
        Some(self.advertisement.sender.decision()?.rejection.clone().map_or(Ok(()), Err))
    }

    /// Returns the error of each service that the last committed advertisement lacks because of the token's scope or
    /// quota, by name. The [outcome](Self::services_outcome) of such an advertisement is `Ok`.
    pub fn refused_services(&self) -> ItemErrors {
        self.advertisement.refused().map(|(name, error)| (name.clone(), error.clone())).collect()
    }

    /// Returns when the advertisement must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn services_deadline(&self) -> Instant {
        self.deadline_of_update(self.advertisement.sender.deadline())
    }
}
