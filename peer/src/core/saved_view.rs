//! The view and the catalog that an earlier process has saved, while this peer brings them up to date.
//!
//! The copy stays apart from the peer's own view. It becomes that view only if it matches the digest in the admission,
//! so an old, foreign or rolled-back copy costs a download and nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::wire::message::{ClusterId, ContentDigest, Roster};
use coterie_common::{Address, Catalog, CatalogUpdate, Change, Epoch, View};

/// A complete view with its catalog, which a peer can keep over a restart.
#[derive(Clone, Debug)]
pub struct SavedView {
    /// The cluster to which the view belongs.
    pub cluster: ClusterId,
    /// The members.
    pub view: View,
    /// Their services.
    pub catalog: Arc<Catalog>,
    /// Each member's number of links in the last whole view.
    pub degrees: BTreeMap<Address, u32>,
}

impl SavedView {
    /// Creates the copy from the form in which a seed sends it.
    pub fn new(cluster: ClusterId, roster: &Roster, services: &CatalogUpdate) -> Self {
        let (view, mut catalog) = (roster.view(), Catalog::default());
        catalog.apply(services, &view);
        let degrees = roster.members.iter().map(|(member, degree)| (member.id.address, *degree)).collect();
        SavedView { cluster, view, catalog: Arc::new(catalog), degrees }
    }

    /// Returns the form in which a seed would send this view and its catalog.
    pub fn to_whole(&self) -> (Roster, CatalogUpdate) {
        let degree = |address| self.degrees.get(&address).copied().unwrap_or(0);
        let members = self.view.members().map(|member| (Arc::clone(member), degree(member.id.address)));
        (Roster { epoch: self.view.epoch, members: members.collect() }, self.catalog.to_whole())
    }

    /// Applies a push that continues the view, with the `services` that came with it.
    pub(crate) fn apply(&mut self, epoch: Epoch, changes: Vec<Change>, services: Option<&CatalogUpdate>) {
        let applied = self.view.apply(epoch, changes);
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.remove_ended(&applied);
        if let Some(services) = services {
            catalog.merge(services, |member| self.view.get(member).is_some());
        }
    }

    /// Returns whether a seed with this `digest` has the same view and catalog.
    pub(crate) fn matches(&self, digest: &ContentDigest) -> bool {
        digest.matches(&self.view, &self.catalog)
    }
}
