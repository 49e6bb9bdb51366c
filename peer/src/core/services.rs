//! This peer's copy of the catalog.
//!
//! The catalog changes only together with the view. A seed sends a `Catalog` message directly before the view message
//! that it belongs to, and this module keeps it until then.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::{Catalog, CatalogUpdate, Change, Epoch, Event, PendingCatalog, View};

use crate::core::effect::SeedSlot;

/// The services of all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Services {
    catalog: Arc<Catalog>,
    /// The services that belong to the next view message of each session.
    pending: BTreeMap<SeedSlot, PendingCatalog>,
}

impl Services {
    pub(crate) fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Returns the services that belong to the next view message from `seed`, to add to them.
    pub(crate) fn pending(&mut self, seed: SeedSlot) -> &mut PendingCatalog {
        self.pending.entry(seed).or_default()
    }

    /// Prepares the services from `seed` for its view changes. Returns `false` if they do not continue the catalog.
    pub(crate) fn expand_pending(&mut self, seed: SeedSlot) -> bool {
        self.pending.get_mut(&seed).is_none_or(|pending| pending.expand(&self.catalog))
    }

    /// Removes and returns the services that `seed` has sent since its last view message.
    pub(crate) fn take_pending(&mut self, seed: SeedSlot) -> Option<Arc<CatalogUpdate>> {
        self.pending.remove(&seed)?.take()
    }

    /// Returns an empty update if `changes` remove a member that has services. A correct seed sends one itself, but the
    /// catalog must never list a member that the view lacks.
    pub(crate) fn implied_update(&self, epoch: Epoch, changes: &[Change]) -> Option<Arc<CatalogUpdate>> {
        let removes_services = |change: &Change| match &change.event {
            Event::Left(id) | Event::Died(id, _) | Event::Replaced { old: id, .. } => {
                self.catalog.advertised_by(*id).is_some() || !self.catalog.endpoints_of(*id).is_empty()
            }
            Event::Joined(_) | Event::Updated(_) => false,
        };
        changes.iter().any(removes_services).then(|| Arc::new(CatalogUpdate::new(epoch, Vec::new())))
    }

    /// Applies the services that came with the changes that led to `view`.
    pub(crate) fn apply(&mut self, update: &CatalogUpdate, changes: &[Change], view: &View) {
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.remove_ended(changes);
        catalog.merge(update, |member| view.get(member).is_some());
    }

    /// Returns whether `whole`, a seed's catalog for `view`, has other advertisements or instances than this peer's.
    pub(crate) fn differs_from(&self, whole: &CatalogUpdate, view: &View) -> bool {
        let mut theirs = Catalog::default();
        theirs.apply(whole, view);
        view.members().any(|member| {
            theirs.advertisement_of(member.id) != self.catalog.advertisement_of(member.id)
                || theirs.endpoints_of(member.id) != self.catalog.endpoints_of(member.id)
        })
    }

    /// Replaces the catalog with the services that came with the whole `view`.
    pub(crate) fn replace(&mut self, update: &CatalogUpdate, view: &View) {
        self.catalog = Arc::default();
        self.apply(update, &[], view);
    }

    /// Forgets the catalog, because the seeds have another history.
    pub(crate) fn forget_history(&mut self) {
        self.catalog = Arc::default();
    }
}
