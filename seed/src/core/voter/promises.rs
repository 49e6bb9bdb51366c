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

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::BallotId;
use coterie_common::{Instant, MemberId};

/// The percentage of a lease for which a seed that may have forgotten its grants votes for no removal. Safety requires
/// 100. It is a knob so that a simulation can show the failure without it.
const FORGOTTEN_FOR: Knob<u32> = Knob::new("FORGOTTEN_FOR", 100).at_least(100);

/// This seed's lease grants, and its open queries to the leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    /// The latest grant to each member.
    made: BTreeMap<MemberId, Promise>,
    /// The number of the open query to the leader about each member.
    asked: BTreeMap<MemberId, u64>,
    questions: u64,
    /// The latest term in which this seed voted for a removal.
    voted_in: u64,
    /// When this seed started, or when the voters last changed.
    counts_since: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    /// When the grant ends. It stays valid even if it may not be renewed.
    until: Instant,
    /// Whether the leader has confirmed, since this seed's last vote against the member, that no such vote can take
    /// effect.
    may_renew: bool,
    /// When the grant was last renewed.
    renewed: Instant,
    /// Whether the grant was already reported as lapsing.
    is_lapsing: bool,
}

impl Promises {
    /// Grants `member` a lease, or returns the number of the query that the leader must answer first. Numbers start
    /// after `first`, which is random for each run, so that an answer to an earlier run does not match.
    pub(super) fn promise(
        &mut self,
        now: Instant,
        lease: Duration,
        member: MemberId,
        first: u64,
    ) -> Result<(), u64> {
        assert!(!lease.is_zero(), "zero lease granted to {member}");
        if let Some(promise) = self.made.get_mut(&member).filter(|promise| promise.may_renew) {
            let until = promise.until.max(now + lease);
            *promise = Promise { until, may_renew: true, renewed: now, is_lapsing: false };
            return Ok(());
        }
        // Reuse the number of an open query, because its answer may take longer than the ping interval.
        let next = self.questions.max(first) + 1;
        let number = *self.asked.entry(member).or_insert(next);
        self.questions = self.questions.max(number);
        Err(number)
    }

    /// Records the answer of the leader of `term` that no vote of this seed can still remove `member`. Ignores the
    /// answer if the query predates the last such vote, or if that vote went to a later leader.
    pub(super) fn may_promise(&mut self, now: Instant, (member, number): (MemberId, u64), term: u64) {
        if term >= self.voted_in && self.asked.get(&member) == Some(&number) {
            self.asked.remove(&member);
            let until = self.made.get(&member).map_or(Instant::START, |promise| promise.until);
            let promise = Promise { until, may_renew: true, renewed: now, is_lapsing: true };
            self.made.insert(member, promise);
        }
    }

    /// Returns the members that have not renewed their grant for `time`, each once per grant.
    pub(super) fn lapsing(&mut self, now: Instant, time: Duration) -> Vec<MemberId> {
        assert!(!time.is_zero(), "a zero lapse time makes every grant lapse");
        let is_due = |promise: &Promise| !promise.is_lapsing && now.since(promise.renewed) >= time;
        let due = self.made.iter_mut().filter(|(_, promise)| is_due(promise));
        due.map(|(member, promise)| {
            promise.is_lapsing = true;
            *member
        })
        .collect()
    }

    /// Returns whether `member` was reported as lapsing and has not renewed its grant since.
    pub(super) fn is_lapsing(&self, member: MemberId) -> bool {
        self.made.get(&member).is_some_and(|promise| promise.is_lapsing)
    }

    /// Credits each member with a stall of this seed, during which its pings waited in the socket.
    pub(super) fn stood_still(&mut self, now: Instant, time: Duration) {
        for promise in self.made.values_mut() {
            assert!(promise.renewed <= now, "grant renewed at {:?}, after {now:?}", promise.renewed);
            promise.renewed = (promise.renewed + time).min(now);
        }
    }

    /// Returns whether this seed must not vote for the removal of `member` yet. `longest` is the longest lease that
    /// this seed or a former voter may have granted.
    pub(super) fn binds(&self, now: Instant, member: MemberId, longest: Duration) -> bool {
        let forgotten_for = longest * FORGOTTEN_FOR.get() / 100;
        let is_promised = self.made.get(&member).is_some_and(|promise| now < promise.until);
        now < self.counts_since + forgotten_for || is_promised
    }

