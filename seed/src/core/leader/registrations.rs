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
//! repeats it when a grant ends, so that the seeds do not renew the lease in between.
//!
//! There is no limit per address, because each session is rate-limited.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::{BALLOTS_MAX, JOINERS_PROBED_MAX};
use coterie_common::wire::message::{Answer, BallotId, Joiner, RegisterProposal, SeedId, Subject, VoteReply};
use coterie_common::{Address, Incarnation, Instant, MemberId, RejectReason, Rejection, RunId};

use super::joiner_queue::{JoinerQueue, merge_requests};
use super::pending_removals::PendingRemovals;
use crate::core::Counter;
use crate::core::ballot::{Ballot, BallotNumbers, Proposal, Verdict};
use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// The open join ballots and the joiners that wait for one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registrations {
    open: BTreeMap<BallotId, RegistrationBallot>,
    /// The number of ballots in `Stage::Voting`. The seeds are probing those joiners.
    voting: usize,
    queue: JoinerQueue,
    /// The open ballot of each joiner.
    by_joiner: BTreeMap<(Address, RunId), BallotId>,
    /// The timeout of each ballot. A closed ballot stays until it reaches the front.
    expiry: BTreeSet<(Instant, BallotId)>,
    /// The ballots that wait for a lease to end, by the time at which each is repeated.
    retries: BTreeSet<(Instant, BallotId)>,
}

#[derive(Clone, Debug)]
struct RegistrationBallot {
    joiner: Joiner,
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
    /// Seeds withheld their votes because the member to be replaced may hold a lease. Holds the time of the retry.
    WaitsForLease(Instant),
    /// The entry is proposed. The ballot has no timeout any more, because the log reports the outcome.
    Proposed,
}

impl RegistrationBallot {
    fn proposal(&self, registry: &Registry, ballot: BallotId) -> RegisterProposal {
        let joiner = self.joiner.clone();
        RegisterProposal { ballot, joiner, replaces: self.replaces, commit: registry.applied() }
    }
}

/// The immediate result of a registration request.
#[derive(Debug)]
pub(crate) enum RegistrationStart {
    /// The joiner has an open ballot or is queued, and the requests wait for its result.
    Waits,
    /// No ballot is needed. The caller sends this answer to these requests.
    Answered(Vec<RequestId>, Answer),
    /// A ballot has opened. The caller sends this proposal to the voters.
    Proposed(RegisterProposal),
}

/// The result of polling a join ballot.
#[derive(Debug)]
pub(crate) enum RegistrationOutcome {
    /// The caller has nothing to do: the ballot is pending, proposed or unknown.
    Open,
    /// The join was rejected. The caller answers these requests.
    Rejected(Vec<RequestId>, Rejection),
    /// The ballot is out of date. The caller registers the joiner again.
    Outdated(Joiner, Vec<RequestId>),
}

impl Registrations {
    /// Handles requests to admit `joiner`: answers them, queues the joiner or opens a ballot.
    #[must_use]
    pub(crate) fn open(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        joiner: Joiner,
        requests: Vec<RequestId>,
    ) -> RegistrationStart {
        let key = (joiner.address, joiner.run_id);
        if let Some(ballot) = self.by_joiner.get(&key).and_then(|id| self.open.get_mut(id)) {
            merge_requests(&mut ballot.requests, &requests);
            return RegistrationStart::Waits;
        }
        if let Some(answer) = answer_if_member(registry, &joiner) {
            return RegistrationStart::Answered(requests, answer);
        }
        if self.queue.add_requests(cx.now, &joiner, &requests) {
            return RegistrationStart::Waits;
        }
        // Checked after membership, so that an existing member gets its answer even under overload.
        if self.len() >= BALLOTS_MAX.get() {
            let detail = format!("too many registrations in progress (limit {BALLOTS_MAX}); retry later");
            let rejection = Rejection::new(RejectReason::Limit, detail);
            return RegistrationStart::Answered(requests, Answer::Rejected(rejection));
        }
        if self.has_capacity() && self.queue.len() == 0 {
            return self.start_ballot(cx, numbers.next(), registry, joiner, requests);
        }
        self.queue.push(cx.now, joiner, requests);
        RegistrationStart::Waits
    }

    /// Starts the next queued registration if the seeds can probe another joiner. The joiner may be a member by now.
    #[must_use]
    pub(crate) fn open_next(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
    ) -> Option<RegistrationStart> {
        let (joiner, requests) = if self.has_capacity() { self.queue.pop(cx.now)? } else { return None };
        Some(match answer_if_member(registry, &joiner) {
            Some(answer) => RegistrationStart::Answered(requests, answer),
            None => self.start_ballot(cx, numbers.next(), registry, joiner, requests),
        })
    }

