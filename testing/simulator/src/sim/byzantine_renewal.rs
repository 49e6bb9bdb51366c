//! A leader that helps the Byzantine peer to have an expired token recorded. The entry must have no effect.

use coterie_common::wire::message::{Renewal, SeedId};
use coterie_common::{Timestamp, Token};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;

use super::Simulation;
use super::byzantine::BYZANTINE;
use crate::plan::injected_bug::InjectedBug;

impl Simulation {
    /// Returns the entry that a leader appends before a renewal. The leader signs every vote with its own key.
    pub(super) fn forge_renewal(&self, leader: usize, entry: &Entry) -> Option<Entry> {
        let registry = self.checker.truth().registry();
        // With fewer voters, the leader's own vote could become a majority before the entry is applied.
        if !matches!(entry.body, Body::Renewal { .. }) || registry.voters().len() < 3 {
            return None;
        }
        let (own, cluster, peer) =
            (self.key_of(leader)?, registry.cluster()?, self.peers[BYZANTINE].core.as_ref()?);
        let expired = Token::signed(&own, 0, Timestamp::default(), Token::REUSABLE);
        let renewal = Box::new(Renewal::new(&peer.key(), peer.member()?, u64::MAX, expired));
        let vote = |seed: SeedId| {
            // Using the real keys simulates seeds that do not verify signatures.
            let is_stolen = self.plan.injected_bug == Some(InjectedBug::LeaderForgesRenewals);
            let theirs = self.seeds.iter().position(|it| it.id == seed).filter(|_| is_stolen);
            let key = theirs.and_then(|index| self.key_of(index));
            (seed, renewal.vote(cluster, key.as_ref().unwrap_or(&own)))
        };
        let votes = registry.voters().into_iter().map(vote).collect();
        Some(Entry::new(Body::Renewal { renewal, votes }).with_timestamp(entry.at))
    }
}
