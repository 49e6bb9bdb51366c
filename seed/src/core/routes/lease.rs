//! Leases: a member knows from the seeds' grants for how long it remains a member.
//!
//! ```text
//! member                      seed                                       leader
//!   | Ping -------------------> | VotePending: can my vote remove it? ---> | no ballot or entry that removes it
//!   | <-- Pong, Lease(none)     | <------------------------- NoVotePending |
//!   | Ping -------------------> |
//!   | <-- Pong, Lease(granted)  | supports no removal of the member until the grant ends
//! ```
//!
//! Three things remove a member that did not ask to leave: its death, a join at its address, and a revocation. Each
//! needs a majority of the seeds, and so does a lease. A seed that wants to support a removal first stops renewing its
//! grant and then waits until the grant has ended. No probe result shortens the wait, because a firewall or a proxy can
//! forge a refused connection and a closed session.

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOTS_MAX, PINGS_PER_LEASE};
use coterie_common::message::{
    Cause, Lease, MeshMessage, Revoked, SeedId, SessionMessage, Subject, VoteReply,
};
use coterie_common::{Address, MemberId, Refusal, Why, Wire};

use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};

/// When so many pings of a member with a lease are due, the leader has the seeds look: their probes take longer than
/// what is left of the lease. The last of them may be on its way, so with one everybody would be doubted all the time.
const DOUBTED_AFTER: Knob<u32> = Knob::new("DOUBTED_AFTER", 3).at_least(2);

impl Seed {
    /// How long a lease this seed promises. No longer than the log says: by that, one that starts knows what it may
    /// have forgotten.
    fn lease(&self) -> Duration {
        self.cx.config.lease.min(self.registry.lease())
    }

    /// A PING came on a session: with the answer goes a promise, where members have leases.
    pub(super) fn promise(&mut self, to: SessionId, wire: Wire, nonce: u64) {
        let time = self.lease();
        let me = self.leadership.me();
        if time.is_zero() || wire != Wire::Native {
            return;
        }
        let member = self.sessions.member_on(to).filter(|member| self.can_hold_lease(*member));
        let promised = member.filter(|member| self.registry.votes(me) && self.may_promise(*member, time));
        let voters = self.registry.seed_sets().to_vec();
        let lease =
            Lease { nonce, time, promised: promised.map(|member| member.incarnation), by: me, voters };
        self.cx.want(Effect::Promise { to, lease });
    }

    /// The longest lease that this seed may have granted, also in an earlier run with other options.
    fn longest_lease(&self) -> Duration {
        self.registry.lease().max(self.cx.config.lease)
    }

    /// Whether seeds can grant leases to `member`. The JSON protocol has no leases.
    fn can_hold_lease(&self, member: MemberId) -> bool {
        let is_native = self.registry.member(member).is_some_and(|member| member.wire == Wire::Native);
        is_native && !self.longest_lease().is_zero()
    }

    /// Whether `member` may still hold a grant from this seed.
    fn has_granted(&self, member: MemberId) -> bool {
        self.can_hold_lease(member) && self.voter.is_bound(self.cx.now, member, self.longest_lease())
    }

    /// Promises it, if this seed may.
    fn may_promise(&mut self, member: MemberId, time: Duration) -> bool {
        if self.voter.is_revoking(member) {
            return false;
        }
        let Err(number) = self.voter.promise(&self.cx, time, member) else { return true };
        match self.leadership.leader() {
            Some(leader) if leader == self.leadership.me() => {
                self.on_vote_pending(leader, member, number);
                self.voter.promise(&self.cx, time, member).is_ok()
            }
            Some(leader) => {
                self.cx.tell_seed(leader, MeshMessage::VotePending { member, number });
                false
            }
            None => false,
        }
    }

