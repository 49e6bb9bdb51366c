//! The planner from cluster version 6.
//!
//! It balances *loads*. A candidate's load is the number of shards that count toward its share:
//!
//! - the shards that it keeps, except declined ones;
//! - the declined shards whose home it is, even if another candidate owns them;
//! - the shards of an unreachable candidate with its name, if it joined after that one was marked.
//!
//! Unreachable candidates take no part while a reachable one exists. They keep their shards, and the others divide the rest.
//!
//! From version 7, a name that has recently failed claims no extra shard, and gets a free one last. A single failure
//! does not count if all names have failed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coterie_common::state::rendezvous::ShardHash;
use coterie_common::state::shard_group::CandidateId;

use super::declines::Declines;
use super::{Candidate, Group};
use crate::core::registry::record_store::EntryContext;
use crate::core::registry::replay::Rule;

/// A candidate that may get shards.
struct Participant<'a> {
    id: CandidateId,
    candidate: &'a mut Candidate,
    load: usize,
    /// The part of the load that unreachable namesakes own.
    inherited: usize,
    /// The highest ranks get the shards that do not divide evenly. The order differs by group, so small groups spread.
    rank: (u64, u64),
    /// The recent failures of its name. Each unreachable namesake counts as one.
    failures: u32,
}

impl Participant<'_> {
    /// Returns the order in which equal loads get a free shard, highest first.
    fn priority(&self) -> (Reverse<u32>, (u64, u64)) {
        (Reverse(self.failures), self.rank)
    }
}

struct Planner<'a> {
    /// Ordered by ID.
    participants: Vec<Participant<'a>>,
    declines: &'a mut Declines,
    /// The position of the participant that keeps each declined shard, if one does.
    holders: BTreeMap<u32, usize>,
    entry: EntryContext<'a>,
    is_changed: bool,
}

/// Grants the free shards and requests releases. Returns whether it changed a shard.
pub(super) fn plan(group: &mut Group, name: &str, entry: EntryContext<'_>) -> bool {
    let Group { candidates, declines, unowned, previous_owners, failed_names, .. } = group;
    let is_marked = |id: &CandidateId| entry.marks.is_unreachable(id.member);
    let has_reachable = candidates.iter().any(|(id, it)| !it.is_withdrawing && !is_marked(id));
    let active = candidates.iter_mut().filter(|(_, it)| !it.is_withdrawing);
    let (excluded, included): (Vec<_>, Vec<_>) = active.partition(|(id, _)| has_reachable && is_marked(id));
    let salt = ShardHash::of_group(name);
    let mut marked = BTreeMap::<u64, u32>::new();
    for (_, candidate) in excluded.iter().filter(|_| Rule::StablePlacement.applies_at(entry.version)) {
        *marked.entry(candidate.hash).or_default() += 1;
    }
    let participants = included.into_iter().map(|(id, candidate)| {
        let among_namesakes = salt.score(id.member.incarnation.0.rotate_left(32) ^ id.number);
        let rank = (salt.score(candidate.hash), among_namesakes);
        let failures = failed_names
            .count(candidate.hash)
            .saturating_add(marked.get(&candidate.hash).copied().unwrap_or(0));
        Participant { id: *id, load: candidate.kept.len(), inherited: 0, rank, failures, candidate }
    });
    let mut participants: Vec<_> = participants.collect();
    let excused = participants.iter().map(|it| it.failures).fold(1, u32::min);
    participants.iter_mut().for_each(|it| it.candidate.claims_remainder &= it.failures <= excused);
    let mut planner = Planner { participants, declines, holders: BTreeMap::new(), entry, is_changed: false };
    planner.count_declined();
    if !planner.participants.is_empty() {
        let frozen: usize = excluded.iter().map(|(id, candidate)| planner.inherit(**id, candidate)).sum();
        planner.place_free(unowned);
        if has_reachable {
            planner.restore_balance(previous_owners.len() - frozen, previous_owners);
        }
        planner.route_declined(unowned);
    }
    planner.forget_settled();
    planner.is_changed
}

