//! The instances that members register. Together with the advertisements, they form the catalog.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::base::limits::{INSTANCES_PER_MEMBER_MAX, INSTANCES_WITH_REASONS_MAX};
use coterie_common::state::record::Refusals;
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::{
    Epoch, InstanceChanges, MemberId, MemberInstances, Quota, RejectReason, Rejection, Scope,
    ServiceInstance, check_instance_totals, find_instance,
};
use serde::{Deserialize, Serialize};

use super::limits::Limits;
use super::record_store::RecordStore;
use super::tokens::known_tokens::Bounds;

/// The replicated state of the registered instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Instances {
    /// The last record of each current member that has sent one. An empty one stays for its sequence number.
    records: BTreeMap<MemberId, Stored>,
    /// The total of `records`.
    usage: Usage,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Stored {
    /// The index of the entry that committed the record.
    epoch: Epoch,
    accepted: Arc<MemberInstances>,
    /// The size of the accepted instances.
    bytes: usize,
    /// The positions of the refused instances in the record, one bit each, so that refusals take little memory.
    refused: BTreeMap<Refusal, u128>,
}

const _: () = assert!(INSTANCES_PER_MEMBER_MAX <= u128::BITS as usize);

/// The limit that an instance would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Refusal {
    Count,
    Bytes,
    Scope,
    Quota(Quota),
}

impl Refusal {
    /// Builds the rejection of `instance` of `member`. Returns `None` if it cannot concern that instance.
    fn rejection(
        self,
        member: MemberId,
        instance: &ServiceInstance,
        scope: Option<&Scope>,
        limits: Limits,
    ) -> Option<Rejection> {
        match self {
            Refusal::Count => Some(limits.too_many_instances()),
            Refusal::Bytes => Some(limits.too_many_instance_bytes()),
            Refusal::Scope => scope?.check_instance(member.address.ip(), instance).err(),
            Refusal::Quota(quota) => Some(
                quota.exceeded(&format!("an instance of service {}", instance.service), scope?.quotas[quota]),
            ),
        }
    }
}

/// The number and the size of some instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Usage {
    pub(super) count: usize,
    pub(super) bytes: usize,
}

impl Usage {
    fn add(&mut self, instance: &ServiceInstance) {
        self.count += 1;
        self.bytes += instance.size();
    }

    fn remove(&mut self, instance: &ServiceInstance) {
        self.count -= 1;
        self.bytes -= instance.size();
    }

    /// Checks that this total is within what the cluster's limits leave for registered instances.
    fn check(self, budget: Usage) -> Result<(), Refusal> {
        if self.count > budget.count {
            Err(Refusal::Count)
        } else if self.bytes > budget.bytes {
            Err(Refusal::Bytes)
        } else {
            Ok(())
        }
    }

    /// Checks that a member's change of the total from `start` to `self` is within the quotas of its token.
    fn check_quotas(self, start: Usage, bounds: Bounds<'_>) -> Result<(), Refusal> {
        if self.count > start.count.saturating_add(bounds.remaining(Quota::Instances)) {
            Err(Refusal::Quota(Quota::Instances))
        } else if self.bytes > start.bytes.saturating_add(bounds.remaining(Quota::InstanceBytes)) {
            Err(Refusal::Quota(Quota::InstanceBytes))
        } else {
            Ok(())
        }
    }
}

impl Instances {
    /// Checks that valid `changes` build on the last record of `member`, and that the result is within a member's limits.
    pub(super) fn check_changes(&self, member: MemberId, changes: &InstanceChanges) -> Result<(), Rejection> {
        let (_, base) =
            self.of(member).filter(|(_, it)| it.sequence == changes.base).ok_or(RejectReason::Superseded)?;
        check_instance_totals(changes.apply(&base.instances).iter().map(Arc::as_ref))
            .map_err(|error| Rejection::new(RejectReason::BadRequest, error.to_string()))
    }

    /// Replaces the instances of `member` with `wanted`, which is valid.
    pub(super) fn update(
        &mut self,
        index: u64,
        member: MemberId,
        sequence: u64,
        wanted: &[ServiceInstance],
        budget: Usage,
        bounds: Option<Bounds<'_>>,
    ) {
        let (base, before) = self.of(member).map_or((0, &[][..]), |(_, it)| (it.sequence, &it.instances));
        let share = |new: &ServiceInstance| {
            find_instance(before, &new.id)
                .filter(|old| ***old == *new)
                .cloned()
                .unwrap_or_else(|| Arc::new(new.clone()))
        };
        let changed: Vec<_> = wanted.iter().map(share).collect();
        let removed = before.iter().filter(|old| find_instance(&changed, &old.id).is_none());
        let removed = removed.map(|old| old.id.clone()).collect();
        self.apply(index, member, sequence, &InstanceChanges { base, changed, removed }, budget, bounds);
    }

