//! From a balanced state, one join or departure moves shards only to or from that member. Without one, no shard moves.
//!
//! The check of a group pauses until its next balanced state if a second change overlaps the first, if a change meets
//! an unreachable candidate, or if an application releases a shard without a request. A state with an
//! unreachable candidate does not count as balanced, because a shard may return when the mark ends.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::state::shard_group::CandidateId;
use coterie_common::{Instant, MemberId};

use crate::check::candidacies::Candidacies;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::{LoggedGroup, LoggedGroups, Truth};

#[derive(Default)]
pub(super) struct ShardMoves {
    candidacies: Candidacies,
    /// The groups before the entry that is being committed.
    before: LoggedGroups,
    /// The groups that are being checked, each with the member that has joined or departed since it was balanced.
    checked: BTreeMap<String, Option<MemberId>>,
    /// The releases without a request, by group, shard and token.
    unasked: BTreeSet<(String, u32, u64)>,
    /// Whether a restore or a recovery has lost entries. An application may then follow a request that the log lacks.
    is_restored: bool,
}

/// Returns the candidates that take shards.
fn takers(group: &LoggedGroup) -> BTreeSet<CandidateId> {
    group.candidates.iter().filter(|it| !it.is_withdrawing).map(|it| it.id).collect()
}

impl ShardMoves {
    /// Checks an entry's changes to one group, or pauses the check of that group.
    fn check_group(
        &mut self,
        name: &str,
        before: &LoggedGroup,
        after: &LoggedGroup,
        truth: &Truth,
    ) -> Result<(), String> {
        let Some(earlier) = self.checked.remove(name) else { return Ok(()) };
        let (old, new) = (takers(before), takers(after));
        let changed: Vec<MemberId> =
            earlier.into_iter().chain(old.symmetric_difference(&new).map(|it| it.member)).collect();
        let mover = changed.first().copied();
        if changed.iter().any(|member| Some(*member) != mover) || (earlier.is_some() && old != new) {
            return Ok(());
        }
        let is_marked = |id: &CandidateId| truth.registry().marks().is_unreachable(id.member);
        if after.has_declines || (mover.is_some() && new.iter().any(is_marked)) {
            return Ok(());
        }
        let successor = |shard| after.table.owner(shard).map(|it| (it.candidate.member, it.token));
        let ended = || {
            before
                .table
                .owners()
                .filter(|(shard, it)| successor(*shard) != Some((it.candidate.member, it.token)))
        };
        let is_unasked = ended().any(|(shard, it)| {
            self.unasked.contains(&(name.to_owned(), shard, it.token))
                || (self.is_restored && !it.is_release_requested && new.contains(&it.candidate))
        });
        if is_unasked {
            return Ok(());
        }
        for (shard, owner) in ended() {
            let (from, to) = (owner.candidate.member, successor(shard).map(|(member, _)| member));
            if mover.is_none_or(|mover| from != mover && to != Some(mover)) {
                return Err(format!(
                    "shard {shard} of {name} moved from {from} to {to:?} after a change of {mover:?}"
                ));
            }
        }
        self.checked.insert(name.to_owned(), mover);
        Ok(())
    }
}

impl Invariant for ShardMoves {
    fn name(&self) -> &'static str {
        "shard_moves"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::ShardsReleased { id, shards } => {
                let released =
                    shards.iter().filter_map(|(shard, token)| self.candidacies.holding(id, *shard, *token));
                let unasked = released.filter(|it| !it.is_requested && it.lost_with.is_none());
                self.unasked.extend(unasked.map(|it| (it.group.clone(), it.shard, it.token)));
            }
            Observed::Committing { .. } => self.before.clone_from(truth.shard_groups()),
            Observed::Committed { .. } => {
                let before = std::mem::take(&mut self.before);
                // An heir releases the shards that no program reclaims.
                if let Some((_, heir)) = truth.last_inheritance() {
                    for (name, group) in truth.shard_groups() {
                        let inherited = group.table.owners().filter(|(_, it)| it.candidate.member == heir);
                        self.unasked.extend(inherited.map(|(shard, it)| (name.clone(), shard, it.token)));
                    }
                }
                self.checked.retain(|name, _| truth.shard_groups().contains_key(name));
                for (name, after) in truth.shard_groups() {
                    match before.get(name).filter(|before| before.table.count() == after.table.count()) {
                        Some(before) => self.check_group(name, before, after, truth)?,
                        None => drop(self.checked.remove(name)),
                    }
                    let marks = truth.registry().marks();
                    let is_marked = after.candidates.iter().any(|it| marks.is_unreachable(it.id.member));
                    if after.is_balanced() && !is_marked {
                        self.checked.insert(name.clone(), None);
                    }
                }
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.checked.clear();
                self.is_restored = true;
            }
            Observed::Recovered => self.checked.clear(),
            _ => {}
        }
        self.candidacies.observe(observed);
        Ok(())
    }
}
