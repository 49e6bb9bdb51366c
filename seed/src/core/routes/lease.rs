//! Leases: a member knows from the seeds' grants for how long it remains a member.
//!
//! ```text
//! holder                      seed                                       leader
//!   | Ping -------------------> | VotePending: can my vote remove it? ---> | no ballot or entry that removes it
//!   | <-- Pong, Lease(none)     | <------------------------- NoVotePending |
//!   | <-- Lease(granted)        | supports no removal of the member until the grant ends
//!   | Ping -------------------> |
//!   | <-- Pong, Lease(granted)  |
//! ```
//!
//! Three things remove a member that did not ask to leave: its death, a join at its address, and a revocation. Each
//! needs a majority of the seeds, and so does a lease. A seed that wants to support a removal first stops renewing its
//! grant and then waits until the grant has ended. No probe result shortens the wait, because a firewall or a proxy can
//! forge a refused connection and a closed session. Only the member's own kernel can (`exits`). A vote to end a
//! member's campaigns (`lease_lapse`) follows the same rules. `withholding` applies them to the votes.

use std::time::Duration;

use coterie_common::wire::message::{Lease, MeshMessage, SeedId};
use coterie_common::{Address, Incarnation, Instant, MemberId, RejectReason, Rejection, Wire};

use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};
use crate::core::voter::Permission;

impl Seed {
    /// Returns the lease that this seed grants `member`, or `None` if it grants none. It never exceeds the lengths in the
    /// log, from which a restarted seed learns how long its forgotten grants may last.
    pub(super) fn lease_of(&self, member: MemberId) -> Option<Duration> {
        let offered = self.registry.offered_lease(self.cx.config.lease).min(self.registry.lease());
        Some(offered.min(self.registry.lease_limit(member)?)).filter(|time| !time.is_zero())
    }

    /// Sends a lease message in response to a ping, if the member holds or wants a lease. It contains a grant if this seed
    /// may give one.
    pub(super) fn send_lease(&mut self, to: SessionId, nonce: u64) {
        let recorded = self.sessions.member_on(to).and_then(|member| self.registry.lease_limit(member));
        let limit = recorded.or_else(|| self.wanted_lease(to)).filter(|_| !self.sessions.is_json(to));
        self.sessions.set_ungranted_ping(to, limit.and(Some(nonce)));
        let Some(limit) = limit else { return };
        let time = limit.min(self.registry.offered_lease(self.cx.config.lease));
        if !self.grant_for_last_ping(to) && !time.is_zero() {
            self.emit_lease(to, nonce, time, None);
        }
    }

    /// Grants a lease for the last ping on a session, if that ping has none yet and this seed may give one. Returns
    /// whether it did. A late grant is safe, because the seed counts from the grant and the member from the ping.
    pub(super) fn grant_for_last_ping(&mut self, to: SessionId) -> bool {
        let (Some(nonce), Some(member)) = (self.sessions.ungranted_ping(to), self.sessions.member_on(to))
        else {
            return false;
        };
        if self.registry.member(member).is_none_or(|member| member.wire != Wire::Native) {
            return false;
        }
        let Some(time) = self.lease_of(member) else {
            self.request_holder(to, member);
            return false;
        };
        let may_grant = !self.registry.is_outdated() && self.registry.is_voter(self.leadership.me());
        let is_granted = may_grant && self.try_grant(member, time);
        if is_granted {
            self.sessions.set_ungranted_ping(to, None);
            // A member of the previous release needs the cluster version first, and the ping may precede the bootstrap.
            self.sessions.send_cluster_version(&mut self.cx, &self.registry, to);
            self.emit_lease(to, nonce, time, Some(member.incarnation));
        }
        is_granted
    }

    /// Grants the leases that waited for the registry to advance. It repeats no query to the leader.
    ///
    /// Call it after the leaders are pushed. A member whose campaigns have ended must learn that before it is active.
    pub(super) fn grant_after_apply(&mut self) {
        // This only saves a scan of all sessions after each commit.
        if self.registry.offered_lease(self.cx.config.lease).is_zero() {
            return;
        }
        self.voter.leases.allow_deferred(self.cx.now, self.registry.applied());
        for (session, member) in self.sessions.with_ungranted_ping().collect::<Vec<_>>() {
            let leases = &self.voter.leases;
            let is_unrecorded = leases.has_requested(member) && self.lease_of(member).is_none();
            if !leases.has_query(member) && !is_unrecorded {
                self.grant_for_last_ping(session);
            }
        }
    }

    /// Repeats the queries for all waiting grants, once a leader is reachable.
    pub(super) fn resend_lease_queries(&mut self) {
        for (session, _) in self.sessions.with_ungranted_ping().collect::<Vec<_>>() {
            self.grant_for_last_ping(session);
        }
    }

    fn emit_lease(&mut self, to: SessionId, nonce: u64, time: Duration, granted: Option<Incarnation>) {
        let voters = self.registry.voter_sets().to_vec();
        let lease = Lease { nonce, time, granted, by: self.leadership.me(), voters };
        self.cx.emit(Effect::Grant { to, lease });
    }

