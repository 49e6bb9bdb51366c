//! Ballots on ending the campaigns of members whose lease has ended.
//!
//! Such a member cannot work, so its work moves without a probe. It stays a member until the seeds find it dead.
//!
//! A seed that has voted yes grants the member no lease until it has asked the leader, and that query cancels the
//! ballot. A yes vote therefore holds for as long as its ballot is open. Ballots need no timeout and no "no" votes: the
//! leader repeats the proposal to the seeds that have not voted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::wire::message::{BallotId, Lapse, LapseProposal, SeedId, Vote};
use coterie_common::{Instant, MemberId};

use super::pending_removals::PendingRemovals;
use crate::core::Counter;
use crate::core::ballot::BallotNumbers;
use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::tally::VoteTally;

/// The open ballots. Each concerns the leader of an election or a candidate in a shard group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lapses(BTreeMap<MemberId, LapseBallot>);

#[derive(Clone, Debug)]
struct LapseBallot {
    proposal: LapseProposal,
    /// The voters when the ballot opened. A vote says nothing about the grants of other voters.
    voters: Vec<BTreeSet<SeedId>>,
    tally: VoteTally<Vote>,
    /// When the proposal is sent next.
    send_at: Instant,
}

impl Lapses {
    /// Keeps one ballot open for each of `lapsed`, which has the length of each lease, and closes all others. Returns the proposals that are due, each with
    /// its receiver.
    #[must_use]
    pub(crate) fn poll(
        &mut self,
        cx: &Context,
        numbers: &mut BallotNumbers,
        registry: &Registry,
        pending_removals: &PendingRemovals,
        lapsed: &BTreeMap<MemberId, (Lapse, Duration)>,
    ) -> Vec<(SeedId, LapseProposal)> {
        self.0.retain(|member, open| {
            lapsed
                .get(member)
                .filter(|_| !pending_removals.contains(*member))
                .is_some_and(|(lapse, _)| open.is_current(registry, open.proposal.ballot, *lapse))
        });
        let mut due = Vec::new();
        for (lapse, lease) in lapsed.values().filter(|(lapse, _)| !pending_removals.contains(lapse.member)) {
            let open = self.0.entry(lapse.member).or_insert_with(|| LapseBallot {
                proposal: LapseProposal { ballot: numbers.next(), lapse: *lapse, commit: registry.applied() },
                voters: registry.voter_sets().to_vec(),
                tally: VoteTally::default(),
                send_at: cx.now,
            });
            if cx.now >= open.send_at {
                // A seed drops the proposal when it renews its grant. It gets another before that grant can end.
                open.send_at = cx.now + *lease / 2;
                let missing = open.tally.lacks_yes_from(&open.voters);
                due.extend(missing.into_iter().map(|seed| (seed, open.proposal)));
            }
        }
        due
    }

    /// Counts a yes vote on `lapse`, and proposes the entry if the vote completes a majority.
    pub(crate) fn count_vote(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        pending_removals: &mut PendingRemovals,
        lapse: Lapse,
        vote: Vote,
    ) {
        let ballot = vote.ballot;
        let open = self.0.get_mut(&lapse.member).filter(|open| open.is_current(registry, ballot, lapse));
        let Some(open) = open.filter(|_| registry.is_voter(vote.seed)) else {
            return cx.count(Counter::VotesOutOfPlace);
        };
        open.tally.yes.insert(vote.seed, vote);
        if open.tally.has_passed(&open.voters) {
            let votes = std::mem::take(&mut open.tally.yes).into_values().collect();
            self.0.remove(&lapse.member);
            pending_removals.insert(lapse.member, ballot);
            cx.propose(Body::Lapse { ballot, lapse, votes });
        }
    }

    /// Closes the ballot about `member` and discards its votes, because a seed is about to grant it a lease.
    pub(crate) fn cancel(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Returns when the next proposal must be repeated.
    pub(crate) fn next_resend(&self) -> Option<Instant> {
        self.0.values().map(|open| open.send_at).min()
    }

    /// Returns the number of open ballots.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl LapseBallot {
    /// Returns whether this is the ballot with that ID and subject, and its voters are still those of the cluster.
    fn is_current(&self, registry: &Registry, ballot: BallotId, lapse: Lapse) -> bool {
        (self.proposal.ballot, self.proposal.lapse) == (ballot, lapse) && self.voters == registry.voter_sets()
    }
}
