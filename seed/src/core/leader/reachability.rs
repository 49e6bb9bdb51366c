//! The leader's ballots on the reachability of members.
//!
//! A ballot that marks a member has no proposal of its own. The seeds cast its votes beside their votes on the member's
//! death, so it needs no further probe and has the same rate limits. A ballot that clears a mark asks for new probes,
//! because a vote on a death also counts the member's own messages as an answer.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{DEATHS_PER_ENTRY_MAX, EVIDENCE_AGE_MAX};
use coterie_common::wire::message::{BallotId, Reachability, ReachabilityProposal, VoteReply};
use coterie_common::{Backoff, Instant, MemberId};

use super::deaths::{DEATHS_WAIT, Deaths};
use crate::core::ballot::{Ballot, BallotNumbers, Verdict};
use crate::core::coalesce::Coalescer;
use crate::core::context::Context;
use crate::core::entry::{Body, ReachabilityRecord};
use crate::core::registry::Registry;

/// The first and the longest pause between the probes of a marked member that no peer or seed suspects any more.
const CLEARING_BACKOFF: Knob<(Duration, Duration)> =
    Knob::new("CLEARING_BACKOFF", (Duration::from_millis(250), Duration::from_secs(4)));

/// How long a mark that withdraws no instance waits after a broken connection. A witness usually proves the exit within
/// this time, and the crash then costs one entry.
const WITNESS_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(crate) struct ReachabilityBallots {
    /// The ballots that have not timed out. Rounds may overlap, so that the vote of a distant seed still counts.
    open: BTreeMap<(MemberId, BallotId), (Reachability, Ballot)>,
    /// The ballots of `open` that have passed, each with the time from which it may get an entry.
    passed: BTreeMap<(MemberId, BallotId), Instant>,
    /// The members with a proposed change, and until when no other is proposed.
    proposed: BTreeMap<MemberId, Instant>,
    /// When each marked member is probed next.
    clearing: BTreeMap<MemberId, (Instant, Backoff)>,
    /// The schedule of the entries.
    entries: Coalescer,
}

impl ReachabilityBallots {
    /// Counts a yes vote on `change`. The first vote for a mark opens its ballot.
    pub(crate) fn count_vote(
        &mut self,
        cx: &Context,
        registry: &Registry,
        deaths: &Deaths,
        change: Reachability,
        reply: VoteReply,
    ) {
        let key = (change.member, reply.vote.ballot);
        if change != registry.marks().next_change(change.member)
            || reply.rejection.is_some()
            || reply.vote.finding.is_dead() != Some(!change.is_reachable)
        {
            return;
        }
        if !change.is_reachable && deaths.is_current_round(change.member, reply.vote.ballot) {
            self.open.entry(key).or_insert_with(|| (change, new_ballot(cx, registry, change.member)));
        }
        if let Some((_, ballot)) = self.open.get_mut(&key).filter(|(subject, _)| *subject == change)
            && ballot.vote(cx.now, reply)
            && ballot.verdict(cx.now) == Verdict::Passed
        {
            let waits = !change.is_reachable
                && !deaths.is_undecided_on_silence(change.member)
                && !registry.has_instances(change.member);
            self.passed.entry(key).or_insert(if waits { cx.now + WITNESS_TIME } else { cx.now });
        }
    }

    /// Proposes the ballots that have passed. A mark is left out if the member is about to be removed or was found alive.
    pub(crate) fn propose_passed(&mut self, cx: &mut Context, registry: &Registry, deaths: &Deaths) {
        let age_max = cx.config.timeouts().scale(EVIDENCE_AGE_MAX.get());
        let (each, max) = DEATHS_WAIT.get();
        if self.passed.values().all(|from| cx.now < *from)
            || !self.entries.try_send(cx.now, each, max.min(age_max / 4), registry.members().len())
        {
            return;
        }
        let mut records = Vec::new();
        for (key @ (member, id), _) in self.passed.extract_if(.., |_, from| *from <= cx.now) {
            let Some((change, ballot)) = self.open.remove(&key) else { continue };
            if change == registry.marks().next_change(member)
                && (change.is_reachable || deaths.is_undecided(member))
                && ballot
                    .oldest_evidence()
                    .is_some_and(|from| cx.now.since(from) <= cx.evidence_age_max(member.address))
                && !self.proposed.contains_key(&member)
            {
                self.proposed.insert(member, cx.now + cx.ballot_time(member.address));
                records.push(ReachabilityRecord { change, ballot: id, votes: ballot.votes() });
            }
        }
        for part in records.chunks(DEATHS_PER_ENTRY_MAX) {
            cx.propose(Body::Reachability(part.to_vec()));
        }
    }

    /// Forgets the proposal of an entry that was applied, or will never be.
    pub(crate) fn resolve(&mut self, records: &[ReachabilityRecord]) {
        for record in records {
            self.proposed.remove(&record.change.member);
        }
    }

    /// Drops what has timed out, and opens at most `limit` ballots on clearing a mark.
    ///
    /// A member with an open death ballot is skipped, because the seeds probe it anyway. They reject that ballot if it answers.
    #[must_use]
    pub(crate) fn poll_clearing(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        deaths: &Deaths,
        limit: usize,
    ) -> Vec<ReachabilityProposal> {
        self.open.retain(|_, (_, ballot)| cx.now < ballot.ends());
        self.proposed.retain(|_, until| cx.now < *until);
        self.clearing
            .retain(|member, _| registry.marks().is_unreachable(*member) && !deaths.is_open(*member));
        let mut proposals = Vec::new();
        for member in registry.marks().unreachable().filter(|member| !deaths.is_open(*member)) {
            let (first, longest) = CLEARING_BACKOFF.get();
            let (due, backoff) =
                self.clearing.entry(member).or_insert((cx.now, Backoff::new(first, longest)));
            if *due <= cx.now && proposals.len() < limit {
                *due = cx.now + backoff.next_delay();
                let (ballot, change) = (numbers.next(), registry.marks().next_change(member));
                self.open.insert((member, ballot), (change, new_ballot(cx, registry, member)));
                proposals.push(ReachabilityProposal { ballot, change });
            }
        }
        proposals
    }

    /// Opens a ballot on clearing the mark of a member that has shown a sign of life, unless one has just opened.
    #[must_use]
    pub(crate) fn open_clearing(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        member: MemberId,
    ) -> Option<ReachabilityProposal> {
        let change = registry.marks().next_change(member);
        let new = new_ballot(cx, registry, member);
        let own = self
            .open
            .range((member, BallotId { term: 0, number: 0 })..)
            .take_while(|((id, _), _)| *id == member);
        let last = own.map(|(_, open)| open).filter(|(subject, _)| *subject == change).last();
        if !change.is_reachable
            || last.is_some_and(|(_, last)| new.ends().since(last.ends()) < CLEARING_BACKOFF.get().0)
        {
            return None;
        }
        let ballot = numbers.next();
        self.open.insert((member, ballot), (change, new));
        Some(ReachabilityProposal { ballot, change })
    }

    /// Returns the number of open ballots.
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns when the passed ballots may be proposed.
    pub(super) fn deadline(&self) -> Instant {
        let first = self.passed.values().min();
        first.map_or(self.entries.deadline(), |from| self.entries.next().max(*from))
    }
}

fn new_ballot(cx: &Context, registry: &Registry, member: MemberId) -> Ballot {
    Ballot::new(registry.voter_sets().to_vec(), cx.now + cx.ballot_time(member.address))
}