    /// A seed asks whether its vote may still end that life. This one knows if it leads, for then it has applied an
    /// entry of its own term: whatever former leaders have in the log is applied as well.
    pub(super) fn on_vote_pending(&mut self, from: SeedId, member: MemberId, number: u64) {
        let is_member = self.leadership.leads() && self.registry.member(member).is_some();
        // A seed that restarts forgets that it supports a revocation. The log and the leader remember.
        let has_revoked = self.registry.was_told_to_revoke(from, Revoked::Member(member))
            || self.leader.is_revocation_pending(from, member);
        if !is_member || has_revoked || self.leader.is_removal_pending(member) {
            return;
        }
        let term = self.leadership.term();
        if from == self.leadership.me() {
            self.voter.may_promise(self.cx.now, (member, number), term);
        } else {
            self.cx.tell_seed(from, MeshMessage::NoVotePending { member, number, term });
        }
    }

    /// The leader has answered. One of a former term may not know of this seed's last vote.
    pub(super) fn on_no_vote_pending(&mut self, from: SeedId, (member, number, term): (MemberId, u64, u64)) {
        let is_latest = self.leadership.leader() == Some(from) && self.leadership.term() == term;
        if is_latest && self.registry.member(member).is_some() {
            self.voter.may_promise(self.cx.now, (member, number), term);
        }
    }

    /// Turns a yes vote that would remove a member into [`Why::Promised`] while this seed's grant to it lasts. Stops
    /// renewing the grant in either case.
    pub(super) fn as_promised(&mut self, mut reply: VoteReply) -> VoteReply {
        let removed = match reply.vote.subject {
            Subject::Death(dead) => dead,
            Subject::Admission { address, replaces, .. } => MemberId { address, incarnation: replaces },
        };
        // A vote counts even if this seed runs without leases: it may grant them once the log records one.
        if reply.refusal.is_some() || self.registry.member(removed).is_none() {
            return reply;
        }
        if self.has_granted(removed) {
            self.cx.count("votes_withheld");
            reply.refusal = Some(Why::Promised.into());
        }
        self.voter.spoke_against(removed, reply.vote.ballot);
        reply
    }

    /// Stops renewing the lease of a member that an operator revokes. Returns whether the revocation has to wait for
    /// the grant to end. In that case the operator gets [`Why::Promised`] now and the result later, on the same session.
    pub(super) fn withhold_revocation(&mut self, session: SessionId, member: MemberId) -> bool {
        self.voter.stop_granting(member);
        if !self.has_granted(member) {
            return false;
        }
        self.cx.count("votes_withheld");
        self.voter.withhold_revocation(member, session, |session| self.sessions.is_there(session));
        let lease = self.longest_lease();
        let detail = format!(
            "{} may hold a lease; this seed records the revocation when the lease ends, within {lease:?}",
            member.address
        );
        let refusal = SessionMessage::Revocation(Err(Refusal::new(Why::Promised, detail)));
        self.sessions.send(&mut self.cx, session, refusal);
        true
    }

    /// Sends the withheld revocations whose grants have ended to the leader.
    pub(super) fn release_revocations(&mut self) {
        for member in self.voter.withheld_revocations() {
            if !self.has_granted(member) {
                for session in self.voter.release_revocation(member) {
                    self.on_revoke(session, Revoked::Member(member));
                }
            }
        }
    }

    /// The reason why a join at `address` is still undecided, if the likely reason is the previous member's lease.
    pub(super) fn lease_delays_join(&self, address: Address) -> Option<Refusal> {
        let previous = self.registry.at(address)?.id;
        (self.takes_part() && self.has_granted(previous)).then(|| {
            let lease = self.longest_lease();
            Refusal::new(
                Why::Promised,
                format!("the previous member at {address} may hold a lease of {lease:?}"),
            )
        })
    }

    /// Has the seeds look at each member whose pings stay away from the leader: whoever acts in its place waits until
    /// its lease is over and it is removed.
    pub(super) fn doubt_the_lapsing(&mut self) {
        let lease = self.lease();
        if lease.is_zero() {
            return;
        }
        for member in self.voter.lapsing(self.cx.now, lease * DOUBTED_AFTER.get() / PINGS_PER_LEASE) {
            if !self.leader.has_death_open(member) && self.leader.open_deaths() < BALLOTS_MAX.get() {
                self.cx.count("doubts_by_lease");
                self.open_death((member, Cause::Lapsing), None);
            }
        }
    }
}
