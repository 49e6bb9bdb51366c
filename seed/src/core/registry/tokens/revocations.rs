//! Revocation of members and tokens. It takes effect once operators have requested it at a majority of the seeds.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::REVOCATIONS_KEPT;
use coterie_common::wire::message::{Revocation, Revoked, SeedId};
use coterie_common::{Change, Ending, Epoch, Event, RejectReason, Timestamp};

use crate::core::entry::Applied;
use crate::core::registry::{Registry, rejected};

/// Records one seed's support for a revocation, and executes the revocation if that completes a majority.
pub(in crate::core::registry) fn apply(
    registry: &mut Registry,
    index: u64,
    at: Timestamp,
    revocation: &Revocation,
    changes: &mut Vec<Change>,
) -> Applied {
    let seed = revocation.seed;
    let revoked = revocation.revoked;
    let key = registry.seeds.get(&seed).and_then(|record| record.key);
    let is_signed = |(cluster, key)| revocation.is_signed_by(cluster, key);
    if !registry.cluster.zip(key).is_some_and(is_signed) {
        return rejected(RejectReason::NotAllowed, "the revocation is not signed by the seed that it names");
    }
    if let Some(id) = revoked.member()
        && registry.member(id).is_none()
    {
        return Applied::Rejected(RejectReason::NotMember.into());
    }
    let place = registry.revocations.iter().position(|(other, _)| *other == revoked);
    let mut supporters =
        place.and_then(|place| registry.revocations.remove(place)).map_or_else(BTreeSet::new, |it| it.1);
    supporters.insert(seed);
    if registry.voters.missing(&supporters) > 0 {
        registry.revocations.push_back((revoked, supporters));
        enforce_limit(registry, seed);
    } else {
        execute(registry, index, at, revoked, changes);
    }
    let max = max_per_seed(registry);
    assert!(max <= REVOCATIONS_KEPT, "one seed supports {max} pending revocations");
    Applied::RevocationRecorded
}

/// Returns the largest number of pending revocations that a single seed supports.
pub(in crate::core::registry) fn max_per_seed(registry: &Registry) -> usize {
    let mut counts = BTreeMap::<SeedId, usize>::new();
    for seed in registry.revocations.iter().flat_map(|(_, supporters)| supporters) {
        *counts.entry(*seed).or_default() += 1;
    }
    counts.into_values().max().unwrap_or(0)
}

/// Enforces the limit on the pending revocations of `seed`. The limit is per seed, so that one seed cannot evict the
/// revocations of another.
fn enforce_limit(registry: &mut Registry, seed: SeedId) {
    let Registry { revocations, seeds, .. } = registry;
    let count = revocations.iter().filter(|(_, supporters)| supporters.contains(&seed)).count();
    // Only one was added, so evicting the oldest is enough.
    if count > REVOCATIONS_KEPT
        && let Some((_, supporters)) =
            revocations.iter_mut().find(|(_, supporters)| supporters.contains(&seed))
    {
        supporters.remove(&seed);
    }
    // Also drop the revocations that only removed seeds support.
    revocations.retain(|(_, supporters)| supporters.iter().any(|seed| seeds.contains_key(seed)));
}

fn execute(registry: &mut Registry, index: u64, at: Timestamp, revoked: Revoked, changes: &mut Vec<Change>) {
    match revoked {
        Revoked::Token(token) => registry.revoke_token(token),
        Revoked::Member(id) => registry.revoke_tokens_of(id.address),
        Revoked::MemberOnly(id) => registry.bar(id.address, at),
    }
    if let Some(id) = revoked.member() {
        let ended = registry.remove_member(id.address, Epoch(index), Ending::Left);
        assert_eq!(ended, Some(id), "removed the wrong member");
        changes.push(Change { epoch: Epoch(index), event: Event::Left(id) });
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::{ClusterId, SeedId};
    use coterie_common::{Incarnation, MemberId, SecretKey, Token};

    use super::*;
    use crate::core::entry::{Body, Entry};
    use crate::core::registry::tests::{admit, secure_cluster};

    #[test]
    fn revocation_needs_a_majority() {
        let (mut registry, keys) = secure_cluster();
        admit(&mut registry, &keys);
        let member = registry.members().next().unwrap().id;
        let revoked = Revoked::Member(member);
        let mut revoke = |seed: u64, key: &SecretKey, revoked| {
            let revocation = Revocation::new(ClusterId([7; 16]), key, SeedId(seed), revoked);
            let index = registry.applied() + 1;
            let applied = registry.apply(index, &Entry::new(Body::Revoke(revocation))).applied;
            (
                applied == Applied::RevocationRecorded,
                registry.missing_to_revoke(revoked),
                registry.members().len(),
            )
        };
        assert_eq!(revoke(0, &keys[0], revoked), (true, 1, 1));
        assert_eq!(revoke(0, &keys[0], revoked), (true, 1, 1), "a seed counts once");
        assert_eq!(revoke(1, &keys[0], revoked), (false, 1, 1), "a seed cannot sign for another");
        let other = MemberId { incarnation: Incarnation(1), ..member };
        assert_eq!(revoke(1, &keys[1], Revoked::Member(other)), (false, 0, 1), "wrong incarnation");
        assert_eq!(revoke(1, &keys[1], revoked), (true, 0, 0));
        assert_eq!(revoke(2, &keys[2], revoked), (false, 0, 0), "already removed");
    }

    #[test]
    fn repeated_request_completes_a_revocation_after_the_voters_shrink() {
        let (mut registry, keys) = secure_cluster();
        admit(&mut registry, &keys);
        let revoked = Revoked::Member(registry.members().next().unwrap().id);
        let revocation = Revocation::new(ClusterId([7; 16]), &keys[0], SeedId(0), revoked);
        let entry = Entry::new(Body::Revoke(revocation));
        let state = |registry: &Registry| {
            let is_redundant = registry.is_revocation_redundant(SeedId(0), revoked);
            (is_redundant, registry.missing_to_revoke(revoked), registry.members().len())
        };
        registry.apply(registry.applied() + 1, &entry);
        assert_eq!(state(&registry), (true, 1, 1));
        registry.set_voter_sets(registry.applied() + 1, vec![[SeedId(0)].into()]);
        assert_eq!(state(&registry), (false, 1, 1), "the revocation has not taken effect");
        registry.apply(registry.applied() + 1, &entry);
        assert_eq!(state(&registry), (false, 0, 0));
    }

    #[test]
    fn pending_revocations_are_limited_per_seed() {
        let (mut registry, keys) = secure_cluster();
        let token = |number: u64| {
            let until = Timestamp::from_micros(9);
            Revoked::Token(Token::signed(&keys[0], number, until, 1).id())
        };
        let mut revoke = |seed: u64, number| {
            let key = &keys[seed as usize];
            let revocation = Revocation::new(ClusterId([7; 16]), key, SeedId(seed), token(number));
            registry.apply(registry.applied() + 1, &Entry::new(Body::Revoke(revocation)));
        };
        revoke(1, 1_000);
        for number in 0..=REVOCATIONS_KEPT as u64 {
            revoke(0, number);
        }
        let missing =
            [0, 1, REVOCATIONS_KEPT as u64, 1_000].map(|number| registry.missing_to_revoke(token(number)));
        assert_eq!(missing, [0, 1, 1, 1]);
    }
}
