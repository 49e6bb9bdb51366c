//! Collects the messages about services that precede a view message on one session.

use std::sync::Arc;

use super::{CatalogUpdate, MemberInstances};

/// The part of the catalog that belongs to the next view message.
#[derive(Clone, Debug, Default)]
pub struct PendingCatalog {
    instances: Arc<[Arc<MemberInstances>]>,
    update: Option<Arc<CatalogUpdate>>,
}

impl PendingCatalog {
    /// Keeps the content of an `Instances` message.
    pub fn handle_instances(&mut self, instances: Arc<[Arc<MemberInstances>]>) {
        self.instances = instances;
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
