//! The records that members own, of every kind that uses [`RecordUpdate`].
//!
//! This module orders each member's updates, and passes the events of the log to one [`RecordStore`] per kind.

use std::collections::BTreeMap;

use coterie_common::base::limits::GUARANTEED_CANDIDATES;
use coterie_common::state::record::{Record, RecordKind, RecordUpdate, Topic, TopicChanges};
use coterie_common::state::shard_group::CandidateId;
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::{Epoch, EventLine, Member, MemberId, RejectReason, Rejection, Version};

use super::instances::{Instances, Usage};
use super::programs::Programs;
use super::record_store::{EntryContext, RecordStore};
use super::sections::{section, take_section};
use super::shard_groups::{ShardGroups, ShardMove};
use super::tokens::known_tokens::Bounds;
use super::tolerances::Tolerances;

/// The name of the snapshot's section with the sequence numbers.
const SEQUENCES: &str = "record sequences";

/// The name of the section with the declined shards. The encoding of the shard groups is released, so it lacks them.
const DECLINES: &str = "declined shards";

/// The name of the section with the names that have failed in each shard group.
const FAILED_NAMES: &str = "failed names";

/// The stores of all kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Records {
    /// The sequence number of the last update of each record. Only current members have records.
    sequences: BTreeMap<(MemberId, RecordKind), u64>,
    shard_groups: ShardGroups,
    instances: Instances,
    tolerances: Tolerances,
}

impl Records {
    fn store(&self, kind: RecordKind) -> &dyn RecordStore {
        match kind {
            RecordKind::ShardGroups => &self.shard_groups,
            RecordKind::Instances => &self.instances,
            RecordKind::PauseTolerance => &self.tolerances,
        }
    }

    fn store_mut(&mut self, kind: RecordKind) -> &mut dyn RecordStore {
        match kind {
            RecordKind::ShardGroups => &mut self.shard_groups,
            RecordKind::Instances => &mut self.instances,
            RecordKind::PauseTolerance => &mut self.tolerances,
        }
    }

    /// Returns the shard groups.
    pub fn shard_groups(&self) -> &ShardGroups {
        &self.shard_groups
    }

    /// Returns the pause tolerances.
    pub fn tolerances(&self) -> &Tolerances {
        &self.tolerances
    }

    pub(super) fn instances(&self) -> &Instances {
        &self.instances
    }

    /// Applies an update of `member`. An invalid or outdated update changes nothing. `budget` is what all
    /// registered instances may take. `bounds` are those of a member with a scope.
    pub(super) fn update(
        &mut self,
        index: u64,
        version: Version,
        member: &Member,
        update: &RecordUpdate,
        budget: Usage,
        bounds: Option<Bounds<'_>>,
    ) -> Result<(), Rejection> {
        update.record.check()?;
        if version < Version::NINTH && update.record.candidacies().len() > GUARANTEED_CANDIDATES {
            return Err(Rejection::new(RejectReason::BadRequest, "too many candidacies"));
        }
        if !self.has_applied(update) {
            match &update.record {
                Record::ShardGroups(_) | Record::FailingShardGroups(_) => {
                    self.shard_groups.update(index, member, &update.record, bounds);
                }
                Record::PauseTolerance(millis) => self.tolerances.set(version, member.id, *millis),
                Record::Instances(instances) => {
                    self.instances.update(index, member.id, update.sequence, instances, budget, bounds);
                }
                Record::InstanceChanges(changes) => {
                    self.instances.check_changes(member.id, changes)?;
                    self.instances.apply(index, member.id, update.sequence, changes, budget, bounds);
                }
            }
            self.sequences.insert((member.id, update.record.kind()), update.sequence);
        }
        Ok(())
    }

    pub(super) fn remove_member(&mut self, index: u64, member: MemberId, is_planned: bool) {
        for kind in RecordKind::ALL {
            if self.sequences.remove(&(member, kind)).is_some() {
                self.store_mut(kind).remove_member(index, member, is_planned);
            }
        }
    }

    /// Gives `heir` the candidacies of `former`, with their shards and tokens. Returns whether there is one.
    pub(super) fn inherit(&mut self, index: u64, former: MemberId, heir: MemberId) -> bool {
        let has_any = self.shard_groups.inherit(index, former, heir);
        self.sequences.extend(has_any.then_some(((heir, RecordKind::ShardGroups), 0)));
        has_any
    }

    /// Makes the subscribers learn of the earlier shards of a candidacy again, because its description has changed.
    pub(super) fn republish(&mut self, index: u64, id: CandidateId) {
        self.shard_groups.republish(index, id);
    }

    pub(super) fn end_leased(&mut self, index: u64, member: MemberId) {
        RecordKind::ALL.into_iter().for_each(|kind| self.store_mut(kind).end_leased(index, member));
    }

    pub(super) fn handle_reachability(&mut self, member: MemberId) {
        RecordKind::ALL.into_iter().for_each(|kind| self.store_mut(kind).handle_reachability(member));
    }

    pub(super) fn finish_entry(&mut self, entry: EntryContext<'_>) {
        RecordKind::ALL.into_iter().for_each(|kind| self.store_mut(kind).finish_entry(entry));
    }

