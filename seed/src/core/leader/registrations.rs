//! The leader's join ballots.
//!
//! ```text
//! forwarding seed     leader                      every seed
//!   | Register ---------> |  RegisterProposal ------> |  checks, then probes the joiner itself
//!   |                     |  <------------------ Vote |
//!   |                     |  Join in the log          |
//!   | <------------ Reply |                           |
//!   | waits until its own registry has the entry, then answers the session
//! ```
//!
//! A joiner is identified by its address and run ID. A duplicate request therefore joins the open ballot, or is
//! answered from the registry. A ballot names the incarnation that the joiner would replace. If another joiner takes
//! the address first, the leader retries the ballot against the new member.
//!
//! A join that replaces a member with a lease has to wait until the lease ends. The leader keeps such a ballot open and
//! repeats it, so that the seeds do not renew the lease in between.
//!
//! There is no limit per address, because each session is rate-limited.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coterie_common::limits::{BALLOT_TIME_MAX, BALLOTS_MAX, JOINERS_PROBED_MAX};
use coterie_common::message::{Answer, BallotId, Candidate, RegisterProposal, SeedId, Subject, VoteReply};
use coterie_common::{Address, Incarnation, Instant, Life, MemberId, Refusal, Why, tag_bytes};

use super::joiner_queue::{JoinerQueue, join};
use super::lease_wait;
use super::on_their_way::OnTheirWay;
use crate::core::ballot::{Ballot, BallotNumbers, Proposal, Verdict};
use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// The open join ballots and the joiners that wait for one.
#[derive(Clone, Debug, Default)]
pub(super) struct Registrations {
    open: BTreeMap<BallotId, RegistrationBallot>,
    /// The number of ballots in `Stage::Voting`. The seeds are probing those joiners.
    asked: usize,
    queue: JoinerQueue,
    /// The open ballot of each joiner.
    by_life: BTreeMap<(Address, Life), BallotId>,
    /// The timeout of each ballot. All ballots last equally long, so the queue is sorted. A closed ballot stays until
    /// it reaches the front, because that is cheaper than searching for it.
    expiry: VecDeque<(Instant, BallotId)>,
    /// The ballots that wait for a lease to end, by the time at which each is repeated.
    repeats: BTreeSet<(Instant, BallotId)>,
}

#[derive(Clone, Debug)]
struct RegistrationBallot {
    joiner: Candidate,
    /// The incarnation at the joiner's address when the ballot opened. The join removes it.
    replaces: Incarnation,
    ballot: Ballot,
    /// The requests to answer, without duplicates.
    requests: Vec<RequestId>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The seeds are voting.
    Voting,
    /// Seeds withheld their votes because the member to be replaced may hold a lease. The ballot is repeated then.
    WaitsForLease(Instant),
    /// The entry is proposed. The ballot has no timeout any more, because the log reports the outcome.
    Proposed,
}

impl RegistrationBallot {
    fn proposal(&self, registry: &Registry, ballot: BallotId) -> RegisterProposal {
        let RegistrationBallot { joiner, replaces, .. } = self;
        let candidate = joiner.clone();
        let commit = registry.applied();
        RegisterProposal { ballot, candidate, replaces: *replaces, commit }
    }
}

/// The immediate result of a registration request.
#[derive(Debug)]
pub(crate) enum Opened {
    /// The joiner has an open ballot or is queued, and the requests wait for its result.
    Waits,
    /// No ballot is needed. The caller sends this answer to these requests.
    Answered(Vec<RequestId>, Answer),
    /// A ballot has opened. The caller sends this proposal to the voters.
    Proposed(RegisterProposal),
}

/// The result of polling a join ballot.
#[derive(Debug)]
pub(crate) enum Settled {
    /// The caller has nothing to do: the ballot is pending, proposed or unknown.
    Open,
    /// The join was rejected. The caller answers these requests.
    Lost(Vec<RequestId>, Refusal),
    /// The ballot is out of date. The caller registers the joiner again.
    Outdated(Candidate, Vec<RequestId>),
}

impl Registrations {
    /// Handles requests to admit `joiner`: answers them, queues the joiner or opens a ballot.
    #[must_use]
    pub(super) fn open(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        joiner: Candidate,
        requests: Vec<RequestId>,
    ) -> Opened {
        let life = (joiner.address, joiner.life);
        if let Some(ballot) = self.by_life.get(&life).and_then(|id| self.open.get_mut(id)) {
            join(&mut ballot.requests, &requests);
            return Opened::Waits;
        }
        if let Some(answer) = known(registry, &joiner) {
            return Opened::Answered(requests, answer);
        }
        if self.queue.join(cx.now, life, &requests) {
            return Opened::Waits;
        }
        if let Err(refusal) = self.check_tags(registry, &joiner) {
            return Opened::Answered(requests, Answer::Refused(refusal));
        }
        // Checked after membership, so that an existing member gets its answer even under overload.
        if self.len() >= BALLOTS_MAX.get() {
            let detail = format!("too many registrations in progress (limit {BALLOTS_MAX}); retry later");
            return Opened::Answered(requests, Answer::Refused(Refusal::new(Why::Limit, detail)));
        }
        if self.has_room() && self.queue.len() == 0 {
            return Opened::Proposed(self.hold(cx, numbers.next(), registry, joiner, requests));
        }
        self.queue.push(cx.now, joiner, requests);
        Opened::Waits
    }

