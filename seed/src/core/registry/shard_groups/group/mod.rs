//! The assignment of one group's shards to its candidates.
//!
//! A shard moves in two steps. The planner first requests its release, and names no successor. Once the owner has
//! released it, or is gone, the planner grants it to the candidate that keeps the fewest shards at that time. No state
//! of a move therefore outlives a participant.
//!
//! Every seed runs the planner on the same entries, so a change to it needs a new cluster version.

mod declines;
mod failed_names;
mod moves;
mod planner;
mod planner_v5;

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::GROUP_SHARDS_MAX;
use coterie_common::history::UpdateKind;
use coterie_common::state::shard_group::{
    Candidacy, CandidateId, CandidateSummary, Grant, GroupSummary, ShardChanges,
};
use coterie_common::wire::message::{GroupFailures, InheritedWork};
use coterie_common::{Epoch, EventLine, MemberId, Timestamp};
use serde::{Deserialize, Serialize};

pub(in crate::core::registry) use declines::Declines;
pub(in crate::core::registry) use failed_names::FailedNames;
pub(in crate::core::registry) use moves::ShardMove;

use crate::core::registry::record_store::EntryContext;
use crate::core::registry::replay::Rule;

/// One shard group. Each shard is in exactly one of `unowned` and the maps of the candidates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Group {
    shards: u32,
    /// The index of the entry that created the group, or that last changed an owner without a new token. A subscriber with an
    /// earlier epoch gets all owners again.
    created: Epoch,
    /// The index of the entry that last changed a shard.
    epoch: Epoch,
    candidates: BTreeMap<CandidateId, Candidate>,
    /// The shards without an owner, each with the index of the entry that freed it.
    unowned: BTreeMap<u32, u64>,
    /// The hash of each shard's previous owner, or 0. A member that restarts gets those shards back first.
    previous_owners: Vec<u64>,
    /// When the last candidate failed.
    empty_since: Option<Timestamp>,
    /// Empty below version 6. The encoding of this type is released, so they have a section of their own.
    #[serde(skip)]
    pub(super) declines: Declines,
    /// They have a section of their own too.
    #[serde(skip)]
    pub(super) failed_names: FailedNames,
    /// Whether the current entry has changed the group. It is false between entries.
    #[serde(skip)]
    needs_plan: bool,
    /// Why the current entry has changed the group. It is empty between entries.
    #[serde(skip)]
    causes: moves::Causes,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Candidate {
    /// The hash of the member's name, which identifies it across restarts.
    hash: u64,
    is_withdrawing: bool,
    /// The shards that the candidate may keep, each with its token.
    kept: BTreeMap<u32, u64>,
    /// The shards that it must release. A request is never taken back, because the owner may have stopped its work.
    releasing: BTreeMap<u32, Release>,
    /// Whether the current entry has added the candidate, and it may take an extra shard from another. It is false between
    /// entries.
    #[serde(skip)]
    claims_remainder: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Release {
    token: u64,
    /// The index of the entry that requested the release.
    requested: u64,
    /// The time of that entry. Informational only.
    requested_at: Timestamp,
}

impl Candidate {
    /// Requests the release of all but `keep` shards. Those with the highest `rank` go.
    fn shed<R: Ord>(&mut self, keep: usize, rank: impl Fn(u32) -> R, index: u64, at: Timestamp) {
        let mut shards: Vec<u32> = self.kept.keys().copied().collect();
        if keep > 0 {
            shards.sort_by_cached_key(|shard| rank(*shard));
        }
        shards.into_iter().skip(keep).for_each(|shard| self.request_release(shard, index, at));
    }

    fn request_release(&mut self, shard: u32, index: u64, at: Timestamp) {
        if let Some(token) = self.kept.remove(&shard) {
            self.releasing.insert(shard, Release { token, requested: index, requested_at: at });
        }
    }

    fn shards(&self) -> impl Iterator<Item = u32> {
        self.kept.keys().chain(self.releasing.keys()).copied()
    }

    /// Returns the shards with their tokens.
    fn holdings(&self) -> impl Iterator<Item = (u32, u64)> {
        let releasing = self.releasing.iter().map(|(shard, it)| (*shard, it.token));
        self.kept.iter().map(|(shard, token)| (*shard, *token)).chain(releasing)
    }
}

impl Group {
    pub(super) fn new(index: u64, shards: u32) -> Self {
        Group {
            shards,
            created: Epoch(index),
            epoch: Epoch(index),
            candidates: BTreeMap::new(),
            unowned: (0..shards).map(|shard| (shard, index)).collect(),
            previous_owners: vec![0; shards as usize],
            empty_since: None,
            declines: Declines::default(),
            failed_names: FailedNames::default(),
            needs_plan: true,
            causes: moves::Causes::default(),
        }
    }

    // ---- the members' records ----

    pub(super) fn add(&mut self, id: CandidateId, hash: u64, claims_remainder: bool) {
        self.candidates.insert(id, Candidate { hash, claims_remainder, ..Candidate::default() });
        self.causes.note(id.member, UpdateKind::Started);
        self.needs_plan = true;
    }

    /// Removes a candidate and frees its shards.
    pub(super) fn remove(&mut self, index: u64, id: CandidateId, cause: UpdateKind) {
        if let Some(candidate) = self.candidates.remove(&id) {
            self.causes.note(id.member, cause);
            if cause == UpdateKind::Failed {
                self.failed_names.note(candidate.hash);
            }
            for shard in candidate.shards() {
                self.causes.note_freed(shard, id.member, cause);
                self.free(index, shard, candidate.hash);
            }
            self.declines.replace(id, &[], |_| false);
            self.needs_plan = true;
        }
    }

    /// Gives a candidate the ID of its member's heir. The heir is reachable and declines nothing, so the planner runs.
    pub(super) fn rename(&mut self, index: u64, old: CandidateId, new: CandidateId) {
        let Some(candidate) = self.candidates.remove(&old) else { return };
        self.candidates.insert(new, candidate);
        self.declines.replace(old, &[], |_| false);
        self.declines.0.values_mut().filter(|it| it.home == Some(old)).for_each(|it| it.home = Some(new));
        self.republish(index, new);
        self.request_plan(new.member);
    }

    /// Makes every subscriber get all owners again, if the candidate `id` had a shard before the entry at `index`.
    pub(super) fn republish(&mut self, index: u64, id: CandidateId) {
        if self.candidates.get(&id).is_some_and(|it| it.holdings().any(|(_, token)| token < index)) {
            (self.created, self.epoch) = (Epoch(index), Epoch(index));
        }
    }

    /// Replaces the shards that a candidate declines. Call it before the releases of the same record.
    pub(super) fn decline(&mut self, id: CandidateId, shards: &[u32]) {
        let Some(candidate) = self.candidates.get(&id) else { return };
        let owns = |shard| candidate.kept.contains_key(&shard) || candidate.releasing.contains_key(&shard);
        if self.declines.replace(id, shards, owns) {
            shards
                .iter()
                .filter(|it| candidate.kept.contains_key(it))
                .for_each(|it| self.declines.adopt(*it, id));
            self.causes.note(id.member, UpdateKind::Declines);
            self.needs_plan = true;
        }
    }

    /// Makes the planner run, because the state of `member` has changed.
    pub(super) fn request_plan(&mut self, member: MemberId) {
        self.causes.note(member, UpdateKind::Services);
        self.needs_plan = true;
    }

    /// Applies a candidate's withdrawal and releases. A release with another token than the shard's has no effect.
    pub(super) fn update(&mut self, index: u64, id: CandidateId, candidacy: &Candidacy) {
        let Some(candidate) = self.candidates.get_mut(&id) else { return };
        if candidacy.is_withdrawing && !std::mem::replace(&mut candidate.is_withdrawing, true) {
            self.causes.note(id.member, UpdateKind::Ended);
            self.needs_plan = true;
        }
        let mut released = Vec::new();
        for (shard, token) in &candidacy.released {
            let current = candidate.kept.get(shard).or(candidate.releasing.get(shard).map(|it| &it.token));
            if current == Some(token) {
                candidate.kept.remove(shard);
                let requested = candidate.releasing.remove(shard).map(|it| Epoch(it.requested));
                let cause = requested.map_or(UpdateKind::Released, UpdateKind::ReleasedOnRequest);
                self.causes.note_freed(*shard, id.member, cause);
                released.push(*shard);
            }
        }
        let owner = candidate.hash;
        released.into_iter().for_each(|shard| self.free(index, shard, owner));
    }

    fn free(&mut self, index: u64, shard: u32, owner: u64) {
        self.previous_owners[shard as usize] = owner;
        self.unowned.insert(shard, index);
        self.epoch = Epoch(index);
        self.needs_plan = true;
    }

    // ---- the planner ----

    /// Grants the free shards and requests the releases that restore the balance, if the entry has changed the group.
    pub(super) fn assign(&mut self, name: &str, entry: EntryContext<'_>) {
        if !std::mem::take(&mut self.needs_plan) {
            return;
        }
        let EntryContext { index, at, .. } = entry;
        self.empty_since = self.candidates.is_empty().then_some(at);
        self.failed_names.finish_entry(entry);
        let mut is_changed = false;
        for candidate in self.candidates.values_mut().filter(|it| it.is_withdrawing && !it.kept.is_empty()) {
            candidate.shed(0, |_| (), index, at);
            is_changed = true;
        }
        is_changed |= if Rule::SecondPlanner.applies_at(entry.version) {
            planner::plan(self, name, entry)
        } else {
            planner_v5::plan(self, index, at)
        };
        self.candidates.values_mut().for_each(|candidate| candidate.claims_remainder = false);
        if is_changed {
            self.epoch = Epoch(index);
        }
    }

    // ---- queries ----

    pub(super) fn shards(&self) -> u32 {
        self.shards
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(super) fn existed_at(&self, epoch: Epoch) -> bool {
        self.created <= epoch
    }

    /// Returns the number of candidates.
    pub(super) fn candidates(&self) -> usize {
        self.candidates.len()
    }

    /// Returns the member of each candidate.
    pub(super) fn members(&self) -> impl Iterator<Item = MemberId> {
        self.candidates.keys().map(|id| id.member)
    }

    /// Returns the owner of `shard`, and its token.
    pub(super) fn owner(&self, shard: u32) -> Option<(MemberId, u64)> {
        self.candidates.iter().find_map(|(id, it)| {
            Some((id.member, *it.kept.get(&shard).or(it.releasing.get(&shard).map(|it| &it.token))?))
        })
    }

    /// Returns the state of the candidate `id`, without its program.
    pub(super) fn work_of(&self, name: &str, id: CandidateId) -> Option<InheritedWork> {
        let candidate = self.candidates.get(&id)?;
        let mut holdings: Vec<(u32, u64)> = candidate.holdings().collect();
        holdings.sort_unstable();
        let (name, shards, is_withdrawing) = (name.to_owned(), self.shards, candidate.is_withdrawing);
        Some(InheritedWork {
            number: id.number,
            name,
            shards,
            is_withdrawing,
            holdings,
            secret: None,
            renewal: Duration::ZERO,
        })
    }

    pub(super) fn has(&self, id: CandidateId) -> bool {
        self.candidates.contains_key(&id)
    }

    /// Returns for how long the group has had no candidate.
    pub(super) fn empty_for(&self, now: Timestamp) -> Duration {
        self.empty_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Returns the shards that have changed after `since`. Without `since`, returns all that have an owner.
    pub(super) fn changes(&self, since: Option<Epoch>) -> ShardChanges {
        let is_new = |index: u64| Some(Epoch(index)) > since;
        let owned = self.candidates.iter().filter_map(|(id, candidate)| {
            let kept = candidate.kept.iter().filter(|(_, token)| is_new(**token));
            let kept = kept.map(|(&shard, &token)| Grant { shard, token, is_release_requested: false });
            let releasing = candidate.releasing.iter().filter(|(_, it)| is_new(it.requested));
            let releasing =
                releasing.map(|(&shard, it)| Grant { shard, token: it.token, is_release_requested: true });
            let grants: Vec<Grant> = kept.chain(releasing).collect();
            (!grants.is_empty()).then_some((*id, grants))
        });
        let unowned = self.unowned.iter().filter(|(_, freed)| since.is_some() && is_new(**freed));
        ShardChanges {
            shards: self.shards,
            owned: owned.collect(),
            unowned: unowned.map(|(shard, _)| *shard).collect(),
        }
    }

    pub(super) fn summary(&self, name: &str, now: Timestamp) -> GroupSummary {
        let candidates = self.candidates.iter().map(|(id, candidate)| {
            let oldest = candidate.releasing.values().map(|release| release.requested_at).min();
            CandidateSummary {
                id: *id,
                owned: (candidate.kept.len() + candidate.releasing.len()) as u32,
                releasing: candidate.releasing.len() as u32,
                releasing_for: oldest.map_or(Duration::ZERO, |at| now.since(at)),
                is_withdrawing: candidate.is_withdrawing,
            }
        });
        GroupSummary {
            name: name.to_owned(),
            epoch: self.epoch,
            shards: self.shards,
            unowned: self.unowned.len() as u32,
            candidates: candidates.collect(),
            programs: BTreeMap::new(),
        }
    }

    /// Returns the declined shards, if there are any.
    pub(super) fn failures(&self, name: &str) -> Option<GroupFailures> {
        let candidates: Vec<_> = self.declines.counts().into_iter().collect();
        let unowned =
            self.unowned.keys().copied().filter(|shard| !self.declines.decliners(*shard).is_empty());
        (!candidates.is_empty()).then(|| GroupFailures {
            name: name.to_owned(),
            candidates,
            unowned: unowned.collect(),
        })
    }

    /// Returns the log event for the changes after `since`.
    pub(super) fn event(&self, name: &str, since: Epoch) -> EventLine {
        let tokens = self.candidates.values().flat_map(|candidate| candidate.kept.values());
        EventLine::new("SHARDS_ASSIGNED")
            .with("group", name)
            .with("granted", tokens.filter(|token| **token > since.0).count())
            .with("releasing", self.candidates.values().map(|it| it.releasing.len()).sum::<usize>())
            .with("unowned", self.unowned.len())
            .with("candidates", self.candidates.len())
            .with("group_epoch", self.epoch)
    }

    /// Returns whether each shard is in exactly one place.
    pub(super) fn is_consistent(&self) -> bool {
        let owned = self.candidates.values().flat_map(Candidate::shards);
        let mut all: Vec<u32> = owned.chain(self.unowned.keys().copied()).collect();
        all.sort_unstable();
        (1..=GROUP_SHARDS_MAX).contains(&self.shards)
            && self.previous_owners.len() == all.len()
            && all.into_iter().eq(0..self.shards)
            && self.declines.is_consistent(self.shards, |id| self.has(id))
    }
}