    /// Records that this seed votes for the removal of `member`, or would but for its grant. The grant is not renewed
    /// until the leader confirms that no removal is pending. Otherwise a member that can ping but cannot be reached
    /// would never be removed.
    pub(super) fn spoke_against(&mut self, member: MemberId, ballot: BallotId) {
        if let Some(promise) = self.made.get_mut(&member) {
            promise.may_renew = false;
        }
        self.asked.remove(&member);
        self.voted_in = self.voted_in.max(ballot.term);
    }

    /// Restarts the wait of one lease, because members may still count the grants of the former voters.
    pub(super) fn voters_changed(&mut self, now: Instant) {
        self.counts_since = now;
    }

    /// Drops the state of a removed member.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.made.remove(&member);
        self.asked.remove(&member);
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let is_asked = |member: &&MemberId| self.asked.contains_key(member) && self.made[member].may_renew;
        let both = self.made.keys().find(is_asked);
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
    fn ping(promises: &mut Promises, millis: u64) -> Result<(), u64> {
        promises.promise(at(millis), LEASE, member(), 100)
    }

    fn may_promise(promises: &mut Promises, number: u64, term: u64) {
        promises.may_promise(at(1_000), (member(), number), term);
        promises.verify();
    }

    #[test]
    fn the_leader_is_asked_before_the_first_promise_and_after_each_vote() {
        let mut promises = Promises::default();
        assert_eq!(ping(&mut promises, 1_000), Err(101));
        assert_eq!(ping(&mut promises, 1_000), Err(101), "the same query");
        may_promise(&mut promises, 101, 3);
        assert_eq!(ping(&mut promises, 1_100), Ok(()));
        assert!(promises.binds(at(1_599), member(), LEASE) && !promises.binds(at(1_600), member(), LEASE));
        promises.spoke_against(member(), ballot(3));
        assert!(promises.binds(at(1_599), member(), LEASE), "the grant stays valid");
        assert_eq!(ping(&mut promises, 1_200), Err(102));
        may_promise(&mut promises, 101, 3);
        assert_eq!(ping(&mut promises, 1_700), Err(102), "that query predates the vote");
        may_promise(&mut promises, 102, 3);
        assert_eq!(ping(&mut promises, 1_700), Ok(()));
    }

    #[test]
    fn who_renews_no_promise_is_named_once() {
        let mut promises = Promises::default();
        let number = ping(&mut promises, 1_000).unwrap_err();
        may_promise(&mut promises, number, 3);
        assert_eq!(ping(&mut promises, 1_000), Ok(()));
        assert_eq!(promises.lapsing(at(1_374), 3 * LEASE / 4), []);
        promises.stood_still(at(1_400), 100 * LEASE / 500);
        assert_eq!(promises.lapsing(at(1_474), 3 * LEASE / 4), []);
        assert_eq!(promises.lapsing(at(1_475), 3 * LEASE / 4), [member()]);
        assert_eq!(promises.lapsing(at(1_476), 3 * LEASE / 4), [], "already reported");
        assert!(promises.is_lapsing(member()));
        assert_eq!(ping(&mut promises, 1_500), Ok(()));
        assert!(!promises.is_lapsing(member()));
    }

    #[test]
    fn a_former_leader_does_not_know_what_the_next_was_told() {
        let mut promises = Promises::default();
        promises.spoke_against(member(), ballot(4));
        let number = ping(&mut promises, 0).unwrap_err();
        may_promise(&mut promises, number, 3);
        assert_eq!(ping(&mut promises, 0), Err(number));
    }

    #[test]
    fn who_may_have_forgotten_a_promise_says_nothing_for_a_lease() {
        let mut promises = Promises::default();
        assert!(promises.binds(at(499), member(), LEASE) && !promises.binds(at(500), member(), LEASE));
        promises.voters_changed(at(2_000));
        assert!(promises.binds(at(2_499), member(), LEASE) && !promises.binds(at(2_500), member(), LEASE));
    }
}
