//! Connects this peer's advertisement to the membership and the sessions.

use coterie_common::message::{OwnAction, OwnRequest, SessionMessage};
use coterie_common::{Instant, MemberId, Message, RejectReason, Rejection, Version};

use crate::core::Peer;

impl Peer {
    /// Sends the advertisement if it is due, and warns while the seeds reject it.
    pub(super) fn poll_services(&mut self) {
        let reason = self.services_outcome().and_then(Result::err).map(|error| error.to_string());
        self.cx.set_warning("this peer's services are not advertised", reason);
        let Some(me) = self.member_with_uncommitted_services() else { return };
        if self.seeds.are_all_older_than(Version::FOURTH) && self.services.rejection().is_none() {
            let detail = format!(
                "services need cluster version {}, which the seeds do not support; install a newer release on them \
                 and run `coterie upgrade`",
                Version::FOURTH
            );
            self.services.reject(self.cx.now, Rejection::new(RejectReason::BadRequest, detail));
        }
        let seeds = self.seeds.supporting(Version::FOURTH);
        if !seeds.is_empty()
            && let Some((attempt, update)) = self.services.poll_update(self.cx.now, me)
        {
            // Two seeds get the update, because one may have just failed or hung.
            let request =
                SessionMessage::Own(OwnRequest::new(self.membership.key(), OwnAction::Services(update)));
            for seed in seeds.iter().cycle().skip(attempt).take(seeds.len().min(2)) {
                self.seeds.send(&mut self.cx, *seed, Message::Session(request.clone()));
            }
        }
    }

    fn member_with_uncommitted_services(&self) -> Option<MemberId> {
        self.membership
            .id()
            .filter(|me| self.membership.is_member() && !self.services.is_committed(Some(*me)))
    }

    /// Returns when the advertisement must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn services_deadline(&self) -> Instant {
        let me = self.member_with_uncommitted_services();
        let me = me.filter(|_| !self.seeds.supporting(Version::FOURTH).is_empty());
        me.map_or(Instant::NEVER, |me| self.services.deadline(me))
    }
}
