//! The leader's work: join, death, lapse and reachability ballots, members' own requests, and seed changes.
//!
//! A plain Raft leader orders the requests that it receives. This leader first has the seeds probe and vote on each
//! join and death. It proposes leaves, tag changes and seed changes without a ballot.
//!
//! The state is reset at each election, so votes never carry over to another term. The forwarding seeds resend their
//! requests to the next leader.
//!
//! This module does not probe: the leader votes through `voter`, like every seed. It does not send answers either, but
//! returns them to `routes`.

mod ballot_limit;
mod death_ballot;
mod deaths;
mod holder_requests;
mod joiner_queue;
mod lapses;
mod own_requests;
mod pending_removals;
mod reachability;
mod registrations;
mod renewals;
mod reports;
mod seed_changes;

use coterie_common::wire::message::SeedId;
use coterie_common::{Instant, MemberId};

pub(crate) use ballot_limit::BallotLimit;
pub(crate) use death_ballot::Report;
pub(crate) use deaths::{ClosedBallot, Suspicion};
pub(crate) use registrations::{RegistrationOutcome, RegistrationStart};
pub(crate) use reports::too_many_votes;
pub(crate) use seed_changes::{SeedChangeStart, check as check_seed_change};

use deaths::Deaths;
use lapses::Lapses;
use own_requests::OwnRequests;
use pending_removals::PendingRemovals;
use reachability::ReachabilityBallots;
use registrations::Registrations;
use seed_changes::SeedChanges;

use crate::core::ballot::{BallotNumbers, Proposal};
use crate::core::registry::Registry;

/// The ballots and requests in progress while this seed leads. `routes` calls the parts directly. The methods here are
/// those that span several parts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// The generator of ballot IDs. It survives a leader change within the same term.
    pub(crate) numbers: BallotNumbers,
    pub(crate) registrations: Registrations,
    pub(crate) deaths: Deaths,
    pub(crate) lapses: Lapses,
    pub(crate) holder_requests: holder_requests::HolderRequests,
    pub(crate) reachability: ReachabilityBallots,
    pub(crate) pending_removals: PendingRemovals,
    pub(crate) own_requests: OwnRequests,
    pub(crate) renewals: renewals::Renewals,
    pub(crate) seed_changes: SeedChanges,
}

impl Leader {
    /// Resets the state after a leader change. Ballot numbers restart only in a new term, so that no ID is reused. Open
    /// requests get no answer, because the forwarding seeds retry them.
    pub(crate) fn reset(&mut self, new_term: Option<u64>) {
        let numbers = new_term.map_or(self.numbers, BallotNumbers::for_term);
        // Removals proposed in this term may still be in the log.
        let pending_removals = std::mem::take(&mut self.pending_removals);
        let pending_removals = if new_term.is_none() { pending_removals } else { PendingRemovals::default() };
        *self = Leader { numbers, pending_removals, deaths: self.deaths.cleared(), ..Leader::default() };
    }

    /// Returns the proposals on which `seed` has not voted yet.
    pub(crate) fn proposals_to(&self, registry: &Registry, seed: SeedId) -> Vec<Proposal> {
        let registrations = self.registrations.proposals_to(registry, seed);
        registrations.into_iter().chain(self.deaths.proposals_to(registry, seed)).collect()
    }

    /// Returns whether a vote that some seed has cast may still remove `member`, by its death or by a join at its
    /// address. Also true while such a ballot waits for a retry, or the member could renew its lease forever. A
    /// proposed lapse counts as a removal.
    pub(crate) fn is_removal_pending(&self, member: MemberId) -> bool {
        self.pending_removals.contains(member)
            || self.deaths.is_open(member)
            || self.registrations.replaces(member)
    }

    /// Returns the earliest ballot deadline. Members' own requests and seed changes have none.
    pub(crate) fn deadline(&self) -> Instant {
        self.registrations.deadline().min(self.deaths.deadline()).min(self.reachability.deadline())
    }

    /// Panics if an invariant is violated.
    pub(crate) fn verify(&self, registry: &Registry, leads: bool) {
        self.registrations.verify();
        self.deaths.verify(registry);
        self.own_requests.verify();
        let ballots = self.registrations.len()
            + self.deaths.len()
            + self.lapses.len()
            + self.reachability.len()
            + self.own_requests.len();
        assert!(leads || ballots == 0, "a non-leader has {ballots} open ballots or requests");
    }
}
