//! The services that members advertise.
//!
//! Each accepted update is also a view change, so sessions receive it with the view's own pushes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::limits::INSTANCES_MAX;
use coterie_common::{
    CatalogUpdate, Change, Epoch, Event, Member, MemberId, RejectReason, Rejection, ServiceUpdate,
};
use serde::{Deserialize, Serialize};

use super::Registry;
use crate::core::entry::Applied;

/// The replicated state of the services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Services {
    /// The index of the entry that last changed `records`.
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

impl Services {
    /// Replaces a member's record with the update from the entry at `index`. A rejected update changes nothing.
    fn replace(&mut self, index: u64, update: &ServiceUpdate) -> Result<(), Rejection> {
        let new = &update.advertisement;
        new.check().map_err(|error| Rejection::new(RejectReason::BadRequest, error.to_string()))?;
        let old = self.records.get(&update.member).map(|record| &record.update.advertisement);
        let instances = self.instances - old.map_or(0, |old| old.services.len()) + new.services.len();
        if instances > INSTANCES_MAX {
            let detail = format!("the cluster would exceed the limit of {INSTANCES_MAX} service instances");
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        if old.is_some_and(|old| old.available().any(|before| new.available().all(|after| after != before))) {
            self.withdrawn = Epoch(index);
        }
        self.epoch = Epoch(index);
        self.instances = instances;
        self.records.insert(update.member, Record { epoch: self.epoch, update: Arc::new(update.clone()) });
        Ok(())
    }

    /// Removes the services of a member that the entry at `index` has removed.
    pub(super) fn remove_member(&mut self, index: u64, member: MemberId) {
        if let Some(record) = self.records.remove(&member) {
            self.instances -= record.update.advertisement.services.len();
            self.epoch = Epoch(index);
        }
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
        if let Err(rejection) = self.services.replace(index, update) {
            return Applied::Rejected(rejection);
        }
        let updated = Arc::new(Member { updated: Epoch(index), ..member.clone() });
        self.members.insert(member.id.address, Arc::clone(&updated));
        changes.push(Change { epoch: Epoch(index), event: Event::Updated(updated) });
        Applied::Updated
    }

    /// Returns whether `update` or a later one of its member is applied.
    pub fn has_applied_services(&self, update: &ServiceUpdate) -> bool {
        self.services_of(update.member).is_some_and(|(_, last)| last.sequence >= update.sequence)
    }

    /// Returns the last applied update of `member`, with the epoch at which it was committed.
    pub fn services_of(&self, member: MemberId) -> Option<(Epoch, &Arc<ServiceUpdate>)> {
        self.services.records.get(&member).map(|record| (record.epoch, &record.update))
    }

    /// Returns the epoch of the last update that made an instance unavailable.
    pub fn last_withdrawal(&self) -> Epoch {
        self.services.withdrawn
    }

    /// Returns the services that belong to the whole view, or `None` if no member has ever advertised anything.
    pub fn whole_catalog(&self) -> Option<CatalogUpdate> {
        let Services { epoch, records, .. } = &self.services;
        let members = records.values().map(|record| Arc::clone(&record.update)).collect();
        (*epoch > Epoch(0)).then_some(CatalogUpdate { epoch: *epoch, members })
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
        let records = updated.into_iter().filter_map(|member| self.services_of(member));
        let members = records.filter(|(epoch, _)| *epoch > previous).map(|(_, update)| Arc::clone(update));
        Some(CatalogUpdate { epoch, members: members.collect() })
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
            record.update.advertisement.check().map_err(|error| format!("{id}: {error}"))?;
        }
        let actual: usize = records.values().map(|record| record.update.advertisement.services.len()).sum();
        if actual != *instances || actual > INSTANCES_MAX {
            Err(format!("wrong number of service instances: stored {instances}, actual {actual}"))
        } else if withdrawn > epoch || *epoch > self.epoch {
            Err(format!("the services are newer than the view at epoch {}", self.epoch))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests;
