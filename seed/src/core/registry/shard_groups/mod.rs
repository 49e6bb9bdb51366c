//! The shard groups: which candidacies exist, and the limits on them. `group` assigns the shards.

mod group;

use std::collections::BTreeMap;

use coterie_common::base::limits::{
    ALL_CANDIDACIES_MAX, ALL_GROUP_SHARDS_MAX, EMPTY_GROUP_KEPT_FOR, SHARD_GROUPS_MAX,
};
use coterie_common::history::{ShardsChange, UpdateKind};
use coterie_common::state::pinned::{STORED_COUNT_ADVICE, count_refusal};
use coterie_common::state::record::{Record, Refusals, TopicChanges};
use coterie_common::state::rendezvous::member_hash;
use coterie_common::state::shard_group::{Candidacy, CandidateId, GroupSummary, ShardChanges, ShardTable};
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::wire::message::{GroupFailures, InheritedWork};
use coterie_common::{Epoch, EventLine, Member, MemberId, Quota, RejectReason, Rejection, Scope, Timestamp};
use serde::{Deserialize, Serialize};

use super::record_store::{EntryContext, RecordStore};
use super::tokens::known_tokens::Bounds;
use group::{Declines, FailedNames, Group};

pub(super) use group::ShardMove;

/// The advice that members receive in place of `STORED_COUNT_ADVICE`. A second group for the same data would give each key
/// two owners.
const COUNT_ADVICE: &str = "stop all its candidates first";

/// The replicated state of all shard groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardGroups {
    groups: BTreeMap<String, Group>,
    /// Each candidacy that a member's record lists, with the name of its group or the reason why it is in none. A refused
    /// or ended candidacy stays so, which keeps a later update from reviving it.
    listed: BTreeMap<CandidateId, Result<String, Rejection>>,
    /// The index of the entry that last removed a group. It is the epoch of every group that does not exist.
    last_removal: Epoch,
    /// The groups that the current entry has ended. It is empty between entries.
    #[serde(skip)]
    ended: Vec<ShardMove>,
}

impl ShardGroups {
    /// Returns the summary of each group at the time `now`, ordered by name.
    pub fn summaries(&self, now: Timestamp) -> Vec<GroupSummary> {
        // Only an entry removes a stopped group, and an idle cluster has none.
        let shown = self.groups.iter().filter(|(_, group)| group.empty_for(now) < EMPTY_GROUP_KEPT_FOR);
        shown.map(|(name, group)| group.summary(name, now)).collect()
    }

