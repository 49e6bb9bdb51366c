//! Routes for an operator's request to revoke a member or a token.
//!
//! A revocation counts as this seed's vote for a removal, so it must honour this seed's grants. A seed that has
//! restarted learns from the log how long they last, and it may not have applied that entry again yet. The request
//! therefore waits for a linearizable read, as a vote waits for the leader's commit index.

use coterie_common::wire::message::{ForwardedRequest, Revocation, Revoked, SessionMessage};
use coterie_common::{RejectReason, Rejection};

use crate::core::effect::SessionId;
use crate::core::forwarding::Caller;
use crate::core::sessions::Query;
use crate::core::{Counter, Seed};

impl Seed {
    /// Handles an operator's revocation. It continues in `submit_revocation` once this seed has caught up.
    pub(super) fn handle_revoke(&mut self, id: SessionId, revoked: Revoked) {
        if self.cx.config.keys.own.is_none() {
            return self.reject_revocation(id, needs_secure_cluster());
        }
        self.sessions.begin_read(&mut self.cx, id, Query::Revocation(revoked));
    }

    /// Signs a revocation in this seed's name and forwards it to the leader, unless the member may hold a grant.
    pub(super) fn submit_revocation(&mut self, id: SessionId, revoked: Revoked) {
        let exists = revoked.member().is_none_or(|member| self.registry.member(member).is_some());
        let rejection = match (self.registry.cluster(), &self.cx.config.keys.own) {
            _ if !exists => RejectReason::NotMember.into(),
            (Some(cluster), Some(key)) if self.registry.is_secure() => {
                let revocation = Revocation::new(cluster, &key.secret, self.leadership.me(), revoked);
                if self.withhold_revocation(id, revoked) {
                    return;
                }
                return self.forward(ForwardedRequest::Revoke(revocation), Caller::Session(id));
            }
            (Some(_) | None, _) => needs_secure_cluster(),
        };
        self.reject_revocation(id, rejection);
    }

    /// Stops renewing the lease of a member that an operator revokes. Returns whether the revocation has to wait for
    /// the grant to end. In that case the operator gets `LeaseGranted` now and the result later, on the same session.
    fn withhold_revocation(&mut self, session: SessionId, revoked: Revoked) -> bool {
        let Some(member) = revoked.member() else { return false };
        self.voter.revocations.insert(member);
        if !self.has_granted(member) {
            return false;
        }
        self.cx.count(Counter::VotesWithheld);
        self.voter
            .revocations
            .withhold(member, (session, revoked), |session| self.sessions.contains(session));
        let lease = self.longest_lease_of(member).unwrap_or_default();
        let detail = format!(
            "{} may hold a lease; this seed records the revocation when the lease ends, within {lease:?}",
            member.address
        );
        self.reject_revocation(session, Rejection::new(RejectReason::LeaseGranted, detail));
        true
    }

    /// Sends the withheld revocations whose grants have ended to the leader.
    pub(super) fn release_revocations(&mut self) {
        for member in self.voter.revocations.withheld() {
            if !self.has_granted(member) {
                for (session, revoked) in self.voter.revocations.release(member) {
                    self.submit_revocation(session, revoked);
                }
            }
        }
    }

    fn reject_revocation(&mut self, id: SessionId, rejection: Rejection) {
        self.sessions.send(&mut self.cx, id, SessionMessage::Revocation(Err(rejection)));
    }
}

fn needs_secure_cluster() -> Rejection {
    Rejection::new(
        RejectReason::BadRequest,
        "revocation requires a secure cluster, because a removed member can rejoin an insecure one immediately",
    )
}
