//! The leases that this seed has granted. A grant is a promise not to vote for the member's removal until it ends.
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

/// For so much of a lease, in percent, a seed that may have forgotten its grants votes for no removal.
/// All of it is what it takes; a knob, so that a world without it shows what it is for.
const FORGOTTEN_FOR: Knob<u32> = Knob::new("FORGOTTEN_FOR", 100).at_least(100);

/// By life.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    /// What each life was promised last.
    made: BTreeMap<MemberId, Promise>,
    /// The last question to the leader about a life, while it counts.
    asked: BTreeMap<MemberId, u64>,
    questions: u64,
    /// The latest term in which it has voted for a death.
    voted_in: u64,
    /// When it started, or the voters changed last.
    counts_since: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    /// When the grant ends. Kept when it may not be renewed.
    until: Instant,
    /// Whether no vote of this seed can end that life any more, as the leader has said since the last.
    may_renew: bool,
    /// When it was renewed last.
    renewed: Instant,
    /// Whether it was named as one that is about to be over.
    is_lapsing: bool,
}

impl Promises {
    /// Promises a life a lease; or returns the number of the question that the leader has to answer first. Numbers
    /// begin at `first`, which each run of a seed draws anew: an answer to the one before is none to this.
    pub(super) fn promise(
        &mut self,
        now: Instant,
        lease: Duration,
        member: MemberId,
        first: u64,
    ) -> Result<(), u64> {
        assert!(!lease.is_zero(), "{member} is promised nothing");
        if let Some(promise) = self.made.get_mut(&member).filter(|promise| promise.may_renew) {
            let until = promise.until.max(now + lease);
            *promise = Promise { until, may_renew: true, renewed: now, is_lapsing: false };
            return Ok(());
        }
        // The same as long as it counts: the answer may take longer than the time between two pings.
        let next = self.questions.max(first) + 1;
        let number = *self.asked.entry(member).or_insert(next);
        self.questions = self.questions.max(number);
        Err(number)
    }

    /// The leader of that term says that no vote of this seed can end that life any more. Not if it was asked before
    /// the last such vote, nor if it is a former leader, who knows nothing of what the next was told.
    pub(super) fn may_promise(&mut self, now: Instant, (member, number): (MemberId, u64), term: u64) {
        if term >= self.voted_in && self.asked.get(&member) == Some(&number) {
            self.asked.remove(&member);
            let until = self.made.get(&member).map_or(Instant::START, |promise| promise.until);
            let promise = Promise { until, may_renew: true, renewed: now, is_lapsing: true };
            self.made.insert(member, promise);
        }
    }

    /// The lives that have not renewed their promise for so long, for their pings stay away. Each is named once, until
    /// it is promised another.
    pub(super) fn lapsing(&mut self, now: Instant, time: Duration) -> Vec<MemberId> {
        assert!(!time.is_zero(), "each promise is about to be over as soon as it is made");
        let is_due = |promise: &Promise| !promise.is_lapsing && now.since(promise.renewed) >= time;
        let due = self.made.iter_mut().filter(|(_, promise)| is_due(promise));
        due.map(|(member, promise)| {
            promise.is_lapsing = true;
            *member
        })
        .collect()
    }

    /// Whether that life was named so, and is still.
    pub(super) fn is_lapsing(&self, member: MemberId) -> bool {
        self.made.get(&member).is_some_and(|promise| promise.is_lapsing)
    }

    /// This seed stood still for so long: the pings of that time wait in its sockets.
    pub(super) fn stood_still(&mut self, now: Instant, time: Duration) {
        for promise in self.made.values_mut() {
            assert!(promise.renewed <= now, "a promise of {:?} is renewed at {now:?}", promise.renewed);
            promise.renewed = (promise.renewed + time).min(now);
        }
    }

    /// Whether this seed must not vote for the member's removal yet. `longest`: the longest lease
    /// that it, or another in its place, may have promised.
    pub(super) fn binds(&self, now: Instant, member: MemberId, longest: Duration) -> bool {
        let forgotten_for = longest * FORGOTTEN_FOR.get() / 100;
        let is_promised = self.made.get(&member).is_some_and(|promise| now < promise.until);
        now < self.counts_since + forgotten_for || is_promised
    }

    /// This seed votes for the removal of that member, or would but for its promise. That is not renewed until the leader
    /// says that the doubt is over: else a member that pings, and that nobody else reaches, would be a member for ever.
    pub(super) fn spoke_against(&mut self, member: MemberId, ballot: BallotId) {
        if let Some(promise) = self.made.get_mut(&member) {
            promise.may_renew = false;
        }
        self.asked.remove(&member);
        self.voted_in = self.voted_in.max(ballot.term);
    }

    /// The voters are others from now on: members may still count the promises of those before.
    pub(super) fn voters_changed(&mut self, now: Instant) {
        self.counts_since = now;
    }

    /// That life is over.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.made.remove(&member);
        self.asked.remove(&member);
    }

    /// Checks what must hold between steps.
    ///
    /// # Panics
    /// If it does not.
    pub(super) fn verify(&self) {
        let is_asked = |member: &&MemberId| self.asked.contains_key(member) && self.made[member].may_renew;
        let both = self.made.keys().find(is_asked);
        assert!(both.is_none(), "{both:?} may be promised a lease, and the leader is asked whether");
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

    /// A promise, or the number of the question.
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
        assert_eq!(ping(&mut promises, 1_000), Err(101), "the same question");
        may_promise(&mut promises, 101, 3);
        assert_eq!(ping(&mut promises, 1_100), Ok(()));
        assert!(promises.binds(at(1_599), member(), LEASE) && !promises.binds(at(1_600), member(), LEASE));
        promises.spoke_against(member(), ballot(3));
        assert!(promises.binds(at(1_599), member(), LEASE), "what is promised stands");
        assert_eq!(ping(&mut promises, 1_200), Err(102));
        may_promise(&mut promises, 101, 3);
        assert_eq!(ping(&mut promises, 1_700), Err(102), "that was before the vote");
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
        assert_eq!(promises.lapsing(at(1_476), 3 * LEASE / 4), [], "it is known by now");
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
