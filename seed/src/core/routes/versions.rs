//! Routes for version negotiation on sessions, and for raising the cluster version.
//!
//! The receiving seed and the leader both check an upgrade. Members never block an upgrade, because each session negotiates its own version.

use coterie_common::wire::message::{Answer, CloseReason, ForwardedRequest, SessionMessage};
use coterie_common::{Build, EventLine, RejectReason, Rejection, Version};

use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::entry::Body;
use crate::core::forwarding::Caller;
use crate::core::request::RequestId;

impl Seed {
    /// Handles a client's statement of its versions.
    ///
    /// The JSON protocol has no versions. A JSON client that states some needs the extension (`old_package`).
    pub(super) fn handle_versions(&mut self, id: SessionId, build: Build) {
        if self.sessions.is_json(id) {
            self.sessions.record_extension(id);
        } else {
            self.sessions.set_build(&mut self.cx, id, build);
        }
    }

    /// Returns whether the client on a session may send `message`. Closes the session of a native client that shares no
    /// version with this seed, or that has stated none.
    ///
    /// A client that names a cluster may be a member, which the seeds keep because it answers probes. Its handshake is
    /// answered, so that its next message names it for the list of problems.
    pub(super) fn check_client_versions(&mut self, id: SessionId, message: &SessionMessage) -> bool {
        let Err(reason) = self.sessions.check_versions(&self.cx, id) else { return true };
        let sender = match message {
            SessionMessage::Cluster(Some(_)) => return true,
            SessionMessage::Open { member, .. } => Some(member.address),
            SessionMessage::Authorize(credentials) => credentials.member,
            SessionMessage::Register(joiner) => Some(joiner.address),
            _ => None,
        };
        if let Some(address) = sender {
            let rejection = Rejection::new(RejectReason::BadRequest, reason.clone());
            self.monitor.joins.record(self.cx.now, address, None, &rejection);
        }
        self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
        false
    }

    /// Handles an operator's request to raise the cluster version to `target`.
    pub(super) fn handle_upgrade(&mut self, id: SessionId, target: Version) {
        let answer = if self.registry.cluster().is_none() {
            Err(Rejection::new(RejectReason::NoQuorum, "the cluster has not bootstrapped yet"))
        } else if target <= self.registry.version() {
            Ok(self.registry.version())
        } else if let Err(rejection) = self.leadership.check_upgrade(&self.cx, &self.registry, target) {
            Err(rejection)
        } else {
            return self.forward(ForwardedRequest::Upgrade(target), Caller::Session(id));
        };
        self.sessions.send(&mut self.cx, id, SessionMessage::Upgraded(answer));
    }

    /// Proposes an upgrade as the leader, if every seed is connected and supports `target`, and every candidate has a lease.
    pub(super) fn open_upgrade(&mut self, target: Version, request: RequestId) {
        if target <= self.registry.version() {
            return self.reply(request, Answer::Recorded { index: self.registry.applied() });
        }
        match self
            .leadership
            .check_upgrade(&self.cx, &self.registry, target)
            .and_then(|()| self.check_candidates_have_leases())
        {
            Ok(()) => self.leader.seed_changes.propose(&mut self.cx, Body::Upgrade(target), request),
            Err(rejection) => self.reply(request, Answer::Rejected(rejection)),
        }
    }

    /// Logs and answers an applied upgrade. `before` is the cluster version before the entry.
    pub(super) fn handle_upgrade_applied(&mut self, index: u64, body: &Body, before: Version) {
        let version = self.registry.version();
        // An upgrade is permanent, so a seed logs it even while catching up.
        if version > before && index > self.cx.config.printed {
            self.cx.log(EventLine::new("UPGRADED").show("from", before).show("to", version));
        }
        if version > before {
            self.sessions.send_cluster_version_to_members(&mut self.cx, &self.registry);
            self.registry
                .holders()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|member| self.expect_holder(member));
        }
        let requests = self.leader.seed_changes.close(body);
        self.reply_to_all(requests, &Answer::Recorded { index });
    }
}