    /// Applies checked `changes` to the instances of `member`.
    ///
    /// An instance that exceeds `bounds` or a limit of the cluster is refused alone. If it has an earlier definition, that
    /// stays and takes the new health. A full cluster therefore never keeps a failed instance available.
    pub(super) fn apply(
        &mut self,
        index: u64,
        member: MemberId,
        sequence: u64,
        changes: &InstanceChanges,
        budget: Usage,
        bounds: Option<Bounds<'_>>,
    ) {
        let (start, (_, bytes_before)) = (self.usage, self.usage_of(member));
        let mut instances = self.of(member).map_or_else(Vec::new, |(_, before)| before.instances.clone());
        for old in instances.extract_if(.., |old| changes.removed.contains(&old.id)) {
            self.usage.remove(&old);
        }
        let mut refused = BTreeMap::<Refusal, u128>::new();
        for (position, new) in changes.changed.iter().enumerate() {
            let place = instances.binary_search_by(|old| old.id.cmp(&new.id));
            let old = place.ok().map(|place| &instances[place]);
            if old == Some(new) {
                continue;
            }
            let mut usage = self.usage;
            usage.add(new);
            old.into_iter().for_each(|old| usage.remove(old));
            let within_bounds = bounds.map_or(Ok(()), |bounds| {
                bounds.scope.check_instance(member.address.ip(), new).map_err(|_| Refusal::Scope)?;
                usage.check_quotas(start, bounds)
            });
            match within_bounds.and_then(|()| usage.check(budget)) {
                Ok(()) => {
                    self.usage = usage;
                    match place {
                        Ok(place) => instances[place] = Arc::clone(new),
                        Err(place) => instances.insert(place, Arc::clone(new)),
                    }
                }
                Err(refusal) => {
                    *refused.entry(refusal).or_default() |= 1 << position;
                    if let Ok(place) = place {
                        instances[place] = instances[place].after_refusal_of(new);
                    }
                }
            }
        }
        if self.usage.count > INSTANCES_WITH_REASONS_MAX {
            let is_new = |id: &str| find_instance(&changes.changed, id).is_some();
            for instance in instances.iter_mut().filter(|it| it.reason.is_some() && is_new(&it.id)) {
                Arc::make_mut(instance).reason = None;
            }
        }
        let accepted = Arc::new(MemberInstances { member, sequence, instances });
        let bytes = bytes_before + self.usage.bytes - start.bytes;
        self.records.insert(member, Stored { epoch: Epoch(index), accepted, bytes, refused });
    }

    /// Returns the refused items of the record of `member`, whose items are `wanted`.
    pub(super) fn refusals(
        &self,
        member: MemberId,
        wanted: &[impl Borrow<ServiceInstance>],
        scope: Option<&Scope>,
        limits: Limits,
    ) -> Refusals {
        let mut refusals = Refusals::new();
        for (refusal, positions) in self.records.get(&member).iter().flat_map(|stored| &stored.refused) {
            let refused =
                (0..u64::from(u128::BITS)).zip(wanted).filter(|(position, _)| positions >> position & 1 == 1);
            refusals.extend(refused.filter_map(|(position, it)| {
                Some((position, refusal.rejection(member, it.borrow(), scope, limits)?))
            }));
        }
        refusals
    }

    /// Returns whether a record of `member` after `sequence` has refused items.
    pub(super) fn has_later_refusals(&self, member: MemberId, sequence: u64) -> bool {
        self.records.get(&member).is_some_and(|it| it.accepted.sequence > sequence && !it.refused.is_empty())
    }

    /// Returns the number and the size of the instances of `member`.
    pub(super) fn usage_of(&self, member: MemberId) -> (usize, usize) {
        self.records.get(&member).map_or((0, 0), |stored| (stored.accepted.instances.len(), stored.bytes))
    }

    /// Returns the number of instances.
    pub(super) fn count(&self) -> usize {
        self.usage.count
    }

    /// Returns the size of all instances, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.usage.bytes
    }

    /// Returns the instances of `member`, with the epoch at which they were committed.
    pub(super) fn of(&self, member: MemberId) -> Option<(Epoch, &Arc<MemberInstances>)> {
        self.records.get(&member).map(|stored| (stored.epoch, &stored.accepted))
    }

    /// Returns the instances of each member that has sent a record, with their epochs, ordered by member.
    pub(super) fn all(&self) -> impl Iterator<Item = (Epoch, &Arc<MemberInstances>)> {
        self.records.values().map(|stored| (stored.epoch, &stored.accepted))
    }
}

impl RecordStore for Instances {
    fn remove_member(&mut self, _index: u64, member: MemberId, _is_planned: bool) {
        if let Some(stored) = self.records.remove(&member) {
            stored.accepted.instances.iter().for_each(|instance| self.usage.remove(instance));
        }
    }

    fn check(&self, has_record: &dyn Fn(MemberId) -> bool) -> Result<(), String> {
        let mut actual = Usage::default();
        for (member, Stored { accepted, bytes, .. }) in &self.records {
            let is_ordered = accepted.instances.is_sorted_by(|a, b| a.id < b.id);
            let size: usize = accepted.instances.iter().map(|instance| instance.size()).sum();
            if !has_record(*member) || accepted.member != *member || !is_ordered || size != *bytes {
                return Err(format!("the instances of {member} do not match its record"));
            }
            for instance in &accepted.instances {
                instance.check_for_catalog().map_err(|error| format!("{member}: {error}"))?;
                actual.add(instance);
            }
        }
        if actual != self.usage {
            return Err(format!("wrong total of the instances: stored {:?}, actual {actual:?}", self.usage));
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        to_bytes(self)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), String> {
        *self = from_trusted_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
