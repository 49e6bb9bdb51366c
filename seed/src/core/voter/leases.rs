//! The leases that this seed has granted. Until a grant ends, the seed does not vote for the member's removal.
//!
//! A member is active while it holds grants from a majority of the voters, and a removal takes the votes of a majority.
//! The two majorities share a seed, so two rules suffice:
//!
//! *A seed that has granted does not vote.* A seed that has just started may have forgotten a grant, and after a change
//! of voters a member may count the grants of the former ones. In both cases the seed waits for one lease.
//!
//! *A seed that has voted does not grant*, until the vote can have no effect any more. Only the leader knows when,
//! because its entry may be on the way to the log. So the seed asks the leader before the first grant to each member,
//! and again after each vote against it.
//!
//! A vote to end the campaigns of a member without a lease follows the same rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::{BallotId, LapseProposal, SeedId};
use coterie_common::{Instant, MemberId};

/// The percentage of a lease for which a seed that may have forgotten its grants votes for no removal. Safety requires
/// 100. It is a knob so that a simulation can show the failure without it.
const FORGOTTEN_FOR: Knob<u32> = Knob::new("FORGOTTEN_FOR", 100).at_least(100);

/// The percentage of a predecessor's lease for which a seed does not vote against its heir. It is a knob for the same reason.
const INHERITED_FOR: Knob<u32> = Knob::new("INHERITED_FOR", 100).at_least(100);

/// This seed's lease grants, and its open queries to the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// The latest grant to each member.
    grants: BTreeMap<MemberId, Grant>,
    /// When the leases of each heir's predecessors have ended.
    inherited: BTreeMap<MemberId, Instant>,
    /// The number of the open query to the leader about each member.
    queries: BTreeMap<MemberId, u64>,
    last_query: u64,
    /// The members that the leader was asked to record as holders.
    requested: BTreeSet<MemberId>,
    /// The proposals of lapses that wait for the end of a grant, each with its sender. A renewal drops one.
    pub(crate) lapse_proposals: BTreeMap<MemberId, (SeedId, LapseProposal)>,
    /// The leader's answers that wait for this seed to apply an entry, each with that entry's index.
    deferred: BTreeMap<MemberId, (u64, Permission)>,
    /// The latest term in which this seed voted for a removal.
    voted_in: u64,
    /// The start of the wait for grants that this seed cannot know of: its startup, or the last change of voters.
    counts_since: Instant,
    /// When the last of all grants ends.
    last_grant_ends: Instant,
    /// The end of the last time in which no member held this seed's grant.
    serves_since: Instant,
}

/// The leader's answer that no vote of this seed can still remove a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permission {
    /// The number of the query.
    pub(crate) number: u64,
    /// The leader's term.
    pub(crate) term: u64,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    /// When the grant ends. It stays valid even if it may not be renewed.
    until: Instant,
    /// Whether the leader has confirmed, since this seed's last vote against the member, that no such vote can take
    /// effect.
    may_renew: bool,
    /// When the grant was last renewed.
    renewed: Instant,
}

impl Leases {
    /// Grants `member` a lease, or returns the number of the query that the leader must answer first. Numbers start
    /// after `first`, which is random for each run, so that an answer to an earlier run does not match.
    pub(crate) fn grant(
        &mut self,
        now: Instant,
        lease: Duration,
        member: MemberId,
        first: u64,
    ) -> Result<(), u64> {
        assert!(!lease.is_zero(), "zero lease granted to {member}");
        if let Some(grant) = self.grants.get_mut(&member).filter(|grant| grant.may_renew) {
            let until = grant.until.max(now + lease);
            *grant = Grant { until, may_renew: true, renewed: now };
            self.lapse_proposals.remove(&member);
            if now >= self.last_grant_ends {
                self.serves_since = now;
            }
            self.last_grant_ends = self.last_grant_ends.max(until);
            return Ok(());
        }
        // Reuse the number of an open query, because its answer may take longer than the ping interval.
        let next = self.last_query.max(first) + 1;
        let number = *self.queries.entry(member).or_insert(next);
        self.last_query = self.last_query.max(number);
        Err(number)
    }

    /// Records the answer of the leader of `term` that no vote of this seed can still remove `member`. Ignores the
    /// answer if the query predates the last such vote, or if that vote went to a later leader.
    pub(crate) fn allow_grant(&mut self, now: Instant, member: MemberId, number: u64, term: u64) {
        if term >= self.voted_in && self.queries.get(&member) == Some(&number) {
            self.queries.remove(&member);
            let until = self.grants.get(&member).map_or(Instant::START, |grant| grant.until);
            let grant = Grant { until, may_renew: true, renewed: now };
            self.grants.insert(member, grant);
        }
    }

