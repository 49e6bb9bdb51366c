//! A node's copy of all advertisements, indexed by service.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::{Advertisement, CatalogUpdate};
use crate::{Epoch, MemberId, View};

/// One member's instance of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The member that advertises the service.
    pub member: MemberId,
    /// The port at which the service listens.
    pub port: u16,
    /// Whether the member reports the service as healthy.
    pub is_healthy: bool,
    /// Whether the member is in maintenance mode.
    pub is_draining: bool,
}

impl Instance {
    /// Returns the member's IP address with the service's port.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.member.address.ip(), self.port)
    }

    /// Returns whether the instance should get requests: it is healthy and not draining.
    pub fn is_available(&self) -> bool {
        self.is_healthy && !self.is_draining
    }
}

/// The number of instances of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Availability<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The instances that are healthy and not draining.
    pub available: usize,
    /// All instances.
    pub total: usize,
}

/// The services of all current members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The epoch of the view at which the catalog last changed, or 0 if no member has ever advertised anything. All
    /// nodes with the same epoch have the same catalog.
    pub epoch: Epoch,
    /// No advertisement is empty.
    members: BTreeMap<MemberId, Arc<Advertisement>>,
    /// Each service has an instance. Copies of a catalog share the services that have not changed.
    services: BTreeMap<String, Arc<Instances>>,
}

/// The instances of one service, ordered by member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Instances {
    all: Vec<Instance>,
    available: Vec<Instance>,
}

impl Catalog {
    /// Returns the names of the services that have an instance, in alphabetical order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.services.keys().map(String::as_str)
    }

    /// Returns all instances of `service`, whatever their health, ordered by member.
    pub fn instances(&self, service: &str) -> impl Iterator<Item = Instance> + use<'_> {
        self.services.get(service).into_iter().flat_map(|instances| instances.all.iter().copied())
    }

    /// Returns the instances of `service` that are healthy and not draining, ordered by member. The call reads an
    /// index, and does not scan the instances.
    pub fn available(&self, service: &str) -> &[Instance] {
        self.services.get(service).map_or(&[], |instances| &instances.available)
    }

    /// Counts the instances of each service. Services without an available instance come first, and fully available
    /// ones last. `lost` names further services to list, which may have no instance.
    #[doc(hidden)]
    pub fn availability<'a>(&'a self, lost: &'a [String]) -> Vec<Availability<'a>> {
        let counts = self.services.iter().map(|(service, instances)| Availability {
            service,
            available: instances.available.len(),
            total: instances.all.len(),
        });
        let lost = lost.iter().filter(|service| !self.services.contains_key(*service));
        let lost = lost.map(|service| Availability { service, available: 0, total: 0 });
        let mut counts: Vec<Availability<'_>> = lost.chain(counts).collect();
        counts.sort_by_key(|it| (it.available > 0, it.available == it.total));
        counts
    }

    /// Returns the advertisement of `member`, or `None` if it has no service and is not draining.
    pub fn of(&self, member: MemberId) -> Option<&Advertisement> {
        self.members.get(&member).map(AsRef::as_ref)
    }

    /// Replaces or removes the advertisement of `member` in this copy. It does not change the epoch.
    pub fn set(&mut self, member: MemberId, advertisement: Option<Advertisement>) {
        for name in self.members.remove(&member).iter().flat_map(|old| old.services.keys()) {
            let Some(instances) = self.services.get_mut(name).map(Arc::make_mut) else { continue };
            remove(&mut instances.all, member);
            remove(&mut instances.available, member);
            if instances.all.is_empty() {
                self.services.remove(name);
            }
        }
        let Some(new) = advertisement.filter(|new| !new.is_empty()) else { return };
        for (name, service) in &new.services {
            let instance = Instance {
                member,
                port: service.port,
                is_healthy: service.is_healthy,
                is_draining: new.is_draining,
            };
            let instances = Arc::make_mut(self.services.entry(name.clone()).or_default());
            insert(&mut instances.all, instance);
            if instance.is_available() {
                insert(&mut instances.available, instance);
            }
        }
        self.members.insert(member, Arc::new(new));
    }

    /// Applies the `update` that came with the changes that led to `view`. For a whole view, start from an empty
    /// catalog.
    #[doc(hidden)]
    pub fn apply(&mut self, update: &CatalogUpdate, view: &View) {
        self.epoch = update.epoch;
        let removed: Vec<MemberId> =
            self.members.keys().copied().filter(|id| view.get(*id).is_none()).collect();
        for member in removed {
            self.set(member, None);
        }
        for update in update.members.iter().filter(|update| view.get(update.member).is_some()) {
            self.set(update.member, Some(update.advertisement.clone()));
        }
    }
}

fn insert(instances: &mut Vec<Instance>, instance: Instance) {
    instances.insert(instances.partition_point(|other| other.member < instance.member), instance);
}

fn remove(instances: &mut Vec<Instance>, member: MemberId) {
    if let Ok(index) = instances.binary_search_by_key(&member, |instance| instance.member) {
        instances.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Incarnation, Service};

    fn member(port: u16) -> MemberId {
        MemberId { address: Address::new([127, 0, 0, 1].into(), port), incarnation: Incarnation(1) }
    }

    fn web(is_healthy: bool, is_draining: bool) -> Advertisement {
        Advertisement { services: [("web".to_owned(), Service { port: 80, is_healthy })].into(), is_draining }
    }

    #[test]
    fn index_lists_healthy_instances_that_are_not_draining() {
        let mut catalog = Catalog::default();
        for (port, state) in
            [(4, web(true, false)), (3, web(false, false)), (2, web(true, true)), (1, web(true, false))]
        {
            catalog.set(member(port), Some(state));
        }
        let available =
            |catalog: &Catalog| catalog.available("web").iter().map(|it| it.member).collect::<Vec<_>>();
        assert_eq!(available(&catalog), [member(1), member(4)]);
        assert_eq!(catalog.instances("web").count(), 4);
        assert_eq!(catalog.available("web")[0].address(), "127.0.0.1:80".parse().unwrap());

        let earlier = catalog.clone();
        catalog.set(member(1), Some(web(false, false)));
        catalog.set(member(2), Some(web(true, false)));
        assert_eq!(available(&catalog), [member(2), member(4)]);
        assert_eq!(available(&earlier), [member(1), member(4)]);

        catalog.set(member(1), Some(Advertisement::default()));
        (2..=4).for_each(|port| catalog.set(member(port), None));
        assert_eq!(catalog, Catalog::default());
    }
}