    /// Starts the next queued registration if the seeds can probe another joiner. The joiner may be a member by now.
    #[must_use]
    pub(super) fn open_next(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
    ) -> Option<Opened> {
        let (joiner, requests) = if self.has_room() { self.queue.pop(cx.now)? } else { return None };
        let refused = || self.check_tags(registry, &joiner).err().map(Answer::Refused);
        Some(match known(registry, &joiner).or_else(refused) {
            Some(answer) => Opened::Answered(requests, answer),
            None => Opened::Proposed(self.hold(cx, numbers.next(), registry, joiner, requests)),
        })
    }

    /// Checks that the joiner's tags fit together with those of all open ballots. Voters count only the tags of
    /// members.
    fn check_tags(&self, registry: &Registry, joiner: &Candidate) -> Result<(), Refusal> {
        let asked: usize = self.open.values().map(|open| tag_bytes(&open.joiner.tags)).sum();
        if asked == 0 || joiner.tags.is_empty() {
            Ok(())
        } else {
            registry.check_all_tags(asked + tag_bytes(&joiner.tags))
        }
    }

    /// Returns whether the seeds can probe another joiner.
    fn has_room(&self) -> bool {
        self.asked < JOINERS_PROBED_MAX.get()
    }

    /// Opens a ballot among the current voter sets, and returns its proposal.
    fn hold(
        &mut self,
        cx: &Context,
        id: BallotId,
        registry: &Registry,
        joiner: Candidate,
        requests: Vec<RequestId>,
    ) -> RegisterProposal {
        let replaces = registry.at(joiner.address).map_or(Incarnation::NONE, |member| member.id.incarnation);
        let ends = cx.now + cx.config.patience.scale(BALLOT_TIME_MAX.get());
        let ballot = Ballot::new(registry.seed_sets().to_vec(), ends);
        self.by_life.insert((joiner.address, joiner.life), id);
        let open = RegistrationBallot { joiner, replaces, ballot, requests, stage: Stage::Voting };
        let proposal = open.proposal(registry, id);
        self.open.insert(id, open);
        self.asked += 1;
        self.expiry.push_back((ends, id));
        proposal
    }