    /// Returns whether the group `name` exists.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.groups.contains_key(name)
    }

    /// Returns the owners of the group `name`.
    pub fn table(&self, name: &str) -> ShardTable {
        self.groups.get(name).map_or_default(|group| ShardTable::new(&group.changes(None)))
    }

    /// Returns the groups in which a candidate declines a shard, ordered by name.
    pub fn failures(&self) -> Vec<GroupFailures> {
        self.groups.iter().filter_map(|(name, group)| group.failures(name)).collect()
    }

    /// Returns the candidates of the group `name` that decline `shard`.
    pub fn decliners(&self, name: &str, shard: u32) -> &[CandidateId] {
        self.groups.get(name).map_or(&[], |group| group.declines.decliners(shard))
    }

    /// Returns the declined shards of each group that has any, for a snapshot.
    pub(super) fn declines(&self) -> BTreeMap<String, Declines> {
        let groups = self.groups.iter().filter(|(_, group)| !group.declines.is_empty());
        groups.map(|(name, group)| (name.clone(), group.declines.clone())).collect()
    }

    /// Adds the declined shards of a snapshot to its groups.
    pub(super) fn set_declines(&mut self, all: BTreeMap<String, Declines>) -> Result<(), String> {
        for (name, declines) in all {
            let group = self.groups.get_mut(&name);
            group.ok_or_else(|| format!("the missing shard group {name:?} has declined shards"))?.declines =
                declines;
        }
        Ok(())
    }

    /// Returns the failed names of each group that has any, for a snapshot.
    pub(super) fn failed_names(&self) -> BTreeMap<String, FailedNames> {
        let groups = self.groups.iter().filter(|(_, group)| group.failed_names != FailedNames::default());
        groups.map(|(name, group)| (name.clone(), group.failed_names.clone())).collect()
    }

    /// Adds the failed names of a snapshot to its groups.
    pub(super) fn set_failed_names(&mut self, all: BTreeMap<String, FailedNames>) -> Result<(), String> {
        for (name, names) in all {
            let group = self.groups.get_mut(&name);
            group.ok_or_else(|| format!("the missing shard group {name:?} has failed names"))?.failed_names =
                names;
        }
        Ok(())
    }

    /// Returns how the entry at `index` has changed the shards, and forgets the causes that it has noted.
    pub(super) fn take_moves(
        &mut self,
        index: u64,
        has_program: &dyn Fn(CandidateId) -> bool,
    ) -> Vec<ShardMove> {
        let mut moves = std::mem::take(&mut self.ended);
        self.groups
            .iter_mut()
            .for_each(|(name, group)| group.take_moves(name, index, has_program, &mut moves));
        moves
    }

    pub(super) fn owner(&self, group: &str, shard: u32) -> Option<(MemberId, u64)> {
        self.groups.get(group)?.owner(shard)
    }

    /// Gives `heir` the candidacies of `former` that are in effect. Returns whether there is one.
    pub(super) fn inherit(&mut self, index: u64, former: MemberId, heir: MemberId) -> bool {
        for id in self.ids_of(former) {
            let Some(Ok(name)) = self.listed.remove(&id) else { continue };
            let new = CandidateId { member: heir, ..id };
            self.groups.entry(name.clone()).and_modify(|group| group.rename(index, id, new));
            self.listed.insert(new, Ok(name));
        }
        self.candidacies_of(heir) > 0
    }

    pub(super) fn republish(&mut self, index: u64, id: CandidateId) {
        if let Some(Ok(name)) = self.listed.get(&id) {
            self.groups.entry(name.clone()).and_modify(|group| group.republish(index, id));
        }
    }

    /// Returns the candidacies of `member` that are in effect, without their programs.
    pub(super) fn work_of(&self, member: MemberId) -> impl Iterator<Item = InheritedWork> {
        self.listed_by(member).filter_map(|(id, name)| {
            let name = name.as_ref().ok()?;
            self.groups.get(name)?.work_of(name, *id)
        })
    }

    fn listed_by(
        &self,
        member: MemberId,
    ) -> impl Iterator<Item = (&CandidateId, &Result<String, Rejection>)> {
        self.listed.range(CandidateId { member, number: 0 }..=CandidateId { member, number: u64::MAX })
    }

    fn ids_of(&self, member: MemberId) -> Vec<CandidateId> {
        self.listed_by(member).map(|(id, _)| *id).collect()
    }

    /// Adds a candidate to its group, and creates the group if necessary.
    fn admit(
        &mut self,
        index: u64,
        id: CandidateId,
        hash: u64,
        candidacy: &Candidacy,
        claims_remainder: bool,
    ) -> Result<(), Rejection> {
        let Candidacy { group: name, shards, .. } = candidacy;
        if self.groups.values().map(Group::candidates).sum::<usize>() >= ALL_CANDIDACIES_MAX {
            let detail =
                format!("the shard groups already have the maximum of {ALL_CANDIDACIES_MAX} candidates");
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        match self.groups.get(name) {
            Some(group) if group.shards() == *shards => {}
            Some(group) if group.candidates() > 0 => {
                let detail = format!(
                    "shard group {name} has {} shards, but this member expects {shards}; to change the number, \
                     {STORED_COUNT_ADVICE}",
                    group.shards()
                );
                return Err(Rejection::new(RejectReason::Superseded, detail));
            }
            Some(_) | None => self.create(index, name, *shards)?,
        }
        self.groups.entry(name.clone()).and_modify(|group| group.add(id, hash, claims_remainder));
        Ok(())
    }

    /// Creates a group. The groups without candidates are removed if it has the name of one, or needs their capacity.
    fn create(&mut self, index: u64, name: &str, shards: u32) -> Result<(), Rejection> {
        check_capacity(self.groups.values().filter(|group| group.candidates() > 0), shards)?;
        self.remove_groups(index, |other, _| other == name);
        if check_capacity(self.groups.values(), shards).is_err() {
            self.remove_groups(index, |_, group| group.candidates() == 0);
        }
        self.groups.insert(name.to_owned(), Group::new(index, shards));
        Ok(())
    }

    fn remove_groups(&mut self, index: u64, is_removed: impl Fn(&str, &Group) -> bool) {
        if self.groups.extract_if(.., |name, group| is_removed(name, group)).count() > 0 {
            self.last_removal = Epoch(index);
        }
    }

    /// Forgets a candidacy and frees its shards. A group whose last candidate `has_failed` stays for a while.
    fn unlist(&mut self, index: u64, id: CandidateId, has_failed: bool) {
        let Some(Ok(name)) = self.listed.remove(&id) else { return };
        let Some(group) = self.groups.get_mut(&name) else { return };
        group.remove(index, id, if has_failed { UpdateKind::Failed } else { UpdateKind::Ended });
        if group.candidates() == 0 && !has_failed {
            let (change, cause) = (ShardsChange::GroupEnded, Some((id.member, UpdateKind::Ended)));
            self.ended.push(ShardMove {
                group: name.clone(),
                change,
                shards: Vec::new(),
                cause,
                candidate: None,
            });
            self.remove_groups(index, |other, _| other == name);
        }
    }

    /// Ends a candidacy that its member still lists.
    fn end(&mut self, index: u64, id: CandidateId, detail: &str) {
        if self.listed.get(&id).is_some_and(Result::is_ok) {
            self.unlist(index, id, true);
            self.listed.insert(id, Err(Rejection::new(RejectReason::Ended, detail)));
        }
    }
}

