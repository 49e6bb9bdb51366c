//! The catalog: the services that members advertise, and the instances that they register.
//!
//! Each accepted update is also a view change, so sessions receive it with the view's own pushes.
//!
//! The catalog shows every instance of an unreachable member as unhealthy. The member's records stay as it sent them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::INSTANCES_WITH_REASONS_MAX;
use coterie_common::state::record::{self, RecordUpdate};
use coterie_common::{
    CatalogUpdate, Change, Epoch, Event, Health, Member, MemberId, MemberInstances, RejectReason, Rejection,
    ServiceInstance, ServiceUpdate, differing_instances,
};
use serde::{Deserialize, Serialize};

use super::Registry;
use super::instances::Instances;
use super::limits::Limits;
use crate::core::entry::Applied;

/// The replicated state of the services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Services {
    /// The index of the entry that last changed `records` or the registered instances.
    epoch: Epoch,
    /// The index of the last update that made an instance unavailable.
    withdrawn: Epoch,
    /// The number of instances in `records`.
    instances: usize,
    /// The last update of each current member that has sent one. An empty one stays for its sequence number.
    records: BTreeMap<MemberId, Record>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The index of the entry that committed the update.
    epoch: Epoch,
    update: Arc<ServiceUpdate>,
}

/// The numbers of one service's instances.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InstanceCounts {
    pub(crate) available: usize,
    pub(crate) draining: usize,
    pub(crate) total: usize,
}

impl InstanceCounts {
    /// Returns the number of instances that are available, or out of service on purpose.
    pub(crate) fn remaining(&self) -> u64 {
        (self.available + self.draining) as u64
    }
}

impl Services {
    /// Replaces a member's record with the update from the entry at `index`. A rejected update changes nothing.
    fn replace(
        &mut self,
        index: u64,
        mut update: ServiceUpdate,
        registered: &Instances,
        limits: Limits,
    ) -> Result<(), Rejection> {
        let new = &update.advertisement;
        new.check().map_err(|error| Rejection::new(RejectReason::BadRequest, error.to_string()))?;
        let old = self.records.get(&update.member).map(|record| &record.update.advertisement);
        let instances = self.instances - old.map_or(0, |old| old.services.len()) + new.services.len();
        if instances + registered.count() > limits.instances {
            return Err(limits.too_many_instances());
        }
        let starts_drain = new.is_draining && !old.is_some_and(|old| old.is_draining);
        if (starts_drain && registered.of(update.member).is_some())
            || old
                .is_some_and(|old| old.available().any(|before| new.available().all(|after| after != before)))
        {
            self.withdrawn = Epoch(index);
        }
        self.epoch = Epoch(index);
        self.instances = instances;
        update
            .reasons
            .retain(|name, _| instances <= INSTANCES_WITH_REASONS_MAX && new.services.contains_key(name));
        self.records.insert(update.member, Record { epoch: self.epoch, update: Arc::new(update) });
        Ok(())
    }

    /// Removes the services of a member that the entry at `index` has removed.
    pub(super) fn remove_member(&mut self, index: u64, member: MemberId, registered: &Instances) {
        let record = self.records.remove(&member);
        self.instances -= record.as_ref().map_or(0, |record| record.update.advertisement.services.len());
        if record.is_some() || registered.of(member).is_some() {
            self.epoch = Epoch(index);
        }
    }

    /// Returns the number of services in all advertisements.
    pub(super) fn count(&self) -> usize {
        self.instances
    }

    /// Continues under a new cluster ID at `index`. The lost seeds may have announced later epochs than this one.
    pub(super) fn continue_at(&mut self, index: u64) {
        if self.epoch > Epoch(0) {
            self.epoch = Epoch(index);
        }
    }
}

impl Registry {
    /// Applies an update of `member`, unless a later one is applied.
    pub(super) fn update_services(
        &mut self,
        index: u64,
        member: &Member,
        update: &ServiceUpdate,
        changes: &mut Vec<Change>,
    ) -> Applied {
        if self.has_applied_services(update) {
            return Applied::Updated;
        }
        let mut allowed = update.clone();
        // Invalid reasons must not keep a change of health out of the catalog.
        if !allowed.reasons.is_empty() && allowed.check().is_err() {
            allowed.reasons.clear();
        }
        self.drop_refused_services(&mut allowed);
        if let Err(rejection) = self.services.replace(index, allowed, self.records.instances(), self.limits())
        {
            return Applied::Rejected(rejection);
        }
        self.mark_updated(index, member, changes);
        Applied::Updated
    }

