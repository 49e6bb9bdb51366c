//! Routes for enabling large views, and the warning about a cluster that is nearly full.
//!
//! A native client below version 5 cannot receive a large view. The seeds reject it from the decision on, even while the
//! view is small, so that it fails when it is deployed and not when the cluster grows. JSON clients get a sample.

use coterie_common::base::limits::CAPACITY_WARNING_PERCENT;
use coterie_common::health::warnings::NEARLY_FULL;
use coterie_common::state::record::cluster_too_old;
use coterie_common::wire::message::{Answer, Capacity, CloseReason, ForwardedRequest, SessionMessage};
use coterie_common::{EventLine, Feature, RejectReason, Rejection};

use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::entry::Body;
use crate::core::forwarding::Caller;
use crate::core::request::RequestId;

const CLIENT_TOO_OLD: &str =
    "this cluster has large views, which need a client that supports version 5; run release 0.2.0 or later";

impl Seed {
    /// Returns how full the view and the catalog are, and how many members read the catalog from this seed.
    pub fn capacity(&self) -> Capacity {
        Capacity { service_readers: self.sessions.service_readers() as u64, ..self.registry.capacity() }
    }

    /// Handles an operator's request to enable large views.
    pub(super) fn handle_enable_large_views(&mut self, id: SessionId) {
        match self.check_large_views() {
            Ok(()) => self.forward(ForwardedRequest::LargeViews, Caller::Session(id)),
            Err(rejection) => self.sessions.send(&mut self.cx, id, SessionMessage::Upgraded(Err(rejection))),
        }
    }

    /// Proposes large views as the leader.
    pub(super) fn open_large_views(&mut self, request: RequestId) {
        if self.registry.has_large_views() {
            return self.reply(request, Answer::Recorded { index: self.registry.applied() });
        }
        match self.check_large_views() {
            Ok(()) => self.leader.seed_changes.propose(&mut self.cx, Body::LargeViews, request),
            Err(rejection) => self.reply(request, Answer::Rejected(rejection)),
        }
    }

    /// Checks the cluster version, and the members that have a session here. The operator's command checks all members.
    fn check_large_views(&self) -> Result<(), Rejection> {
        if !self.registry.version().supports(Feature::LargeViews) {
            return Err(cluster_too_old(
                "large views",
                Feature::LargeViews.version(),
                self.registry.version(),
            ));
        }
        let member_on = |id| self.registry.member(self.sessions.member_on(id)?);
        self.sessions.without_large_views().find_map(member_on).map_or(Ok(()), |member| {
            let detail =
                format!("member {} does not support version 5; upgrade or stop it", member.id.address);
            Err(Rejection::new(RejectReason::BadRequest, detail))
        })
    }

    /// Answers the applied entry. `were_enabled` is the state before it.
    pub(super) fn handle_large_views_applied(&mut self, index: u64, were_enabled: bool) {
        self.announce_large_views(were_enabled);
        let requests = self.leader.seed_changes.close(&Body::LargeViews);
        self.reply_to_all(requests, &Answer::Recorded { index });
    }

    /// If an entry or a snapshot has just enabled large views, logs that and closes the sessions of older clients.
    pub(super) fn announce_large_views(&mut self, were_enabled: bool) {
        if were_enabled || !self.registry.has_large_views() {
            return;
        }
        // The decision is permanent, so a seed logs it even while catching up.
        if self.registry.applied() > self.cx.config.printed {
            self.cx.log(EventLine::new("LARGE_VIEWS").with("members", self.registry.members().len()));
        }
        let older = self.sessions.without_large_views().collect();
        self.forwarding.drop_requests_of(&older);
        for id in older {
            self.sessions.close(&mut self.cx, id, CloseReason::Rejected(CLIENT_TOO_OLD.to_owned()));
        }
    }

    /// Checks that the client on a session can receive every view that this cluster allows.
    pub(super) fn check_receives_views(&self, id: SessionId) -> Result<(), Rejection> {
        if self.registry.has_large_views() && !self.sessions.supports_large_views(id) {
            return Err(Rejection::new(RejectReason::Limit, CLIENT_TOO_OLD));
        }
        Ok(())
    }

    /// Raises or clears the warning about nearly exhausted limits. It omits the amounts, because each new text is logged.
    pub(super) fn poll_capacity(&mut self) {
        let resources = self.registry.resources().into_iter();
        let full = resources.filter(|(_, used, limit)| used * 100 >= limit * CAPACITY_WARNING_PERCENT);
        let names: Vec<&str> = full.map(|(name, ..)| name).collect();
        let reason = (!names.is_empty()).then(|| {
            format!(
                "it uses at least {CAPACITY_WARNING_PERCENT}% of its limit of {}; `coterie status` shows the amounts",
                names.join(" and ")
            )
        });
        self.cx.set_warning(&NEARLY_FULL, reason);
    }
}
