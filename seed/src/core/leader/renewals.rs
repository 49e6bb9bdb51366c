//! Ballots on whether a member's new token has expired.
//!
//! A ballot has no timer. The member repeats its request, and the leader then asks the seeds that have not voted.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::{REGISTRATION_TIME_MAX, RENEWAL_BALLOTS_MAX};
use coterie_common::wire::message::{Renewal, SeedId};
use coterie_common::{Instant, MemberId, Signature};

use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::tally::VoteTally;

/// The open ballots, at most one per member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals(BTreeMap<MemberId, RenewalBallot>);

#[derive(Clone, Debug)]
struct RenewalBallot {
    renewal: Box<Renewal>,
    /// The seed that passed on the last request.
    via: SeedId,
    /// The votes, which count against the current voters. A seed that has voted no is asked again.
    tally: VoteTally<Signature>,
    /// When the votes are too old to count.
    ends_at: Instant,
}

impl Renewals {
    /// Opens or continues the ballot on `renewal`. Returns the voters that have not voted yes, or none if too many
    /// ballots are open.
    #[must_use]
    pub(crate) fn open(
        &mut self,
        now: Instant,
        registry: &Registry,
        renewal: &Renewal,
        via: SeedId,
    ) -> BTreeSet<SeedId> {
        let is_replaced = |open: &Renewal| open.member == renewal.member && open != renewal;
        self.0.retain(|_, open| now < open.ends_at && !is_replaced(&open.renewal));
        if self.0.len() >= RENEWAL_BALLOTS_MAX && !self.0.contains_key(&renewal.member) {
            return BTreeSet::new();
        }
        let open = self.0.entry(renewal.member).or_insert_with(|| RenewalBallot {
            renewal: Box::new(renewal.clone()),
            via,
            tally: VoteTally::default(),
            ends_at: now + REGISTRATION_TIME_MAX.get(),
        });
        open.via = via;
        open.tally.lacks_yes_from(registry.voter_sets())
    }

    /// Counts the vote of `seed`, and proposes the entry if it completes a majority. If no majority is possible any
    /// more, returns the renewal and the seed that waits for the answer.
    #[must_use]
    pub(crate) fn count_vote(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        (member, sequence): (MemberId, u64),
        seed: SeedId,
        vote: Option<Signature>,
    ) -> Option<(Box<Renewal>, SeedId)> {
        let open =
            self.0.get_mut(&member).filter(|it| it.renewal.sequence == sequence && cx.now < it.ends_at)?;
        match vote {
            Some(vote) if registry.is_renewal_vote(&open.renewal, seed, &vote) => {
                open.tally.yes.insert(seed, vote);
            }
            Some(_) => return None,
            None => _ = open.tally.no.insert(seed, ()),
        }
        if open.tally.has_passed(registry.voter_sets()) {
            let RenewalBallot { renewal, tally, .. } = self.0.remove(&member)?;
            cx.propose(Body::Renewal { renewal, votes: tally.yes });
        } else if open.tally.has_failed(registry.voter_sets()) {
            return self.0.remove(&member).map(|open| (open.renewal, open.via));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, SecretKey, Timestamp, Token};

    use super::*;

    #[test]
    fn full_table_continues_only_open_ballots() {
        let mut registry = Registry::default();
        registry.set_voter_sets(1, vec![[SeedId(0)].into()]);
        let key = SecretKey::from_bytes([1; 32]);
        let member = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut renewal = Renewal::new(&key, member, 1, Token::signed(&key, 1, Timestamp::default(), 1));
        let mut ballots = Renewals::default();
        let mut requests_votes = |now, number: usize| {
            renewal.member.incarnation = Incarnation(number as u64);
            !ballots.open(now, &registry, &renewal, SeedId(0)).is_empty()
        };
        assert!((1..=RENEWAL_BALLOTS_MAX).all(|number| requests_votes(Instant::START, number)));
        assert!(!requests_votes(Instant::START, RENEWAL_BALLOTS_MAX + 1));
        assert!(requests_votes(Instant::START, 1));
        assert!(requests_votes(Instant::START + REGISTRATION_TIME_MAX.get(), RENEWAL_BALLOTS_MAX + 1));
    }
}
