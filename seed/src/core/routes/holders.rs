//! Routes that make a member a holder of leases.
//!
//! ```text
//! member                  seed                            leader
//!   | Request(length) ----> |                               |
//!   | Ping ---------------> | HolderRequest --------------> |  proposes one entry when a majority has asked
//!   |                       | <--------------- Holder entry |
//!   |                       | grants for that ping, by the rules of `lease`
//! ```
//!
//! A member of 0.5.0 cannot ask and expects a lease, so its session counts as a request.

use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::wire::message::{HolderMessage, MeshMessage, SeedId, SessionMessage};
use coterie_common::{MemberId, RejectReason, Rejection};

use crate::core::effect::SessionId;
use crate::core::entry::Body;
use crate::core::{Counter, Seed};

impl Seed {
    pub(super) fn handle_holder_message(&mut self, id: SessionId, message: &HolderMessage) {
        match message {
            HolderMessage::Request { time, .. } if LEASE_RANGE.contains(time) => {
                self.sessions.set_wanted_lease(id, *time);
            }
            HolderMessage::ListRequest => {
                let all = self.registry.holders().filter_map(|member| Some((member, self.lease_of(member)?)));
                let list = HolderMessage::List(all.collect());
                self.sessions.send(&mut self.cx, id, SessionMessage::Holder(list));
            }
            HolderMessage::Request { .. } | HolderMessage::List(_) => {
                self.cx.count(Counter::FramesOutOfPlace);
            }
        }
    }

    /// Returns the longest lease that the client on a session wants. Below cluster version 9, every client gets the lease that
    /// the log records.
    pub(super) fn wanted_lease(&self, id: SessionId) -> Option<Duration> {
        if self.registry.names_holders() {
            self.sessions.wanted_lease(id)
        } else {
            Some(self.registry.lease())
        }
    }

    /// Asks the leader to record `member` as a holder, if it wants a lease on the session `id`.
    pub(super) fn request_holder(&mut self, id: SessionId, member: MemberId) {
        let Some(time) = self.wanted_lease(id).filter(|_| self.registry.names_holders()) else { return };
        self.voter.leases.record_request(member);
        match self.leadership.leader() {
            Some(leader) if leader == self.leadership.me() => {
                self.handle_holder_request(leader, member, time);
            }
            Some(leader) => self.cx.send_to_seed(leader, MeshMessage::HolderRequest { member, time }),
            None => {}
        }
    }

    /// Proposes the entry that makes `member` a holder, if this request completes a majority.
    pub(super) fn handle_holder_request(&mut self, from: SeedId, member: MemberId, time: Duration) {
        let is_needed = self.registry.member(member).is_some() && self.registry.lease_limit(member).is_none();
        if self.leadership.leads()
            && self.registry.names_holders()
            && is_needed
            && self.leader.holder_requests.record(&self.registry, from, member, time)
        {
            self.leadership.propose_lease(&mut self.cx, &self.registry, true);
            self.cx.propose(Body::Holder { member, time });
        }
    }

    /// Starts the time in which `member` must get its first grant, if it has become a holder.
    pub(super) fn expect_holder(&mut self, member: MemberId) {
        self.leader.holder_requests.forget(member);
        if self.can_hold_lease(member) {
            self.voter.leases.record_holder(self.cx.now, member);
            // The predecessor has ended before this seed learned of the heir, so its renewals end within that lease.
            if let Some(lease) = self.registry.inherited_lease(member) {
                self.voter.leases.record_inherited(self.cx.now, member, lease);
            }
        }
    }

    /// Checks that no member of 0.5.0 can work without a lease. From version 9, the seeds move work when a lease ends, and
    /// no wait can stop a cut-off leader that has never had one.
    pub(super) fn check_candidates_have_leases(&self) -> Result<(), Rejection> {
        let grants_leases = !self.cx.config.lease.is_zero() && self.do_other_seeds_grant_leases();
        let queued = self.registry.campaigns().values().flatten().map(|campaign| campaign.member);
        // A proposed campaign would precede the upgrade in the log.
        let mut candidates =
            queued.chain(self.registry.workers()).chain(self.leader.own_requests.candidates());
        match candidates.find(|it| !grants_leases || !self.voter.leases.has_ever_granted(*it)) {
            Some(MemberId { address, .. }) if !self.registry.names_holders() => {
                let remedy = if grants_leases {
                    "check that it reaches all seeds, and try again"
                } else {
                    "first restart each seed with --lease 10s, or stop the candidates"
                };
                let detail = format!(
                    "{address} is a candidate in an election or a shard group, and has no lease; {remedy}"
                );
                Err(Rejection::new(RejectReason::BadRequest, detail))
            }
            Some(_) | None => Ok(()),
        }
    }
}