fn is_held(group: &Group, bounds: Bounds<'_>) -> bool {
    group.members().any(|member| bounds.includes(member.address))
}

/// Checks that a new group of `shards` fits beside the `others`.
fn check_capacity<'a>(others: impl Iterator<Item = &'a Group>, shards: u32) -> Result<(), Rejection> {
    let (groups, total) = others.fold((0, shards), |(groups, total), it| (groups + 1, total + it.shards()));
    let detail = if groups >= SHARD_GROUPS_MAX {
        format!("the cluster already has the maximum of {SHARD_GROUPS_MAX} shard groups")
    } else if total > ALL_GROUP_SHARDS_MAX {
        format!("all shard groups together would have {total} shards; the limit is {ALL_GROUP_SHARDS_MAX}")
    } else {
        return Ok(());
    };
    Err(Rejection::new(RejectReason::Limit, detail))
}

impl ShardGroups {
    /// Replaces the candidacies of `member` with those of a valid record.
    pub(super) fn update(
        &mut self,
        index: u64,
        member: &Member,
        record: &Record,
        bounds: Option<Bounds<'_>>,
    ) {
        let candidacies = record.candidacies();
        let failures = if let Record::FailingShardGroups(failures) = record { Some(failures) } else { None };
        let others = bounds.map_or(0, |it| it.usage[Quota::Candidacies] - self.candidacies_of(member.id));
        let has_failed = |id: &CandidateId| failures.is_some_and(|it| it.failed.contains(&id.number));
        let mut omitted = self.ids_of(member.id);
        omitted.retain(|id| candidacies.iter().all(|candidacy| candidacy.number != id.number));
        // The last candidate to go decides whether its group stays.
        omitted.sort_by_key(has_failed);
        for id in omitted {
            self.unlist(index, id, has_failed(&id));
        }
        for candidacy in candidacies {
            let id = CandidateId { member: member.id, number: candidacy.number };
            if !self.listed.contains_key(&id) {
                let within_bounds = bounds.map_or(Ok(()), |bounds| {
                    self.check_bounds(bounds, others + self.candidacies_of(member.id), candidacy)
                });
                // A worker of one group has nothing to spread, so it displaces no owner for the remainder.
                let has_other_groups = candidacies.iter().any(|other| other.group != candidacy.group);
                let admitted = within_bounds
                    .and_then(|()| self.admit(index, id, member_hash(member), candidacy, has_other_groups));
                self.listed.insert(id, admitted.map(|()| candidacy.group.clone()));
            }
            if let Some(Ok(name)) = self.listed.get(&id)
                && let Some(group) = self.groups.get_mut(name)
            {
                group.decline(id, failures.map_or(&[], |it| it.declined_by(id.number)));
                group.update(index, id, candidacy);
            }
        }
    }

    /// Checks that a token with `bounds`, whose members have `held` candidacies, allows a further one.
    fn check_bounds(&self, bounds: Bounds<'_>, held: usize, candidacy: &Candidacy) -> Result<(), Rejection> {
        let Candidacy { group: name, shards, .. } = candidacy;
        let scope = bounds.scope;
        // The text would be stored, so `refusals` adds it instead.
        scope.check_shard_group(name).map_err(|rejection| rejection.reason)?;
        let check = |quota, total| scope.check_quota(quota, total, format_args!("shard group {name}"));
        check(Quota::Candidacies, held + 1)?;
        if self.groups.get(name).is_some_and(|group| is_held(group, bounds)) {
            return Ok(());
        }
        let (groups, total) = self.usage(bounds);
        check(Quota::ShardGroups, groups + 1)?;
        check(Quota::Shards, total + *shards as usize)
    }

    /// Returns the number of groups with a candidate within `bounds`, and the number of their shards.
    pub(super) fn usage(&self, bounds: Bounds<'_>) -> (usize, usize) {
        let held = self.groups.values().filter(|group| is_held(group, bounds));
        held.fold((0, 0), |(groups, shards), group| (groups + 1, shards + group.shards() as usize))
    }