    /// Keeps the leader's answer to the open query about `member` until the entry at `index` is applied. A repeated
    /// answer does not extend the wait.
    pub(crate) fn defer(&mut self, member: MemberId, index: u64, permission: Permission) {
        let is_repeat = self.deferred.get(&member).is_some_and(|(_, it)| it.number == permission.number);
        if self.queries.get(&member) == Some(&permission.number) && !is_repeat {
            self.deferred.insert(member, (index, permission));
        }
    }

    /// Uses the deferred answers whose entries are applied.
    pub(crate) fn allow_deferred(&mut self, now: Instant, applied: u64) {
        let due: Vec<_> = self.deferred.extract_if(.., |_, (index, _)| *index <= applied).collect();
        for (member, (_, Permission { number, term })) in due {
            self.allow_grant(now, member, number, term);
        }
    }

    /// Records that the leader was asked to make `member` a holder.
    pub(crate) fn record_request(&mut self, member: MemberId) {
        self.requested.insert(member);
    }

    /// Returns whether the leader was asked to make `member` a holder.
    pub(crate) fn has_requested(&self, member: MemberId) -> bool {
        self.requested.contains(&member)
    }

    /// Starts the time in which a new holder must get its first lease.
    pub(crate) fn record_holder(&mut self, now: Instant, member: MemberId) {
        let none = Grant { until: Instant::START, may_renew: false, renewed: now };
        self.grants.entry(member).or_insert(none);
    }

    /// Records that the work of the heir `member` may continue for the `lease` of its predecessor, even if it gets no grant.
    pub(crate) fn record_inherited(&mut self, now: Instant, member: MemberId, lease: Duration) {
        self.inherited.entry(member).or_insert(now + lease * INHERITED_FOR.get() / 100);
    }

    /// Returns when `member` has been able to reach this seed for one `lease` without renewing its grant. That is the end
    /// of the grant, unless this seed has stalled or has served no member.
    pub(crate) fn lapses_at(&self, member: MemberId, lease: Duration) -> Instant {
        let renewed = self.grants.get(&member).map_or(Instant::START, |grant| grant.renewed);
        renewed.max(self.serves_since) + lease
    }

    /// Returns whether any member holds a grant. Otherwise the fault may be this seed's, and no successor is in sight.
    pub(crate) fn serves(&self, now: Instant) -> bool {
        now < self.last_grant_ends
    }

    /// Returns whether this seed may grant `member` a lease without asking the leader.
    pub(crate) fn may_renew(&self, member: MemberId) -> bool {
        self.grants.get(&member).is_some_and(|grant| grant.may_renew)
    }

    /// Returns whether a query about `member` waits for the leader's answer.
    pub(crate) fn has_query(&self, member: MemberId) -> bool {
        self.queries.contains_key(&member)
    }

    /// Drops the open query about `member`, so that the next attempt to grant sends a new one.
    pub(crate) fn drop_query(&mut self, member: MemberId) {
        self.queries.remove(&member);
    }

    /// Returns whether this process has granted `member` a lease at any time.
    pub(crate) fn has_ever_granted(&self, member: MemberId) -> bool {
        self.grants.get(&member).is_some_and(|grant| grant.until > Instant::START)
    }

    /// Returns whether `member` has missed two renewals of its grant, or has never had one from this process.
    pub(crate) fn is_late(&self, now: Instant, member: MemberId, lease: Duration) -> bool {
        self.grants.get(&member).is_none_or(|grant| grant.until < now + lease / 2)
    }

    /// Returns the time since the last renewal of `member`. Its join and the start of the wait for unknown grants count too.
    pub(crate) fn time_without_grant(&self, now: Instant, member: MemberId) -> Duration {
        let renewed = self.grants.get(&member).map_or(Instant::START, |grant| grant.renewed);
        now.since(renewed.max(self.counts_since))
    }

    /// Credits each member with a stall of this seed, during which its pings waited in the socket.
    pub(super) fn handle_stall(&mut self, now: Instant, time: Duration) {
        for grant in self.grants.values_mut() {
            assert!(grant.renewed <= now, "grant renewed at {:?}, after {now:?}", grant.renewed);
            grant.renewed = (grant.renewed + time).min(now);
        }
    }

