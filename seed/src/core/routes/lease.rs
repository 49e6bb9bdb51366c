//! Leases: by what the seeds promise, a member knows by itself for how long it is one.
//!
//! ```text
//! member                      seed                                      leader
//!   | Ping -------------------> | VotePending: may my vote end it? -----> | no ballot about it, no entry on its way
//!   | <-- Pong, Lease(none)     | <------------------------ NoVotePending |
//!   | Ping -------------------> |
//!   | <-- Pong, Lease(promised) | says "dead" of it for no silence, until that is over
//! ```

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{BALLOTS_MAX, PINGS_PER_LEASE};
use coterie_common::message::{Cause, Lease, MeshMessage, SeedId, Subject, VoteReply};
use coterie_common::{Finding, MemberId, Why, Wire};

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
        let (time, me) = (self.lease(), self.leadership.me());
        if time.is_zero() || wire != Wire::Native {
            return;
        }
        let member = self.sessions.member_on(to).filter(|member| self.registry.member(*member).is_some());
        let promised = member.filter(|member| self.registry.votes(me) && self.may_promise(*member, time));
        let voters = self.registry.seed_sets().to_vec();
        let lease =
            Lease { nonce, time, promised: promised.map(|member| member.incarnation), by: me, voters };
        self.cx.want(Effect::Promise { to, lease });
    }

    /// Promises it, if this seed may.
    fn may_promise(&mut self, member: MemberId, time: Duration) -> bool {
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
        if !is_member || self.leader.is_death_pending(member) {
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

    /// What this seed says, given what it has promised.
    pub(super) fn as_promised(&mut self, mut reply: VoteReply) -> VoteReply {
        // What was promised before the seeds had other options counts, too.
        let longest = self.registry.lease().max(self.cx.config.lease);
        let (None, Subject::Death(dead)) = (&reply.refusal, &reply.vote.subject) else { return reply };
        if longest.is_zero() {
            return reply;
        }
        let dead = *dead;
        // A process that is gone does nothing any more. But a firewall may refuse in its place: while it has a session
        // here, it may live.
        let is_gone = reply.vote.finding != Finding::Silent && self.sessions.last_heard(dead).is_none();
        if !is_gone && self.voter.is_bound(self.cx.now, dead, longest) {
            self.cx.count("votes_withheld");
            reply.refusal = Some(Why::Promised.into());
        }
        self.voter.spoke_against(dead, reply.vote.ballot);
        reply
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
