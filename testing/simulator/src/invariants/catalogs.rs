//! All peers with the same view have the same catalog, which holds only members of that view. In the end, the catalog
//! shows what each member's application last advertised, also after a rejoin, an upgrade or a restore.
//!
//! After the seeds have returned to older copies, later changes can make a peer's view and services equal to theirs before
//! it detects that. Its catalog may then name another epoch of its last change, until the next one.
//!
//! A program that does not support services has an empty catalog. `agreement` compares the seeds' registries.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::{Address, Advertisement, Catalog, Epoch, Instant, Version};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Catalogs {
    /// The last advertisement of each running application.
    desired: BTreeMap<Address, Advertisement>,
    /// The hosts whose installed program does not support services.
    installed_old: BTreeSet<Address>,
    /// The hosts whose running program does not support services.
    running_old: BTreeSet<Address>,
    /// After a restore, the peers that have since started or shown the log's catalog with its epoch.
    exact_since_restore: Option<BTreeSet<Address>>,
}

impl Catalogs {
    fn compare(&self, peer: Address, epoch: Epoch, catalog: &Catalog, truth: &Truth) -> Result<(), String> {
        let none = Catalog::default();
        let logged = truth.catalog_at(epoch).filter(|_| !self.running_old.contains(&peer)).unwrap_or(&none);
        let may_keep_epoch = self.exact_since_restore.as_ref().is_some_and(|exact| !exact.contains(&peer));
        let has_same_services = || {
            let mut catalog = catalog.clone();
            catalog.epoch = logged.epoch;
            catalog == *logged
        };
        if catalog != logged && !(may_keep_epoch && has_same_services()) {
            return Err(format!("at epoch {epoch}, {peer} has {catalog:?}, but the log has {logged:?}"));
        }
        let mut members = catalog.names().flat_map(|name| catalog.instances(name)).map(|it| it.member);
        let former = members.find(|id| truth.removal_of(*id).is_some_and(|(removed, _)| removed <= epoch));
        former.map_or(Ok(()), |id| {
            Err(format!("at epoch {epoch}, {peer} has a service of the former member {id}"))
        })
    }
}

impl Invariant for Catalogs {
    fn name(&self) -> &'static str {
        "catalogs"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::CatalogHeld { peer, epoch, catalog } if !truth.may_be_stale(peer) => {
                if let Some(exact) = &mut self.exact_since_restore
                    && truth.catalog_at(epoch) == Some(catalog)
                {
                    exact.insert(peer);
                }
                return self.compare(peer, epoch, catalog, truth);
            }
            Observed::SeedsRestored { .. } => self.exact_since_restore = Some(BTreeSet::new()),
            Observed::Advertising { peer, advertisement } => {
                drop(self.desired.insert(peer, advertisement.clone()));
            }
            Observed::Installed { host, max_version } if max_version < Version::FOURTH => {
                self.installed_old.insert(host.address());
            }
            Observed::Installed { host, .. } => drop(self.installed_old.remove(&host.address())),
            Observed::Started { host } => {
                self.desired.remove(&host.address());
                self.exact_since_restore.iter_mut().for_each(|exact| _ = exact.insert(host.address()));
                self.running_old.remove(&host.address());
                self.running_old.extend(self.installed_old.get(&host.address()));
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let registry = truth.registry();
        processes.peers.iter().find_map(|(peer, core)| {
            // `restores` requires that a stale peer detects the restore.
            let core = core.filter(|_| !truth.may_be_stale(*peer))?;
            if let Err(difference) = self.compare(*peer, core.view().epoch, core.catalog()?, truth) {
                return Some(difference);
            }
            let desired = self.desired.get(peer).filter(|desired| !desired.is_empty());
            let outcome = core.services_outcome();
            if registry.version() < Version::FOURTH || self.running_old.contains(peer) {
                let is_rejected = matches!(outcome, Some(Err(_)));
                return desired
                    .filter(|_| !is_rejected)
                    .map(|_| format!("{peer} does not know of its rejection"));
            }
            let logged = truth.catalog_at(registry.epoch()).and_then(|catalog| catalog.of(core.member()?));
            (logged != desired || outcome != Some(Ok(()))).then(|| {
                format!("{peer} advertises {desired:?} with {outcome:?}, and the log has {logged:?}")
            })
        })
    }
}