    /// Returns whether this process has granted a lease to every native holder.
    pub(super) fn has_granted_to_all(&self) -> bool {
        let native = self.registry.members().filter(|member| member.wire == Wire::Native);
        native
            .map(|member| member.id)
            .all(|id| self.lease_of(id).is_none() || self.voter.leases.has_ever_granted(id))
    }

    /// Returns the longest lease that this seed may have granted, also in an earlier run with other options.
    pub(super) fn longest_lease(&self) -> Duration {
        self.registry.longest_lease(self.cx.config.lease)
    }

    /// Returns the longest lease that any seed may have granted `member` or its predecessors, or `None` if it can have none.
    pub(super) fn longest_lease_of(&self, member: MemberId) -> Option<Duration> {
        let has_grants =
            self.registry.names_holders() || !self.registry.lease().max(self.cx.config.lease).is_zero();
        let own = self.registry.lease_limit(member).filter(|_| has_grants)?.min(self.longest_lease());
        Some(own.max(self.registry.inherited_lease(member).unwrap_or_default()))
    }

    /// Returns whether `member` may have got a lease from any seed.
    pub(super) fn can_hold_lease(&self, member: MemberId) -> bool {
        self.longest_lease_of(member).is_some()
    }

    /// Returns when the last grant ends that `member` may hold from this seed.
    pub(super) fn grant_end(&self, member: MemberId) -> Instant {
        self.longest_lease_of(member)
            .map_or(Instant::START, |longest| self.voter.leases.grant_end(member, longest))
    }

    /// Returns whether `member` may still hold a grant from this seed.
    pub(super) fn has_granted(&self, member: MemberId) -> bool {
        self.cx.now < self.grant_end(member)
    }

    /// Grants `member` a lease if possible, and returns whether it did. Queries the leader first if necessary.
    fn try_grant(&mut self, member: MemberId, time: Duration) -> bool {
        if self.voter.revocations.contains(member) {
            return false;
        }
        let (now, first) = (self.cx.now, self.cx.config.requests_from);
        let Err(number) = self.voter.leases.grant(now, time, member, first) else { return true };
        match self.leadership.leader() {
            Some(leader) if leader == self.leadership.me() => {
                self.handle_vote_pending(leader, member, number);
                self.voter.leases.grant(now, time, member, first).is_ok()
            }
            Some(leader) => {
                self.cx.send_to_seed(leader, MeshMessage::VotePending { member, number });
                false
            }
            None => false,
        }
    }

    /// Handles a seed's query whether its vote can still remove `member`, and answers only if it cannot. The leader
    /// knows, because it has applied an entry of its own term and therefore all entries of earlier leaders.
    pub(super) fn handle_vote_pending(&mut self, from: SeedId, member: MemberId, number: u64) {
        // Each later proposal then names an index from which a restarted seed knows that the member is a holder.
        let is_holder = self.leadership.leads() && self.registry.lease_limit(member).is_some();
        // A seed that restarts forgets that it supports a revocation. The log and the leader remember.
        let has_revoked = self.registry.supports_removal(from, member)
            || self.leader.pending_removals.has_revocation(from, member);
        if !is_holder || has_revoked || self.leader.is_removal_pending(member) {
            return;
        }
        self.leader.lapses.cancel(member);
        let term = self.leadership.term();
        if from == self.leadership.me() {
            return self.voter.leases.allow_grant(self.cx.now, member, number, term);
        }
        let may_have_lapsed = self.registry.campaign_sequence(member).is_some();
        let answer = if may_have_lapsed {
            MeshMessage::NoVotePendingAfter { member, number, term, index: self.registry.leaders_epoch().0 }
        } else {
            MeshMessage::NoVotePending { member, number, term }
        };
        self.cx.send_to_seed(from, answer);
    }

    /// Handles the leader's answer, which applies once the entry at `index` is applied here. Ignores a former leader,
    /// which may not know of this seed's last vote.
    pub(super) fn handle_no_vote_pending(
        &mut self,
        from: SeedId,
        member: MemberId,
        index: u64,
        permission: Permission,
    ) {
        let Permission { number, term } = permission;
        let is_latest = self.leadership.leader() == Some(from) && self.leadership.term() == term;
        if !is_latest || self.registry.member(member).is_none() {
            return;
        }
        if index > self.registry.applied() {
            return self.voter.leases.defer(member, index, permission);
        }
        self.voter.leases.allow_grant(self.cx.now, member, number, term);
        self.grant_after_answer(member);
    }

    /// Grants the lease that the leader has just allowed. Does nothing if the answer was out of date, because the
    /// member's next ping repeats the query.
    fn grant_after_answer(&mut self, member: MemberId) {
        if self.voter.leases.may_renew(member) {
            for session in self.sessions.of(member) {
                self.grant_for_last_ping(session);
            }
        }
    }

    /// Returns the rejection for an undecided join at `address`, if the likely cause is the previous member's lease.
    pub(super) fn lease_delays_join(&self, address: Address) -> Option<Rejection> {
        let previous = self.registry.at(address)?.id;
        (self.is_ready() && self.has_granted(previous)).then(|| {
            let lease = self.longest_lease_of(previous).unwrap_or_default();
            Rejection::new(
                RejectReason::LeaseGranted,
                format!("the previous member at {address} may hold a lease of {lease:?}"),
            )
        })
    }
}
