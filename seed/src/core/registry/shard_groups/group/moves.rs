//! Describes how one entry has changed a group's shards, and why. The history keeps the result.

use std::collections::BTreeMap;

use coterie_common::history::{ShardsChange, UpdateKind};
use coterie_common::state::shard_group::CandidateId;
use coterie_common::{Epoch, MemberId};

use super::Group;

/// A member, and what its update has done. If the entry is no update, the member's own event is the cause.
type Cause = (MemberId, UpdateKind);

/// The shards that one entry has changed in the same way and for the same cause.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::core::registry) struct ShardMove {
    pub(in crate::core::registry) group: String,
    pub(in crate::core::registry) change: ShardsChange,
    pub(in crate::core::registry) shards: Vec<u32>,
    pub(in crate::core::registry) cause: Option<Cause>,
    /// The candidate that has got the shards or must release them, if it has a program.
    pub(in crate::core::registry) candidate: Option<CandidateId>,
}

/// The causes of the current entry's changes of one group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Causes {
    /// The first cause. It explains the shards that only the planner has moved.
    first: Option<Cause>,
    /// The shards that have lost their owner, each with the cause.
    freed: Vec<(u32, Cause)>,
}

impl Causes {
    pub(super) fn note(&mut self, member: MemberId, kind: UpdateKind) {
        self.first.get_or_insert((member, kind));
    }

    pub(super) fn note_freed(&mut self, shard: u32, member: MemberId, kind: UpdateKind) {
        self.note(member, kind);
        self.freed.push((shard, (member, kind)));
    }
}

impl Group {
    /// Appends the changes of the entry at `index` to `moves`, and forgets its causes.
    pub(in crate::core::registry::shard_groups) fn take_moves(
        &mut self,
        name: &str,
        index: u64,
        has_program: &dyn Fn(CandidateId) -> bool,
        moves: &mut Vec<ShardMove>,
    ) {
        let Causes { first, mut freed } = std::mem::take(&mut self.causes);
        if self.epoch != Epoch(index) {
            return;
        }
        freed.sort_unstable_by_key(|(shard, _)| *shard);
        let cause_of =
            |shard: u32| freed.binary_search_by_key(&shard, |it| it.0).ok().map(|it| freed[it].1).or(first);
        let mut shards = BTreeMap::<(ShardsChange, Option<Cause>, Option<CandidateId>), Vec<u32>>::new();
        let mut add =
            |change, cause, named, shard| shards.entry((change, cause, named)).or_default().push(shard);
        for (shard, _) in self.unowned.iter().filter(|(_, freed)| **freed == index) {
            add(ShardsChange::Unowned, cause_of(*shard), None, *shard);
        }
        for (id, candidate) in &self.candidates {
            // The candidates of one member share an event, unless they have programs.
            let named = Some(*id).filter(|id| has_program(*id));
            let releasing = candidate.releasing.iter().map(|(shard, it)| (shard, &it.token));
            for (shard, _) in candidate.kept.iter().chain(releasing).filter(|(_, token)| **token == index) {
                add(ShardsChange::Granted(id.member), cause_of(*shard), named, *shard);
            }
            for (shard, _) in candidate.releasing.iter().filter(|(_, it)| it.requested == index) {
                add(ShardsChange::Requested(id.member), first, named, *shard);
            }
        }
        moves.extend(shards.into_iter().map(|((change, cause, candidate), mut shards)| {
            shards.sort_unstable();
            ShardMove { group: name.to_owned(), change, shards, cause, candidate }
        }));
    }
}