    /// Returns how the entry at `index` has changed the shards. Call it for each entry, after `finish_entry`.
    pub(super) fn take_shard_changes(&mut self, index: u64, programs: &Programs) -> Vec<ShardMove> {
        self.shard_groups.take_moves(index, &|id| programs.of_candidacy(id).is_some())
    }

    /// Returns the owner of a shard, and its token.
    pub(super) fn shard_owner(&self, group: &str, shard: u32) -> Option<(MemberId, u64)> {
        self.shard_groups.owner(group, shard)
    }

    pub(super) fn continue_at(&mut self, index: u64) {
        RecordKind::ALL.into_iter().for_each(|kind| self.store_mut(kind).continue_at(index));
    }

    /// Returns the sequence numbers of those records of `member` through which it may hold something.
    pub(super) fn sequences_of(&self, member: MemberId) -> impl Iterator<Item = u64> {
        RecordKind::ALL
            .into_iter()
            .filter(|kind| kind.has_topics())
            .filter_map(move |kind| self.sequences.get(&(member, kind)).copied())
    }

    /// Returns whether `update`, or a later one, is applied.
    pub(crate) fn has_applied(&self, update: &RecordUpdate) -> bool {
        self.sequences.get(&(update.member, update.record.kind())) >= Some(&update.sequence)
    }

    /// Returns whether the refusals of an applied `update` are unknown, because they are positions in a later update.
    pub(crate) fn has_later_refusals(&self, update: &RecordUpdate) -> bool {
        update.record.kind() == RecordKind::Instances
            && self.instances.has_later_refusals(update.member, update.sequence)
    }

    /// Returns the members that would lose something if the seeds found them without a lease.
    pub(crate) fn lease_holders(&self) -> impl Iterator<Item = MemberId> {
        RecordKind::ALL.into_iter().flat_map(|kind| self.store(kind).lease_holders())
    }

    /// Returns the epoch of `topic`.
    pub fn epoch(&self, topic: &Topic) -> Epoch {
        self.store(topic.kind).epoch(&topic.name)
    }

    /// Returns the changes of `topic` after `since`, and the epoch from which they start. That is `None` if they start from
    /// an empty state. Returns `None` for a kind without topics.
    pub fn changes(&self, topic: &Topic, since: Option<Epoch>) -> Option<(Option<Epoch>, TopicChanges)> {
        self.store(topic.kind).changes(&topic.name, since)
    }

    /// Returns a log event for each topic that has changed after `since`, with its epoch.
    pub(crate) fn events(&self, since: Epoch) -> impl Iterator<Item = (Epoch, EventLine)> {
        RecordKind::ALL.into_iter().flat_map(move |kind| self.store(kind).events(since))
    }

    pub(super) fn check(&self, is_member: impl Fn(MemberId) -> bool) -> Result<(), String> {
        if let Some((former, kind)) = self.sequences.keys().find(|(member, _)| !is_member(*member)) {
            return Err(format!("{former} was removed but still has a record of {}", kind.name()));
        }
        RecordKind::ALL.into_iter().try_for_each(|kind| {
            self.store(kind).check(&|member| self.sequences.contains_key(&(member, kind)))
        })
    }

    /// Returns the sections of a snapshot, by name.
    pub(super) fn sections(&self) -> BTreeMap<String, Vec<u8>> {
        let stores =
            RecordKind::ALL.into_iter().map(|kind| (kind.name().to_owned(), self.store(kind).encode()));
        let declines = section(DECLINES, &self.shard_groups.declines());
        let failed_names = section(FAILED_NAMES, &self.shard_groups.failed_names());
        stores
            .chain([(SEQUENCES.to_owned(), to_bytes(&self.sequences))])
            .chain(declines)
            .chain(failed_names)
            .collect()
    }

    /// Reads the sections of a snapshot. A missing section means an empty store. An unknown one is an error, because
    /// ignoring it would lose data.
    pub(super) fn from_sections(mut sections: BTreeMap<String, Vec<u8>>) -> Result<Self, String> {
        let mut records = Records::default();
        let declines = take_section(&mut sections, DECLINES)?;
        let failed_names = take_section(&mut sections, FAILED_NAMES)?;
        for (name, bytes) in &sections {
            let result = match RecordKind::ALL.into_iter().find(|kind| kind.name() == name) {
                Some(kind) => records.store_mut(kind).decode(bytes),
                None if name == SEQUENCES => from_trusted_bytes(bytes)
                    .map(|all| records.sequences = all)
                    .map_err(|error| error.to_string()),
                None => Err("it needs a newer release".to_owned()),
            };
            result.map_err(|cause| format!("cannot read the snapshot's section {name:?}: {cause}"))?;
        }
        records.shard_groups.set_declines(declines)?;
        records.shard_groups.set_failed_names(failed_names)?;
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_section_is_empty_and_unknown_section_is_an_error() {
        assert_eq!(Records::from_sections(BTreeMap::new()), Ok(Records::default()));
        let error = Records::from_sections([("locks".to_owned(), Vec::new())].into()).unwrap_err();
        assert_eq!(error, "cannot read the snapshot's section \"locks\": it needs a newer release");
    }
}
