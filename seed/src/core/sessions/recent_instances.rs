//! The IDs of the instances that recent entries have changed, so that a push can leave out a member's other instances.
//!
//! Without them a seed sends whole records, which is always correct. Old ones can therefore be evicted at any time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coterie_common::base::limits::CHANGES_BYTES_MAX;
use coterie_common::{
    Epoch, InstanceChanges, MemberId, MemberInstanceChanges, MemberInstances, differing_ids,
};

/// The effect of one entry on a member's instances.
#[derive(Clone, Debug)]
struct Step {
    epoch: Epoch,
    member: MemberId,
    /// The sequence number of the record before the entry, or 0 if there was none.
    base: u64,
    ids: Box<[Box<str>]>,
}

impl Step {
    fn size(&self) -> usize {
        size_of::<Step>() + self.ids.iter().map(|id| size_of_val(id) + id.len()).sum::<usize>()
    }
}

/// Every step after `floor`, oldest first.
#[derive(Clone, Debug)]
pub(super) struct RecentInstances {
    floor: Epoch,
    steps: VecDeque<Step>,
    /// The size of `steps`.
    bytes: usize,
}

impl RecentInstances {
    /// Creates an empty history that starts at `epoch`.
    pub(super) fn new(epoch: Epoch) -> Self {
        RecentInstances { floor: epoch, steps: VecDeque::new(), bytes: 0 }
    }

    /// Records that the entry at `epoch` has replaced the record `before` with `after`.
    pub(super) fn record(&mut self, epoch: Epoch, before: Option<&MemberInstances>, after: &MemberInstances) {
        let (base, before) = before.map_or((0, &[][..]), |it| (it.sequence, &it.instances));
        let ids = differing_ids(before, &after.instances).into_iter().map(Box::from).collect();
        let step = Step { epoch, member: after.member, base, ids };
        self.bytes += step.size();
        self.steps.push_back(step);
        while let Some(oldest) = self.steps.pop_front_if(|_| self.bytes > CHANGES_BYTES_MAX) {
            self.bytes -= oldest.size();
            self.floor = oldest.epoch;
        }
    }

    /// Removes those current `records` that are shorter as changes since `previous`, and returns these changes.
    pub(super) fn extract_changes(
        &self,
        previous: Epoch,
        records: &mut Vec<Arc<MemberInstances>>,
    ) -> Vec<MemberInstanceChanges> {
        if previous < self.floor {
            return Vec::new();
        }
        let mut by_member: BTreeMap<MemberId, (u64, BTreeSet<&str>)> = BTreeMap::new();
        for step in self.steps.range(self.steps.partition_point(|step| step.epoch <= previous)..) {
            let (_, ids) = by_member.entry(step.member).or_insert((step.base, BTreeSet::new()));
            ids.extend(step.ids.iter().map(Box::as_ref));
        }
        let mut extracted = Vec::new();
        records.retain(|record| {
            let changes = by_member
                .remove(&record.member)
                .and_then(|(base, ids)| InstanceChanges::of(base, ids, &record.instances));
            let Some(changes) = changes else { return true };
            extracted.push(MemberInstanceChanges {
                member: record.member,
                sequence: record.sequence,
                changes,
            });
            false
        });
        extracted
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, ServiceInstance};

    use super::*;

    /// Returns a record whose second instance is healthy at even sequence numbers.
    fn record(sequence: u64) -> Arc<MemberInstances> {
        let member = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let web = ServiceInstance::new("web", 80)
            .with_id("w".repeat(200))
            .with_health(sequence.is_multiple_of(2).into());
        let instances = [ServiceInstance::new("api", 81), web].map(Arc::new).into();
        Arc::new(MemberInstances { member, sequence, instances })
    }

    /// Returns the changes from `previous` to `last`, or `None` for a whole record. Epochs equal sequence numbers.
    fn push(previous: u64, last: u64) -> Option<InstanceChanges> {
        let mut recent = RecentInstances::new(Epoch(0));
        for n in 1..=last {
            recent.record(Epoch(n), (n > 1).then(|| record(n - 1)).as_deref(), &record(n));
        }
        let mut records = vec![record(last)];
        let mut changes = recent.extract_changes(Epoch(previous), &mut records);
        assert_eq!(changes.len() + records.len(), 1);
        changes.pop().map(|it| it.changes)
    }

    #[test]
    fn push_names_an_instance_that_has_changed_back() {
        let changed = record(3).instances[1..].to_vec();
        assert_eq!(push(1, 3), Some(InstanceChanges { base: 1, changed, removed: Vec::new() }));
    }

    #[test]
    fn first_record_and_evicted_changes_are_sent_whole() {
        assert_eq!([push(0, 3), push(1, 5_000)], [None, None]);
        assert!(push(2_000, 5_000).is_some());
    }
}