    /// Returns the proposals on which `seed` has not voted yet.
    pub(super) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let awaited =
            self.open.iter().filter(|(_, open)| open.stage == Stage::Voting && open.ballot.is_owed_by(seed));
        awaited.map(|(id, open)| Proposal::Registration(open.proposal(registry, *id))).collect()
    }

    /// Counts a vote if its ballot and subject match, then polls the ballot.
    #[must_use]
    pub(super) fn count(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        on_their_way: &mut OnTheirWay,
        reply: VoteReply,
    ) -> Settled {
        let id = reply.vote.ballot;
        // A majority may have decided the ballot before this vote arrived.
        let Some(open) = self.open.get_mut(&id) else { return Settled::Open };
        let expected = Subject::admission(&open.joiner, open.replaces);
        if reply.vote.subject != expected || !open.ballot.vote(cx.now, reply) {
            cx.count("votes_out_of_place");
            return Settled::Open;
        }
        self.settle(cx, registry, on_their_way, id)
    }

    /// Polls a ballot, and proposes its entry if it has passed.
    #[must_use]
    pub(super) fn settle(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        on_their_way: &mut OnTheirWay,
        id: BallotId,
    ) -> Settled {
        let Some(open) = self.open.get_mut(&id) else {
            // The ballot was closed before its timeout.
            return Settled::Open;
        };
        match open.stage {
            Stage::Voting => {}
            Stage::WaitsForLease(until) if cx.now >= until => return self.outdated(cx, id),
            Stage::WaitsForLease(_) | Stage::Proposed => return Settled::Open,
        }
        match open.ballot.verdict(cx.now) {
            Verdict::Pending => Settled::Open,
            Verdict::Carried => {
                open.stage = Stage::Proposed;
                self.asked -= 1;
                let candidate = open.joiner.clone();
                let replaces = open.replaces;
                let votes = open.ballot.votes();
                if replaces != Incarnation::NONE {
                    on_their_way.sets_out(MemberId { address: candidate.address, incarnation: replaces }, id);
                }
                cx.propose(Body::Join { ballot: id, candidate, replaces, votes });
                Settled::Open
            }
            Verdict::Undecided(_) if open.ballot.waits_for_lease() => {
                let until = cx.now + lease_wait::pause(cx, registry);
                open.stage = Stage::WaitsForLease(until);
                self.asked -= 1;
                self.repeats.insert((until, id));
                Settled::Open
            }
            // The member at the address changed during the ballot. The joiner cannot act on that, so retry without
            // answering.
            Verdict::Lost(refusal) if refusal.why == Why::Superseded => self.outdated(cx, id),
            // An undecided ballot is answered too, because the joiner retries by itself.
            Verdict::Lost(refusal) | Verdict::Undecided(refusal) => Settled::Lost(self.close(id), refusal),
        }
    }

    /// Closes a ballot whose subject changed or whose entry failed, and returns its joiner and requests for a retry.
    #[must_use]
    pub(super) fn outdated(&mut self, cx: &mut Context, id: BallotId) -> Settled {
        match self.take(id) {
            Some(RegistrationBallot { joiner, requests, .. }) => {
                cx.count("admissions_held_again");
                Settled::Outdated(joiner, requests)
            }
            None => Settled::Open,
        }
    }

    /// Closes a ballot and returns the requests to answer.
    pub(super) fn close(&mut self, id: BallotId) -> Vec<RequestId> {
        self.take(id).map(|ballot| ballot.requests).unwrap_or_default()
    }

    fn take(&mut self, id: BallotId) -> Option<RegistrationBallot> {
        // An applied entry may name a ballot of another leader or term.
        let ballot = self.open.remove(&id)?;
        let named = self.by_life.remove(&(ballot.joiner.address, ballot.joiner.life));
        assert_eq!(named, Some(id), "the ballot about {}", ballot.joiner.address);
        self.asked -= usize::from(ballot.stage == Stage::Voting);
        Some(ballot)
    }

    /// Returns whether an open ballot is about a join that would replace `member`.
    pub(super) fn replaces(&self, member: MemberId) -> bool {
        let at_address = self.by_life.range((member.address, Life(0))..=(member.address, Life(u64::MAX)));
        at_address.filter_map(|(_, id)| self.open.get(id)).any(|open| open.replaces == member.incarnation)
    }

    /// Returns the next ballot that is due for a retry, has timed out or is closed. It may return a proposed ballot,
    /// for which polling does nothing.
    pub(super) fn next_due(&mut self, now: Instant) -> Option<BallotId> {
        if self.repeats.first().is_some_and(|(at, _)| *at <= now) {
            return self.repeats.pop_first().map(|(_, id)| id);
        }
        let (at, id) = self.expiry.front().copied()?;
        if at > now && self.open.contains_key(&id) {
            return None;
        }
        self.expiry.pop_front();
        Some(id)
    }

    /// Returns the number of open ballots and queued joiners.
    pub(super) fn len(&self) -> usize {
        self.open.len() + self.queue.len()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let open = self.open.len();
        let lives = self.by_life.len();
        assert_eq!(open, lives, "ballots and their index differ in size");
        for (life, id) in &self.by_life {
            let joiner = self.open.get(id).map(|open| (open.joiner.address, open.joiner.life));
            assert_eq!(joiner, Some(*life), "ballot {id} is indexed under another joiner");
        }
        self.open.values().for_each(|open| open.ballot.verify());
        let asked = self.open.values().filter(|open| open.stage == Stage::Voting).count();
        assert_eq!(asked, self.asked, "wrong count of voting ballots");
        self.queue.verify();
        let waiting = self.queue.len();
        assert!(
            waiting == 0 || !self.has_room(),
            "{waiting} joiners are queued although only {asked} ballots are voting"
        );
        self.open
            .values()
            .filter(|open| open.stage == Stage::Proposed)
            .for_each(|open| open.ballot.assert_carried());
        let unasked = self.open.iter().find(|(_, open)| open.requests.is_empty());
        assert!(unasked.is_none(), "ballot without a request: {unasked:?}");
        let expires: BTreeSet<BallotId> = self.expiry.iter().map(|(_, id)| *id).collect();
        let forgotten = self.open.iter().find(|(id, open)| match open.stage {
            Stage::Voting => !expires.contains(id),
            Stage::WaitsForLease(until) => !self.repeats.contains(&(until, **id)),
            Stage::Proposed => false,
        });
        assert!(forgotten.is_none(), "ballot without a deadline: {forgotten:?}");
    }

    /// Returns the earliest timeout or retry of a ballot.
    pub(super) fn deadline(&self) -> Instant {
        let first = [self.expiry.front(), self.repeats.first()];
        first.into_iter().flatten().map(|(at, _)| *at).min().unwrap_or(Instant::NEVER)
    }
}

/// Returns the answer for a joiner that is already a member.
fn known(registry: &Registry, joiner: &Candidate) -> Option<Answer> {
    let member = registry.at(joiner.address).filter(|member| member.life == joiner.life)?;
    let incarnation = member.id.incarnation;
    Some(Answer::Admitted { incarnation, index: incarnation.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "ballots and their index differ in size")]
    fn a_life_whose_ballot_is_gone_is_found() {
        let mut registrations = Registrations::default();
        registrations.verify();
        let life = (Address::new([127, 0, 0, 1].into(), 1), Life(7));
        registrations.by_life.insert(life, BallotId { term: 1, number: 1 });
        registrations.verify();
    }
}
