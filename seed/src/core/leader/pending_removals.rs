//! Members whose removal was proposed in this term but is not applied yet.
//!
//! An entry with an unknown outcome stays here for the rest of the term, because it may still be in the log.

use std::collections::BTreeSet;

use coterie_common::MemberId;
use coterie_common::wire::message::{BallotId, Revocation, Revoked, SeedId};

use crate::core::entry::Body;

/// The proposed entries that remove a member or, under the same lease rules, end its campaigns.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingRemovals {
    /// Deaths, replacing joins and lapses, with the ballot that each came from.
    ballots: BTreeSet<(MemberId, BallotId)>,
    /// Revocations, with the seed that signed each.
    revocations: BTreeSet<(Revoked, SeedId)>,
}

impl PendingRemovals {
    /// Records that the entry of `ballot`, which removes `member`, is proposed.
    pub(super) fn insert(&mut self, member: MemberId, ballot: BallotId) {
        assert!(self.ballots.insert((member, ballot)), "ballot {ballot} removes {member} twice");
    }

    /// Records that `revocation` is proposed.
    pub(super) fn insert_revocation(&mut self, revocation: &Revocation) {
        if revocation.revoked.member().is_some() {
            self.revocations.insert((revocation.revoked, revocation.seed));
        }
    }

    /// Forgets an entry that was applied, or will never be.
    pub(crate) fn resolve(&mut self, body: &Body) {
        match body {
            Body::Deaths(records) => {
                for record in records {
                    self.ballots.remove(&(record.dead, record.ballot));
                }
            }
            Body::Join { ballot, joiner, replaces, .. } => {
                self.ballots.remove(&(MemberId { address: joiner.address, incarnation: *replaces }, *ballot));
            }
            Body::Revoke(Revocation { seed, revoked, .. }) => {
                self.revocations.remove(&(*revoked, *seed));
            }
            Body::Lapse { ballot, lapse, .. } => {
                self.ballots.remove(&(lapse.member, *ballot));
            }
            Body::Bootstrap { .. }
            | Body::SeedDirectory { .. }
            | Body::SeedAdd { .. }
            | Body::SeedRemove(_)
            | Body::SeedRemoveKeepingTokens(_)
            | Body::Own(_)
            | Body::SeedKey { .. }
            | Body::Secure(_)
            | Body::Lease(_)
            | Body::Holder { .. }
            | Body::Exit(_)
            | Body::LargeViews
            | Body::Reachability(_)
            | Body::Renewal { .. }
            | Body::Actor(_)
            | Body::Note(_)
            | Body::Upgrade(_) => {}
        }
    }

    /// Returns whether a proposed death, join or lapse concerns `member`.
    pub(super) fn contains(&self, member: MemberId) -> bool {
        let first = (member, BallotId { term: 0, number: 0 });
        self.ballots.range(first..).next().is_some_and(|(removed, _)| *removed == member)
    }

    /// Returns whether a revocation of `member` by `seed` is proposed.
    pub(crate) fn has_revocation(&self, seed: SeedId, member: MemberId) -> bool {
        Revoked::kinds_of(member).into_iter().any(|revoked| self.revocations.contains(&(revoked, seed)))
    }
}