    /// Applies a record of instances of `member`, unless a later one is applied.
    pub(super) fn update_instances(
        &mut self,
        index: u64,
        member: &Member,
        update: &RecordUpdate,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        if self.records.has_applied(update) {
            return Ok(());
        }
        // The member computes its changes from the catalog, which differs from its record while it is marked.
        let base = self.instances_of(member.id).map_or(Epoch(0), |(epoch, _)| epoch);
        if matches!(update.record, record::Record::InstanceChanges(_))
            && (self.marks.is_unreachable(member.id) || self.marks.changed_at(member.id) > base)
        {
            return Err(RejectReason::Superseded.into());
        }
        let before = self.registered_by(member.id).to_vec();
        self.update_record(index, member, update)?;
        let after = self.registered_by(member.id);
        let stays =
            |old: &ServiceInstance| after.iter().any(|new| new.is_available() && old.has_target_of(new));
        if differing_instances(&before, after).any(|it| it.is_available() && !stays(it)) {
            self.services.withdrawn = Epoch(index);
        }
        self.services.epoch = Epoch(index);
        self.mark_updated(index, member, changes);
        Ok(())
    }

    /// Publishes the services of `member` again, because the entry at `index` has set or cleared its mark.
    pub(super) fn republish_services(&mut self, index: u64, member: &Member, changes: &mut Vec<Change>) {
        if self.services_of(member.id).is_some() || self.instances_of(member.id).is_some() {
            if self.marks.is_unreachable(member.id) {
                self.services.withdrawn = Epoch(index);
            }
            self.services.epoch = Epoch(index);
            self.mark_updated(index, member, changes);
        }
    }

    /// Makes a change of the services of `member` a view change.
    fn mark_updated(&mut self, index: u64, member: &Member, changes: &mut Vec<Change>) {
        let updated = Arc::new(Member { updated: Epoch(index), ..member.clone() });
        self.members.insert(member.id.address, Arc::clone(&updated));
        changes.push(Change { epoch: Epoch(index), event: Event::Updated(updated) });
    }

    /// Returns the registered instances of `member`, with the epoch at which they were committed.
    pub fn instances_of(&self, member: MemberId) -> Option<(Epoch, &Arc<MemberInstances>)> {
        self.records.instances().of(member)
    }

    /// Returns the registered instances of `member`.
    pub fn registered_by(&self, member: MemberId) -> &[Arc<ServiceInstance>] {
        self.instances_of(member).map_or(&[], |(_, record)| &record.instances)
    }

    /// Returns whether `update` or a later one of its member is applied.
    pub fn has_applied_services(&self, update: &ServiceUpdate) -> bool {
        self.services_of(update.member).is_some_and(|(_, last)| last.sequence >= update.sequence)
    }

    /// Returns the last applied update of `member`, with the epoch at which it was committed.
    pub fn services_of(&self, member: MemberId) -> Option<(Epoch, &Arc<ServiceUpdate>)> {
        self.services.records.get(&member).map(|record| (record.epoch, &record.update))
    }

    /// Returns whether `member` has an advertised service or a registered instance.
    pub(crate) fn has_instances(&self, member: MemberId) -> bool {
        !self.registered_by(member).is_empty()
            || self.services_of(member).is_some_and(|(_, it)| !it.advertisement.services.is_empty())
    }

    /// Returns the epoch of the last update that made an instance unavailable.
    pub fn last_withdrawal(&self) -> Epoch {
        self.services.withdrawn
    }

    /// Returns the epoch of the last change of the catalog.
    pub(crate) fn services_epoch(&self) -> Epoch {
        self.services.epoch
    }

    /// Counts the instances of each service as the catalog shows them, without building it.
    pub(crate) fn instance_counts(&self) -> BTreeMap<String, InstanceCounts> {
        let mut all = BTreeMap::<&str, InstanceCounts>::new();
        let mut add = |service, member, is_available: bool, is_draining: bool| {
            let counts = all.entry(service).or_default();
            counts.available +=
                usize::from(is_available && !is_draining && !self.marks.is_unreachable(member));
            counts.draining += usize::from(is_draining);
            counts.total += 1;
        };
        for (member, Record { update, .. }) in &self.services.records {
            for (name, service) in &update.advertisement.services {
                add(name, *member, service.is_healthy, update.advertisement.is_draining);
            }
        }
        for (_, record) in self.records.instances().all() {
            let is_draining =
                self.services_of(record.member).is_some_and(|(_, it)| it.advertisement.is_draining);
            for it in &record.instances {
                add(&it.service, record.member, it.is_available(), is_draining || it.is_draining);
            }
        }
        all.into_iter().map(|(name, counts)| (name.to_owned(), counts)).collect()
    }

