//! Changes of single instances, which replace a member's whole record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ServiceError;
use super::instance::{MemberInstances, ServiceInstance, check_instances};
use crate::MemberId;
use crate::base::limits::{INSTANCE_ID_BYTES_MAX, INSTANCES_PER_MEMBER_MAX};

/// The difference between two records of one member's instances.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceChanges {
    /// The sequence number of the earlier record.
    pub base: u64,
    /// The added and the changed instances, in ascending order of their IDs.
    pub changed: Vec<Arc<ServiceInstance>>,
    /// The IDs of the removed instances.
    pub removed: Vec<String>,
}

impl InstanceChanges {
    /// Describes the instances with the ascending `ids` as they are in `current`. Returns `None` if that leaves no
    /// instance out, because the whole record is then shorter.
    pub fn of<'a>(
        base: u64,
        ids: impl IntoIterator<Item = &'a str>,
        current: &[Arc<ServiceInstance>],
    ) -> Option<Self> {
        let mut changes = InstanceChanges { base, changed: Vec::new(), removed: Vec::new() };
        for id in ids {
            match find_instance(current, id) {
                Some(instance) => changes.changed.push(Arc::clone(instance)),
                None => changes.removed.push(id.to_owned()),
            }
        }
        (changes.changed.len() < current.len() && changes.removed.len() <= INSTANCES_PER_MEMBER_MAX)
            .then_some(changes)
    }

    /// Checks the rules that need no knowledge of the earlier record.
    pub fn check(&self) -> Result<(), ServiceError> {
        if self.removed.len() > INSTANCES_PER_MEMBER_MAX
            || self.removed.iter().any(|id| id.len() > INSTANCE_ID_BYTES_MAX)
        {
            return Err(ServiceError::Invalid("the removed IDs are too many or too long".to_owned()));
        }
        check_instances(self.changed.iter().map(Arc::as_ref))
    }

    /// Returns `earlier` with these changes, ordered by ID. It shares the instances.
    pub fn apply(&self, earlier: &[Arc<ServiceInstance>]) -> Vec<Arc<ServiceInstance>> {
        let kept = earlier.iter().filter(|it| !self.removed.contains(&it.id));
        let mut by_id: BTreeMap<&str, _> = kept.map(|it| (it.id.as_str(), it)).collect();
        by_id.extend(self.changed.iter().map(|it| (it.id.as_str(), it)));
        by_id.into_values().cloned().collect()
    }
}

/// The changes of one member's instances in a seed's push.
///
/// They name every instance that any record after the base has changed, even one that has changed back. They therefore
/// also apply to those records, which the receiver may have from another seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInstanceChanges {
    /// The member.
    pub member: MemberId,
    /// The sequence number of the resulting record.
    pub sequence: u64,
    /// The changes.
    pub changes: InstanceChanges,
}

impl MemberInstanceChanges {
    /// Returns the resulting record, or `None` if the changes do not apply to the `instances` with `sequence`.
    pub(super) fn expand(
        &self,
        sequence: u64,
        instances: &[Arc<ServiceInstance>],
    ) -> Option<MemberInstances> {
        (self.changes.base..=self.sequence).contains(&sequence).then(|| MemberInstances {
            member: self.member,
            sequence: self.sequence,
            instances: self.changes.apply(instances),
        })
    }
}

/// Finds an instance in a list that is ordered by ID.
pub fn find_instance<'a>(
    instances: &'a [Arc<ServiceInstance>],
    id: &str,
) -> Option<&'a Arc<ServiceInstance>> {
    instances.binary_search_by(|it| it.id.as_str().cmp(id)).ok().map(|position| &instances[position])
}

/// Returns the instances that only one of two lists has, which includes both forms of a changed one. For lists that are
/// not ordered by ID, it may return more.
pub fn differing_instances<'a>(
    old: &'a [Arc<ServiceInstance>],
    new: &'a [Arc<ServiceInstance>],
) -> impl Iterator<Item = &'a ServiceInstance> {
    let only_in = |ours: &'a [Arc<ServiceInstance>], theirs: &'a [Arc<ServiceInstance>]| {
        // An `Arc` compares its pointer first, so a shared instance at the same position costs almost nothing.
        let moved = ours.iter().enumerate().filter(move |(position, it)| theirs.get(*position) != Some(it));
        moved.filter(move |(_, it)| find_instance(theirs, &it.id) != Some(it)).map(|(_, it)| it.as_ref())
    };
    only_in(old, new).chain(only_in(new, old))
}

/// Returns the IDs of the [`differing_instances`].
pub fn differing_ids<'a>(
    old: &'a [Arc<ServiceInstance>],
    new: &'a [Arc<ServiceInstance>],
) -> BTreeSet<&'a str> {
    differing_instances(old, new).map(|it| it.id.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};

    use super::*;

    fn record(ports: &BTreeMap<u8, u16>) -> Vec<Arc<ServiceInstance>> {
        let changing =
            ports.iter().map(|(id, port)| ServiceInstance::new("web", *port).with_id(id.to_string()));
        changing.chain([ServiceInstance::new("steady", 1)]).map(Arc::new).collect()
    }

    proptest::proptest! {
        #[test]
        fn changes_apply_to_every_record_since_their_base(steps in vec(btree_map(0_u8..5, 0_u16..2, 0..5), 2..5)) {
            let records: Vec<_> = steps.iter().map(record).collect();
            let last = records.last().unwrap();
            let ids: BTreeSet<&str> = records.windows(2).flat_map(|it| differing_ids(&it[0], &it[1])).collect();
            assert!(!ids.contains("steady"));
            let changes = InstanceChanges::of(1, ids, last).unwrap();
            assert_eq!(changes.check(), Ok(()));
            for earlier in &records {
                assert_eq!(&changes.apply(earlier), last);
            }
        }
    }

    #[test]
    fn removals_are_limited() {
        let is_valid = |count, length| {
            InstanceChanges { base: 1, changed: Vec::new(), removed: vec!["a".repeat(length); count] }
                .check()
                .is_ok()
        };
        assert_eq!([is_valid(128, 255), is_valid(129, 1), is_valid(1, 256)], [true, false, false]);
    }
}