    /// Returns from when this seed may vote for the removal of `member`. `longest` is the longest lease that this seed or
    /// a former voter may have granted it.
    pub(crate) fn grant_end(&self, member: MemberId, longest: Duration) -> Instant {
        let forgotten_until = self.counts_since + longest * FORGOTTEN_FOR.get() / 100;
        let granted = self.grants.get(&member).map(|grant| grant.until);
        granted.into_iter().chain(self.inherited.get(&member).copied()).fold(forgotten_until, Instant::max)
    }

    /// Records that this seed votes for the removal of `member`, or withholds that vote because of its grant. The
    /// grant is not renewed until the leader confirms that no removal is pending. Otherwise a member that can ping but
    /// cannot be reached would never be removed.
    pub(crate) fn record_removal_vote(&mut self, member: MemberId, ballot: BallotId) {
        if let Some(grant) = self.grants.get_mut(&member) {
            grant.may_renew = false;
        }
        self.queries.remove(&member);
        self.voted_in = self.voted_in.max(ballot.term);
    }

    /// Restarts the wait of one lease, because members may still count the grants of the former voters.
    pub(crate) fn handle_voters_changed(&mut self, now: Instant) {
        self.counts_since = now;
        self.serves_since = now;
    }

    /// Drops the state of a removed member.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.grants.remove(&member);
        self.inherited.remove(&member);
        self.requested.remove(&member);
        self.lapse_proposals.remove(&member);
        self.deferred.remove(&member);
        self.queries.remove(&member);
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let has_query =
            |member: &&MemberId| self.queries.contains_key(member) && self.grants[member].may_renew;
        let both = self.grants.keys().find(has_query);
        assert!(both.is_none(), "{both:?} has a renewable grant and an open query");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::{Address, Incarnation};

    const LEASE: Duration = Duration::from_millis(500);

    fn member() -> MemberId {
        MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(7) }
    }

    fn at(millis: u64) -> Instant {
        Instant::START + Duration::from_millis(millis)
    }

    fn ballot(term: u64) -> BallotId {
        BallotId { term, number: 1 }
    }

    /// Returns `Ok` for a grant, or the number of the query to the leader.
    fn ping(leases: &mut Leases, millis: u64) -> Result<(), u64> {
        leases.grant(at(millis), LEASE, member(), 100)
    }

    fn allow_grant(leases: &mut Leases, number: u64, term: u64) {
        leases.allow_grant(at(1_000), member(), number, term);
        leases.verify();
    }

    #[test]
    fn first_grant_and_grant_after_removal_vote_need_the_leader() {
        let mut leases = Leases::default();
        assert_eq!(ping(&mut leases, 1_000), Err(101));
        assert_eq!(ping(&mut leases, 1_000), Err(101), "the same query");
        allow_grant(&mut leases, 101, 3);
        assert_eq!(ping(&mut leases, 1_100), Ok(()));
        assert_eq!(leases.grant_end(member(), LEASE), at(1_600));
        leases.record_removal_vote(member(), ballot(3));
        assert_eq!(leases.grant_end(member(), LEASE), at(1_600), "the grant stays valid");
        assert_eq!(ping(&mut leases, 1_200), Err(102));
        allow_grant(&mut leases, 101, 3);
        assert_eq!(ping(&mut leases, 1_700), Err(102), "that query predates the vote");
        allow_grant(&mut leases, 102, 3);
        assert_eq!(ping(&mut leases, 1_700), Ok(()));
    }

    #[test]
    fn lease_lapses_at_the_end_of_the_grant_unless_this_seed_stalls() {
        let mut leases = Leases::default();
        let number = ping(&mut leases, 1_000).unwrap_err();
        allow_grant(&mut leases, number, 3);
        assert_eq!(ping(&mut leases, 1_000), Ok(()));
        assert_eq!(leases.lapses_at(member(), LEASE), at(1_500));
        leases.handle_stall(at(1_400), Duration::from_millis(100));
        assert_eq!(
            (leases.lapses_at(member(), LEASE), leases.grant_end(member(), LEASE)),
            (at(1_600), at(1_500))
        );
        assert!(leases.serves(at(1_499)) && !leases.serves(at(1_500)));
    }

    #[test]
    fn former_leader_cannot_allow_grant() {
        let mut leases = Leases::default();
        leases.record_removal_vote(member(), ballot(4));
        let number = ping(&mut leases, 0).unwrap_err();
        allow_grant(&mut leases, number, 3);
        assert_eq!(ping(&mut leases, 0), Err(number));
    }

    #[test]
    fn restart_or_voter_change_withholds_votes() {
        let mut leases = Leases::default();
        assert_eq!(leases.grant_end(member(), LEASE), at(500));
        leases.handle_voters_changed(at(2_000));
        assert_eq!(leases.grant_end(member(), LEASE), at(2_500));
    }
}