    /// Returns the name of each instance's service.
    pub(crate) fn service_names(&self) -> impl Iterator<Item = &String> {
        let advertised =
            self.services.records.values().flat_map(|it| it.update.advertisement.services.keys());
        let registered = self.records.instances().all().flat_map(|(_, it)| &it.instances);
        advertised.chain(registered.map(|it| &it.service))
    }

    /// Returns the services that belong to the whole view, or `None` if no member has ever advertised anything.
    pub fn whole_catalog(&self) -> Option<CatalogUpdate> {
        let Services { epoch, records, .. } = &self.services;
        let members = records.values().map(|record| self.published_services(&record.update)).collect();
        let instances = self.records.instances().all().map(|(_, it)| self.published_instances(it)).collect();
        (*epoch > Epoch(0)).then_some(CatalogUpdate { epoch: *epoch, members, instances })
    }

    /// Returns the services that belong to `changes`, which lead from `previous` to the current view. Returns `None` if
    /// the catalog has not changed since `previous`.
    pub fn catalog_since(&self, previous: Epoch, changes: &[Change]) -> Option<CatalogUpdate> {
        let epoch = Some(self.services.epoch).filter(|epoch| *epoch > previous)?;
        let updated_member = |change: &Change| match &change.event {
            Event::Joined(member) | Event::Replaced { new: member, .. } | Event::Updated(member) => {
                Some(member.id)
            }
            Event::Left(_) | Event::Died(..) => None,
        };
        let updated: BTreeSet<MemberId> = changes.iter().filter_map(updated_member).collect();
        let mut update = CatalogUpdate::new(epoch, Vec::new());
        for member in updated {
            let is_new = |committed: Epoch| committed.max(self.marks.changed_at(member)) > previous;
            let services = self.services_of(member).filter(|(committed, _)| is_new(*committed));
            update.members.extend(services.map(|(_, it)| self.published_services(it)));
            let instances = self.instances_of(member).filter(|(committed, _)| is_new(*committed));
            update.instances.extend(instances.map(|(_, it)| self.published_instances(it)));
        }
        Some(update)
    }

    /// Returns a member's advertisement as the catalog shows it.
    fn published_services(&self, update: &Arc<ServiceUpdate>) -> Arc<ServiceUpdate> {
        let mut update = Arc::clone(update);
        if self.marks.is_unreachable(update.member) {
            Arc::make_mut(&mut update)
                .advertisement
                .services
                .values_mut()
                .for_each(|it| it.is_healthy = false);
        }
        update
    }

    /// Returns a member's instances as the catalog shows them.
    fn published_instances(&self, record: &Arc<MemberInstances>) -> Arc<MemberInstances> {
        let mut record = Arc::clone(record);
        if self.marks.is_unreachable(record.member) {
            for instance in &mut Arc::make_mut(&mut record).instances {
                Arc::make_mut(instance).health = Health::Unhealthy;
            }
        }
        record
    }

    /// Checks that the records are valid, belong to members, and are no newer than the view.
    pub(super) fn check_services(&self) -> Result<(), String> {
        let Services { epoch, withdrawn, instances, records } = &self.services;
        for (id, record) in records {
            let is_in_view =
                self.member(*id).is_some_and(|member| record.epoch <= member.updated.min(*epoch));
            if !is_in_view || record.update.member != *id {
                return Err(format!("the services of {id} do not match the view"));
            }
            record.update.check().map_err(|error| format!("{id}: {error}"))?;
        }
        for (committed, record) in self.records.instances().all() {
            if self.member(record.member).is_none_or(|member| committed > member.updated.min(*epoch)) {
                return Err(format!("the instances of {} do not match the view", record.member));
            }
        }
        let actual: usize = records.values().map(|record| record.update.advertisement.services.len()).sum();
        if actual != *instances || actual + self.records.instances().count() > self.limits().instances {
            Err(format!("wrong number of service instances: stored {instances}, actual {actual}"))
        } else if self.records.instances().bytes() > self.limits().instance_bytes {
            Err(format!("the instances exceed the limit of {} bytes", self.limits().instance_bytes))
        } else if withdrawn > epoch || *epoch > self.epoch {
            Err(format!("the services are newer than the view at epoch {}", self.epoch))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests;