impl Planner<'_> {
    fn position(&self, id: CandidateId) -> Option<usize> {
        self.participants.binary_search_by_key(&id, |it| it.id).ok()
    }

    /// Moves each declined shard from the load of its owner to that of its home. If the home is gone, the owner becomes it.
    fn count_declined(&mut self) {
        if self.declines.is_empty() {
            return;
        }
        for (position, participant) in self.participants.iter_mut().enumerate() {
            for shard in participant.candidate.kept.keys().filter(|it| self.declines.0.contains_key(it)) {
                self.holders.insert(*shard, position);
                participant.load -= 1;
            }
        }
        for (shard, declined) in &mut self.declines.0 {
            let home =
                declined.home.and_then(|id| self.participants.binary_search_by_key(&id, |it| it.id).ok());
            let home = home.or_else(|| self.holders.get(shard).copied());
            declined.home = home.map(|position| self.participants[position].id);
            home.into_iter().for_each(|position| self.participants[position].load += 1);
        }
    }

    /// Returns the number of shards that an unreachable candidate keeps out of the balance. It adds them to the load of a
    /// namesake that joined after the mark, because that is probably the same worker after a restart.
    fn inherit(&mut self, id: CandidateId, unreachable: &Candidate) -> usize {
        let has_home = |shard: &&u32| self.declines.0.get(shard).is_some_and(|it| it.home.is_some());
        let frozen = unreachable.kept.len() - unreachable.kept.keys().filter(has_home).count();
        let marked_at = self.entry.marks.changed_at(id.member).0;
        let successors = self.participants.iter_mut().filter(|it| {
            frozen > 0 && it.candidate.hash == unreachable.hash && it.id.member.incarnation.0 > marked_at
        });
        if let Some(successor) = successors.min_by_key(|it| it.inherited) {
            successor.inherited += frozen;
            successor.load += frozen;
        }
        frozen
    }

    /// Grants the free shards. A declined one only gets a home, unless it has one.
    fn place_free(&mut self, unowned: &mut BTreeMap<u32, u64>) {
        let is_placed = |shard: &u32| self.declines.0.get(shard).is_some_and(|it| it.home.is_some());
        let free: Vec<u32> = unowned.keys().copied().filter(|shard| !is_placed(shard)).collect();
        for (shard, position) in self.distribute(&free) {
            match self.declines.0.get_mut(&shard) {
                Some(declined) => declined.home = Some(self.participants[position].id),
                None => self.grant(shard, position, unowned),
            }
        }
    }

    fn grant(&mut self, shard: u32, position: usize, unowned: &mut BTreeMap<u32, u64>) {
        unowned.remove(&shard);
        self.participants[position].candidate.kept.insert(shard, self.entry.index);
        self.is_changed = true;
    }

    /// Adds each of `shards` to one of the lowest loads, and returns it with the position of that participant.
    fn distribute(&mut self, shards: &[u32]) -> Vec<(u32, usize)> {
        let all = &mut self.participants;
        let mut placed = Vec::with_capacity(shards.len());
        // Each of these gets one shard before any gets a second.
        let mut least_loaded: Vec<usize> = Vec::new();
        for (done, shard) in shards.iter().enumerate() {
            if least_loaded.is_empty() {
                let least = all.iter().map(|it| it.load).min();
                least_loaded.extend((0..all.len()).filter(|it| Some(all[*it].load) == least));
                let remaining = shards.len() - done;
                if least_loaded.len() > remaining {
                    least_loaded.sort_by_key(|it| Reverse(all[*it].priority()));
                    least_loaded.truncate(remaining);
                }
            }
            let hash = ShardHash::of(*shard);
            let best =
                (0..least_loaded.len()).max_by_key(|it| hash.score(all[least_loaded[*it]].candidate.hash));
            if let Some(position) = best.map(|best| least_loaded.swap_remove(best)) {
                all[position].load += 1;
                placed.push((*shard, position));
            }
        }
        placed
    }

    /// Returns the equal share and the remainder, if the participants divide `shards` beside what they have inherited.
    fn share(&self, shards: usize) -> (usize, usize) {
        let mut inherited: Vec<usize> =
            self.participants.iter().map(|it| it.inherited).filter(|it| *it > 0).collect();
        inherited.sort_unstable();
        let (mut total, mut count) = (shards + inherited.iter().sum::<usize>(), self.participants.len());
        // An inheritance cannot be shed, so a participant whose inheritance exceeds the share is left out.
        while let Some(largest) = inherited.pop_if(|largest| *largest > total / count) {
            total -= largest;
            count -= 1;
        }
        (total / count, total % count)
    }

    /// Returns the positions of the participants that may have one shard more than `share`.
    ///
    /// These are the ones that have it already, and a newcomer that claims one and outranks enough of them. It competes only
    /// if it outranks everyone without an extra shard, because the released shard would otherwise go to a third candidate.
    fn remainder_holders(&self, share: usize, remainder: usize) -> Vec<usize> {
        let all = &self.participants;
        let without = all.iter().filter(|it| it.load <= share && !it.candidate.claims_remainder);
        let best_without = without.map(Participant::priority).max();
        let competes = |it: &Participant<'_>| {
            it.inherited <= share
                && (it.load > share || it.candidate.claims_remainder && Some(it.priority()) > best_without)
        };
        let mut holders: Vec<usize> = (0..all.len()).filter(|it| competes(&all[*it])).collect();
        holders.sort_by_key(|it| Reverse(all[*it].rank));
        holders.truncate(remainder);
        holders
    }

    /// Requests the releases after which the loads can differ by at most one. Declined shards only change their home.
    fn restore_balance(&mut self, shards: usize, previous_owners: &[u64]) {
        let (share, remainder) = self.share(shards);
        let mut quotas = vec![share; self.participants.len()];
        self.remainder_holders(share, remainder).into_iter().for_each(|position| quotas[position] += 1);
        let is_over = |it: &Participant<'_>, quota: usize| it.load > quota.max(it.inherited);
        let mut homeless = Vec::new();
        for (shard, declined) in &self.declines.0 {
            if let Some(home) = declined.home.and_then(|id| self.position(id))
                && is_over(&self.participants[home], quotas[home])
            {
                self.participants[home].load -= 1;
                homeless.push(*shard);
            }
        }
        let neediest = self.participants.iter().min_by_key(|it| (it.load, Reverse(it.rank)));
        let receiver = neediest.map_or(0, |it| it.candidate.hash);
        let suits_receiver = |shard: &u32| {
            (previous_owners[*shard as usize] == receiver, ShardHash::of(*shard).score(receiver))
        };
        for (participant, quota) in
            self.participants.iter_mut().zip(quotas).filter(|(it, quota)| is_over(it, *quota))
        {
            let kept = participant.candidate.kept.keys().copied();
            let mut own: Vec<u32> = kept.filter(|shard| !self.declines.0.contains_key(shard)).collect();
            own.sort_by_cached_key(suits_receiver);
            for shard in own.into_iter().skip(quota.saturating_sub(participant.inherited)) {
                participant.candidate.request_release(shard, self.entry.index, self.entry.at);
                participant.load -= 1;
                self.is_changed = true;
            }
        }
        for (shard, position) in self.distribute(&homeless) {
            let home = Some(self.participants[position].id);
            self.declines.0.entry(shard).and_modify(|declined| declined.home = home);
        }
    }

    /// Moves each declined shard toward its home, or toward another candidate while the home declines it.
    fn route_declined(&mut self, unowned: &mut BTreeMap<u32, u64>) {
        let counts = self.declines.counts();
        let declined_by: Vec<usize> = self
            .participants
            .iter()
            .map(|it| counts.get(&it.id).map_or(0, |count| *count as usize))
            .collect();
        for (shard, declined) in self.declines.0.clone() {
            let accepts = |position: &usize| !declined.by.contains(&self.participants[*position].id);
            let home = declined.home.and_then(|id| self.position(id)).filter(accepts);
            if let Some(holder) = self.holders.get(&shard).copied() {
                let Participant { id, .. } = self.participants[holder];
                let must_release = !accepts(&holder) || home.is_some_and(|home| home != holder);
                if must_release && !self.entry.marks.is_unreachable(id.member) {
                    self.participants[holder].candidate.request_release(
                        shard,
                        self.entry.index,
                        self.entry.at,
                    );
                    self.holders.remove(&shard);
                    self.is_changed = true;
                }
            } else if unowned.contains_key(&shard) {
                // A candidate whose work has failed on all its shards comes last.
                let burden = |position: &usize| {
                    let (kept, declined) =
                        (self.participants[*position].candidate.kept.len(), declined_by[*position]);
                    (kept == 0 && declined > 0, kept + declined, Reverse(self.participants[*position].rank))
                };
                let others = (0..self.participants.len()).filter(|_| declined.may_be_lent()).filter(accepts);
                if let Some(position) = home.or_else(|| others.min_by_key(burden)) {
                    self.grant(shard, position, unowned);
                    self.holders.insert(shard, position);
                }
            }
        }
    }

    /// Forgets the shards that no candidate declines, unless they must still return to their home.
    fn forget_settled(&mut self) {
        self.declines.0.retain(|shard, declined| {
            let holder = self.holders.get(shard).map(|position| self.participants[*position].id);
            !declined.by.is_empty() || declined.home.is_some_and(|home| Some(home) != holder)
        });
    }
}
