//! Collects the messages about services that precede a view message on one session.

use std::sync::Arc;

use super::{Catalog, CatalogUpdate, MemberInstanceChanges, MemberInstances};

/// The part of the catalog that belongs to the next view message.
#[derive(Clone, Debug, Default)]
pub struct PendingCatalog {
    instances: Arc<[Arc<MemberInstances>]>,
    changes: Arc<[MemberInstanceChanges]>,
    update: Option<Arc<CatalogUpdate>>,
}

impl PendingCatalog {
    /// Keeps the content of an `Instances` message.
    pub fn handle_instances(&mut self, instances: Arc<[Arc<MemberInstances>]>) {
        self.instances = instances;
    }

    /// Keeps the content of an `InstanceChanges` message.
    pub fn handle_changes(&mut self, changes: Arc<[MemberInstanceChanges]>) {
        self.changes = changes;
    }

    /// Turns the changes of single instances into whole records, with the other instances from `catalog`. Call it when
    /// view changes arrive. If it returns `false`, discard them and send `ChangesSince`, whose answer has whole records.
    #[must_use]
    pub fn expand(&mut self, catalog: &Catalog) -> bool {
        std::mem::take(&mut self.changes).iter().all(|changes| {
            let record =
                changes.expand(catalog.sequence_of(changes.member), catalog.registered_by(changes.member));
            let (Some(record), Some(update)) = (record, &mut self.update) else { return false };
            Arc::make_mut(update).instances.push(Arc::new(record));
            true
        })
    }

    /// Keeps the content of a `Catalog` message, together with the instances that preceded it.
    pub fn handle_catalog(&mut self, mut update: Arc<CatalogUpdate>) {
        let instances = std::mem::take(&mut self.instances);
        if !instances.is_empty() {
            Arc::make_mut(&mut update).instances = instances.to_vec();
        }
        self.update = Some(update);
    }

    /// Removes and returns what has arrived since the last view message.
    pub fn take(&mut self) -> Option<Arc<CatalogUpdate>> {
        std::mem::take(self).update
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Incarnation, InstanceChanges, MemberId, ServiceInstance};

    #[test]
    fn changes_expand_only_on_a_record_between_their_base_and_their_result() {
        let member = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let [api, web] = ["api", "web"].map(|name| Arc::new(ServiceInstance::new(name, 80)));
        let record = |sequence, instances| Arc::new(MemberInstances { member, sequence, instances });
        for (known, applies) in [(2, false), (3, true), (4, true), (5, true), (6, false)] {
            let mut catalog = Catalog::default();
            let instances = vec![record(known, vec![Arc::clone(&web)])];
            catalog.merge(&CatalogUpdate { instances, ..CatalogUpdate::default() }, |_| true);
            let mut pending = PendingCatalog::default();
            let changes = InstanceChanges { base: 3, changed: vec![Arc::clone(&api)], removed: Vec::new() };
            pending.handle_changes([MemberInstanceChanges { member, sequence: 5, changes }].into());
            pending.handle_catalog(Arc::default());
            assert_eq!(pending.expand(&catalog), applies, "{known}");
            let expected = applies.then(|| record(5, vec![Arc::clone(&api), Arc::clone(&web)]));
            assert_eq!(pending.take().unwrap().instances, expected.as_slice());
        }
    }
}
