//! All peers with the same view have the same catalog, which holds only members of that view. In the end, the catalog
//! shows what each member's application last advertised, also after a rejoin, an upgrade or a restore.
//!
//! A scoped member lacks only what its scope does not allow, and what does not fit within its quotas in the end.
//!
//! After the seeds have returned to older copies, later changes can make a peer's view and services equal to theirs before
//! it detects that. Its catalog may then name another epoch of its last change, until the next one. The same
//! applies to a peer that starts with a saved view.
//!
//! `agreement` compares the seeds' registries.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use coterie_common::{Address, Advertisement, Catalog, Epoch, Instant, MemberId, Quota, ServiceInstance};
use coterie_peer::core::Peer;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::scoped_members::{ScopedMembers, allows_instance, is_listed};
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Catalogs {
    /// The last advertisement of each running application.
    desired: BTreeMap<Address, Advertisement>,
    /// The last registered instances of each running application.
    registered: BTreeMap<Address, Vec<ServiceInstance>>,
    /// After a restore, the peers that have since started without a saved view, or shown the log's catalog with its epoch.
    exact_since_restore: Option<BTreeSet<Address>>,
    scoped: ScopedMembers,
}

fn members_with_endpoints(catalog: &Catalog) -> impl Iterator<Item = MemberId> {
    catalog.endpoint_names().flat_map(|name| catalog.endpoints(name)).map(|it| it.member)
}

/// Returns whether the log has the view of `core` and the same advertisements and instances at its epoch.
fn has_logged_advertisements(core: &Peer, truth: &Truth) -> bool {
    let (view, held) = (core.view(), core.catalog());
    let logged = truth.catalog_at(view.epoch);
    truth.has_view(view)
        && view.members().all(|it| {
            held.map_or_default(|all| all.advertised_with_reasons(it.id))
                == logged.map_or_default(|all| all.advertised_with_reasons(it.id))
                && held.map_or_default(|all| all.registered_by(it.id))
                    == logged.map_or_default(|all| all.registered_by(it.id))
        })
}

impl Catalogs {
    /// Returns the advertisement of `peer` without the services that its token keeps out of the log.
    fn admissible_services(&self, peer: Address, truth: &Truth) -> Option<Advertisement> {
        let mut desired = self.desired.get(&peer)?.clone();
        if let Some((scope, usage)) = self.scoped.bounds_at(truth.registry(), peer) {
            let member = truth.registry().at(peer)?.id;
            let logged = truth.registry().services_of(member).map(|(_, it)| &it.advertisement.services);
            let fits = usage[Quota::Instances] < scope.quotas[Quota::Instances];
            desired.services.retain(|name, _| {
                is_listed(&scope.services, name) && (fits || logged.is_some_and(|it| it.contains_key(name)))
            });
        }
        Some(desired)
    }

    /// Describes how the log or the outcome at `peer` differs from the instances that its application has registered.
    fn find_missing_instances(&self, peer: Address, core: &Peer, truth: &Truth) -> Option<String> {
        let desired = self.registered.get(&peer).cloned().unwrap_or_default();
        let logged = truth.registry().registered_by(core.member()?);
        let errors = core.instances_outcome().map(|errors| errors.len());
        let bounds = self.scoped.bounds_at(truth.registry(), peer);
        let is_admissible = |instance: &&ServiceInstance| {
            bounds.is_none_or(|(scope, usage)| {
                let fits = usage[Quota::Instances] < scope.quotas[Quota::Instances]
                    && usage[Quota::InstanceBytes] + instance.size() <= scope.quotas[Quota::InstanceBytes];
                allows_instance(scope, peer.ip(), instance)
                    && (fits || logged.iter().any(|it| it.id == instance.id))
            })
        };
        let is_settled = logged.iter().map(AsRef::as_ref).eq(desired.iter().filter(is_admissible))
            && errors == Some(desired.len() - logged.len());
        (!is_settled).then(|| {
            format!("{peer} registers {desired:?} with {errors:?} errors, and the log has {logged:?}")
        })
    }

    fn compare(&self, peer: Address, epoch: Epoch, catalog: &Catalog, truth: &Truth) -> Result<(), String> {
        let logged = &*truth.catalog_at(epoch).map_or_default(Cow::Borrowed);
        let may_keep_epoch = self.exact_since_restore.as_ref().is_some_and(|exact| !exact.contains(&peer));
        let has_same_services = || {
            let mut catalog = catalog.clone();
            catalog.epoch = logged.epoch;
            catalog == *logged
        };
        if catalog != logged && !(may_keep_epoch && has_same_services()) {
            return Err(format!("at epoch {epoch}, {peer} has {catalog:?}, but the log has {logged:?}"));
        }
        let mut members = members_with_endpoints(catalog);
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
        self.scoped.observe(observed);
        match *observed {
            Observed::CatalogHeld { peer, epoch, catalog } if !truth.may_be_stale(peer) => {
                if self.exact_since_restore.is_some()
                    && truth.catalog_at(epoch).is_some()
                    && *truth.catalog_at(epoch).map_or_default(Cow::Borrowed) == *catalog
                    && let Some(exact) = &mut self.exact_since_restore
                {
                    exact.insert(peer);
                }
                return self.compare(peer, epoch, catalog, truth);
            }
            Observed::SeedsRestored { .. } => self.exact_since_restore = Some(BTreeSet::new()),
            Observed::Advertising { peer, advertisement } => {
                drop(self.desired.insert(peer, advertisement.clone()));
            }
            Observed::InstancesSet { peer, instances } => {
                self.registered.insert(peer, instances.to_vec());
            }
            Observed::Started { host } => {
                self.desired.remove(&host.address());
                self.exact_since_restore.iter_mut().for_each(|exact| _ = exact.insert(host.address()));
                self.registered.remove(&host.address());
            }
            Observed::HasSavedView { peer } => {
                self.exact_since_restore.iter_mut().for_each(|exact| _ = exact.remove(&peer));
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let registry = truth.registry();
        processes.peers.iter().find_map(|(peer, core)| {
            // `restores` requires that a stale peer detects the restore.
            let core =
                core.filter(|core| !truth.may_be_stale(*peer) || has_logged_advertisements(core, truth))?;
            if let Err(difference) = self.compare(*peer, core.view().epoch, core.catalog()?, truth) {
                return Some(difference);
            }
            if let Some(difference) = self.find_missing_instances(*peer, core, truth) {
                return Some(difference);
            }
            let admissible = self.admissible_services(*peer, truth);
            let desired = admissible.as_ref().filter(|desired| !desired.is_empty());
            let outcome = core.services_outcome();
            let logged =
                truth.catalog_at(registry.epoch()).and_then(|catalog| catalog.advertised_by(core.member()?));
            (logged != desired || outcome != Some(Ok(()))).then(|| {
                format!("{peer} advertises {desired:?} with {outcome:?}, and the log has {logged:?}")
            })
        })
    }
}
