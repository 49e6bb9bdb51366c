//! Connects this peer's record of instances to the membership and the sessions.

use coterie_common::health::warnings::INSTANCE_REFUSED;
use coterie_common::{Instant, MemberId, ServiceError};

use crate::core::Peer;
use crate::core::record_sender::{ItemErrors, Outcomes};

impl Peer {
    /// Sends the record if it is due, and warns while the seeds refuse a part of it.
    pub(super) fn poll_instances(&mut self) {
        if self.cx.now >= self.instances.sender.deadline()
            && let Some(me) = self.member_for_instances()
            && let Some(seeds) = self.recipients()
            && let Some((attempt, update)) = self.instances.poll_update(self.cx.now, me)
        {
            self.send_own_request(&seeds, attempt, update, self.instances.claims());
        }
        self.instances.poll_claims();
        let reason = self.instances.first_error();
        self.cx.set_warning(&INSTANCE_REFUSED, reason);
    }

    /// Returns this peer's ID, if it may send its instances.
    ///
    /// A draining peer first commits its drain, unless the catalog already has its instances. They would otherwise get requests.
    fn member_for_instances(&self) -> Option<MemberId> {
        let needs_drain = self.advertisement.is_draining() && !self.advertisement.is_mode_committed();
        self.sending_member().filter(|_| !needs_drain || self.instances.sender.shown() > 0)
    }

    /// Returns the results of the calls that have sent [`Input::SetInstances`](crate::core::Input::SetInstances).
    pub fn instance_outcomes(&self) -> Outcomes {
        match self.blocking_rejection() {
            Some(error) => self.instances.outcomes_with(error),
            None => self.instances.sender.outcomes().clone(),
        }
    }

    /// Returns the errors of the registered instances that the seeds have not accepted, or `None` while that is open.
    pub fn instances_outcome(&self) -> Option<ItemErrors> {
        let is_decided = self.instances.sender.decision().is_some() || self.blocking_rejection().is_some();
        is_decided.then(|| self.instance_outcomes().last().errors.clone())
    }

    /// Returns the rejection of the drain for which the instances wait. They share it.
    fn blocking_rejection(&self) -> Option<&ServiceError> {
        let is_blocked = || {
            self.advertisement.is_draining()
                && self.instances.sender.decision().is_none()
                && self.member_for_instances().is_none()
        };
        self.advertisement.mode_rejection().filter(|_| is_blocked())
    }

    /// Returns when the record must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn instances_deadline(&self) -> Instant {
        let deadline =
            self.member_for_instances().map_or(Instant::NEVER, |_| self.instances.sender.deadline());
        self.deadline_of_update(deadline)
    }
}