    /// Returns whether the seeds can probe another joiner.
    fn has_capacity(&self) -> bool {
        self.voting < JOINERS_PROBED_MAX.get()
    }

    /// Opens a ballot among the current voter sets, and returns its proposal.
    fn start_ballot(
        &mut self,
        cx: &Context,
        id: BallotId,
        registry: &Registry,
        joiner: Joiner,
        requests: Vec<RequestId>,
    ) -> RegistrationStart {
        let replaces = registry.at(joiner.address).map_or(Incarnation::NONE, |member| member.id.incarnation);
        let ends = cx.now + cx.ballot_time(joiner.address);
        let ballot = Ballot::new(registry.voter_sets().to_vec(), ends);
        self.by_joiner.insert((joiner.address, joiner.run_id), id);
        let open = RegistrationBallot { joiner, replaces, ballot, requests, stage: Stage::Voting };
        let proposal = open.proposal(registry, id);
        self.open.insert(id, open);
        self.voting += 1;
        self.expiry.insert((ends, id));
        RegistrationStart::Proposed(proposal)
    }

    /// Returns the proposals on which `seed` has not voted yet.
    pub(super) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let awaited = self
            .open
            .iter()
            .filter(|(_, open)| open.stage == Stage::Voting && open.ballot.expects_vote_from(seed));
        awaited.map(|(id, open)| Proposal::Registration(open.proposal(registry, *id))).collect()
    }

    /// Counts a vote if its ballot and subject match, then polls the ballot.
    #[must_use]
    pub(crate) fn count_vote(
        &mut self,
        cx: &mut Context,
        pending_removals: &mut PendingRemovals,
        reply: VoteReply,
    ) -> RegistrationOutcome {
        let id = reply.vote.ballot;
        // A majority may have decided the ballot before this vote arrived.
        let Some(open) = self.open.get_mut(&id) else { return RegistrationOutcome::Open };
        let expected = Subject::admission(&open.joiner, open.replaces);
        if reply.vote.subject != expected || !open.ballot.vote(cx.now, reply) {
            cx.count(Counter::VotesOutOfPlace);
            return RegistrationOutcome::Open;
        }
        self.poll(cx, pending_removals, id)
    }

    /// Polls a ballot, and proposes its entry if it has passed.
    #[must_use]
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context,
        pending_removals: &mut PendingRemovals,
        id: BallotId,
    ) -> RegistrationOutcome {
        let Some(open) = self.open.get_mut(&id) else {
            // The ballot was closed before its timeout.
            return RegistrationOutcome::Open;
        };
        match open.stage {
            Stage::Voting => {}
            Stage::WaitsForLease(until) if cx.now >= until => return self.take_for_retry(cx, id),
            Stage::WaitsForLease(_) | Stage::Proposed => return RegistrationOutcome::Open,
        }
        match open.ballot.verdict(cx.now) {
            Verdict::Pending => RegistrationOutcome::Open,
            Verdict::Passed => {
                open.stage = Stage::Proposed;
                self.voting -= 1;
                let joiner = open.joiner.clone();
                let replaces = open.replaces;
                let votes = open.ballot.votes();
                if replaces != Incarnation::NONE {
                    pending_removals.insert(MemberId { address: joiner.address, incarnation: replaces }, id);
                }
                cx.propose(Body::Join { ballot: id, joiner, replaces, votes });
                RegistrationOutcome::Open
            }
            Verdict::Undecided(_) if let Some(until) = open.ballot.first_grant_end() => {
                open.stage = Stage::WaitsForLease(until);
                self.voting -= 1;
                self.retries.insert((until, id));
                RegistrationOutcome::Open
            }
            // The member at the address changed during the ballot. The joiner cannot act on that, so retry without
            // answering.
            Verdict::Rejected(rejection) if rejection.reason == RejectReason::Superseded => {
                self.take_for_retry(cx, id)
            }
            // An undecided ballot is answered too, because the joiner retries by itself.
            Verdict::Rejected(rejection) | Verdict::Undecided(rejection) => {
                RegistrationOutcome::Rejected(self.close(id), rejection)
            }
        }
    }

    /// Closes a ballot whose subject changed or whose entry failed, and returns its joiner and requests for a retry.
    #[must_use]
    pub(crate) fn take_for_retry(&mut self, cx: &mut Context, id: BallotId) -> RegistrationOutcome {
        match self.take(id) {
            Some(RegistrationBallot { joiner, requests, .. }) => {
                cx.count(Counter::AdmissionsRetried);
                RegistrationOutcome::Outdated(joiner, requests)
            }
            None => RegistrationOutcome::Open,
        }
    }

    /// Closes a ballot and returns the requests to answer.
    pub(crate) fn close(&mut self, id: BallotId) -> Vec<RequestId> {
        self.take(id).map_or_default(|ballot| ballot.requests)
    }

    fn take(&mut self, id: BallotId) -> Option<RegistrationBallot> {
        // An applied entry may name a ballot of another leader or term.
        let ballot = self.open.remove(&id)?;
        let named = self.by_joiner.remove(&(ballot.joiner.address, ballot.joiner.run_id));
        assert_eq!(named, Some(id), "the ballot about {}", ballot.joiner.address);
        self.voting -= usize::from(ballot.stage == Stage::Voting);
        Some(ballot)
    }

    /// Returns whether an open ballot is about a join that would replace `member`.
    pub(super) fn replaces(&self, member: MemberId) -> bool {
        self.replacing(member).next().is_some()
    }

    /// Returns those of these ballots that have no entry yet.
    pub(crate) fn unproposed_replacing(&self, member: MemberId) -> Vec<BallotId> {
        self.replacing(member).filter(|(_, open)| open.stage != Stage::Proposed).map(|(id, _)| *id).collect()
    }

    fn replacing(&self, member: MemberId) -> impl Iterator<Item = (&BallotId, &RegistrationBallot)> {
        let at_address = self.by_joiner.range((member.address, RunId(0))..=(member.address, RunId(u64::MAX)));
        let ballots = at_address.filter_map(|(_, id)| self.open.get_key_value(id));
        ballots.filter(move |(_, open)| open.replaces == member.incarnation)
    }

    /// Returns the next ballot that is due for a retry, has timed out or is closed. It may return a proposed ballot,
    /// for which polling does nothing.
    pub(crate) fn next_due(&mut self, now: Instant) -> Option<BallotId> {
        if self.retries.first().is_some_and(|(at, _)| *at <= now) {
            return self.retries.pop_first().map(|(_, id)| id);
        }
        let (at, id) = self.expiry.first().copied()?;
        if at > now && self.open.contains_key(&id) {
            return None;
        }
        self.expiry.pop_first();
        Some(id)
    }

    /// Returns the number of open ballots and queued joiners.
    pub(super) fn len(&self) -> usize {
        self.open.len() + self.queue.len()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        assert_eq!(self.open.len(), self.by_joiner.len(), "ballots and their index differ in size");
        for (key, id) in &self.by_joiner {
            let joiner = self.open.get(id).map(|open| (open.joiner.address, open.joiner.run_id));
            assert_eq!(joiner, Some(*key), "ballot {id} is indexed under another joiner");
        }
        self.open.values().for_each(|open| open.ballot.verify());
        let voting = self.open.values().filter(|open| open.stage == Stage::Voting).count();
        assert_eq!(voting, self.voting, "wrong count of voting ballots");
        self.queue.verify();
        let waiting = self.queue.len();
        assert!(
            waiting == 0 || !self.has_capacity(),
            "{waiting} joiners are queued although only {voting} ballots are voting"
        );
        self.open
            .values()
            .filter(|open| open.stage == Stage::Proposed)
            .for_each(|open| open.ballot.assert_passed());
        let orphan = self.open.iter().find(|(_, open)| open.requests.is_empty());
        assert!(orphan.is_none(), "ballot without a request: {orphan:?}");
        let expires: BTreeSet<BallotId> = self.expiry.iter().map(|(_, id)| *id).collect();
        let forgotten = self.open.iter().find(|(id, open)| match open.stage {
            Stage::Voting => !expires.contains(id),
            Stage::WaitsForLease(until) => !self.retries.contains(&(until, **id)),
            Stage::Proposed => false,
        });
        assert!(forgotten.is_none(), "ballot without a deadline: {forgotten:?}");
    }

    /// Returns the earliest timeout or retry of a ballot.
    pub(super) fn deadline(&self) -> Instant {
        let first = [self.expiry.first(), self.retries.first()];
        first.into_iter().flatten().map(|(at, _)| *at).min().unwrap_or(Instant::NEVER)
    }
}

/// Returns the answer for a joiner that is already a member.
fn answer_if_member(registry: &Registry, joiner: &Joiner) -> Option<Answer> {
    let member = registry.at(joiner.address).filter(|member| member.life == joiner.run_id)?;
    let incarnation = member.id.incarnation;
    Some(Answer::Admitted { incarnation, index: incarnation.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "ballots and their index differ in size")]
    fn verify_detects_stale_joiner_index() {
        let mut registrations = Registrations::default();
        registrations.verify();
        let key = (Address::new([127, 0, 0, 1].into(), 1), RunId(7));
        registrations.by_joiner.insert(key, BallotId { term: 1, number: 1 });
        registrations.verify();
    }
}