    /// Returns the group of each candidacy of `member` that is in effect.
    pub(super) fn groups_of(&self, member: MemberId) -> impl Iterator<Item = &String> {
        self.listed_by(member).filter_map(|(_, group)| group.as_ref().ok())
    }

    /// Returns the number of candidacies of `member` that are in effect.
    pub(super) fn candidacies_of(&self, member: MemberId) -> usize {
        self.groups_of(member).count()
    }

    /// Returns the refused items of the record of `member`, which is `wanted`.
    pub(super) fn refusals(&self, member: MemberId, wanted: &[Candidacy], scope: Option<&Scope>) -> Refusals {
        let beyond_scope = |number: u64| {
            scope?.check_shard_group(&wanted.iter().find(|it| it.number == number)?.group).err()
        };
        let refused =
            self.listed_by(member).filter_map(|(id, group)| Some((id.number, group.clone().err()?)));
        let reworded = |stored: Rejection| match count_refusal(&stored.detail) {
            Some(cause) => Rejection::new(stored.reason, format!("{cause}{COUNT_ADVICE}")),
            None => stored,
        };
        refused
            .map(|(number, stored)| (number, beyond_scope(number).unwrap_or_else(|| reworded(stored))))
            .collect()
    }
}

impl RecordStore for ShardGroups {
    fn remove_member(&mut self, index: u64, member: MemberId, is_planned: bool) {
        self.ids_of(member).into_iter().for_each(|id| self.unlist(index, id, !is_planned));
    }

    fn end_leased(&mut self, index: u64, member: MemberId) {
        self.ids_of(member).into_iter().for_each(|id| self.end(index, id, "the member had no lease"));
    }

    fn lease_holders(&self) -> Vec<MemberId> {
        self.listed.iter().filter(|(_, group)| group.is_ok()).map(|(id, _)| id.member).collect()
    }

    fn handle_reachability(&mut self, member: MemberId) {
        for name in self.groups_of(member).cloned().collect::<Vec<_>>() {
            self.groups.entry(name).and_modify(|group| group.request_plan(member));
        }
    }

    fn finish_entry(&mut self, entry: EntryContext<'_>) {
        self.groups.iter_mut().for_each(|(name, group)| group.assign(name, entry));
        self.remove_groups(entry.index, |_, group| group.empty_for(entry.at) >= EMPTY_GROUP_KEPT_FOR);
    }

    fn continue_at(&mut self, index: u64) {
        // The lost seeds may have given these shards to others, under higher tokens.
        let ids: Vec<CandidateId> = self.listed.keys().copied().collect();
        ids.into_iter().for_each(|id| self.end(index, id, "the cluster was recovered"));
        self.remove_groups(index, |_, _| true);
    }

    fn epoch(&self, name: &str) -> Epoch {
        self.groups.get(name).map_or(self.last_removal, Group::epoch)
    }

    fn changes(&self, name: &str, since: Option<Epoch>) -> Option<(Option<Epoch>, TopicChanges)> {
        let group = self.groups.get(name);
        let since = since.filter(|since| group.is_some_and(|group| group.existed_at(*since)));
        let changes = group.map_or_else(ShardChanges::default, |group| group.changes(since));
        Some((since, TopicChanges::ShardGroup(changes)))
    }

    fn events(&self, since: Epoch) -> Vec<(Epoch, EventLine)> {
        let changed = self.groups.iter().filter(|(_, group)| group.epoch() > since);
        changed.map(|(name, group)| (group.epoch(), group.event(name, since))).collect()
    }

    fn check(&self, has_record: &dyn Fn(MemberId) -> bool) -> Result<(), String> {
        let is_misplaced = |(id, name): &(&CandidateId, &Result<String, Rejection>)| {
            !has_record(id.member)
                || name.as_ref().is_ok_and(|name| self.groups.get(name).is_none_or(|group| !group.has(**id)))
        };
        if let Some((id, _)) = self.listed.iter().find(is_misplaced) {
            return Err(format!("candidacy {} of {} lacks its record or its group", id.number, id.member));
        }
        let admitted = self.listed.values().filter(|name| name.is_ok()).count();
        if self.groups.values().map(Group::candidates).sum::<usize>() != admitted {
            return Err("a shard group has a candidate that no member lists".to_owned());
        }
        match self.groups.iter().find(|(_, group)| !group.is_consistent()) {
            Some((name, _)) => Err(format!("the shards of group {name:?} are inconsistent")),
            None => Ok(()),
        }
    }

    fn encode(&self) -> Vec<u8> {
        to_bytes(self)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), String> {
        from_trusted_bytes(bytes).map(|groups| *self = groups).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests;
