//! A node's copy of all advertisements and registered instances, indexed by service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::changes::{differing_instances, find_instance};
use super::member_map::MemberMap;
use super::{
    Advertisement, CatalogUpdate, Endpoint, HealthReasons, MemberInstances, ServiceInstance, ServiceUpdate,
};
use crate::{Change, Epoch, Event, MemberId, View};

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
    /// Each member has an instance or is draining.
    members: MemberMap<Arc<MemberServices>>,
    /// Each service has an endpoint. Copies of a catalog share the services that have not changed.
    services: BTreeMap<Arc<str>, Arc<ServiceIndex>>,
}

/// The two records of one member, and what follows from them.
#[derive(Debug, Default, Eq)]
struct MemberServices {
    advertised: Advertisement,
    /// The reasons of the services in `advertised`.
    reasons: HealthReasons,
    registered: Vec<Arc<ServiceInstance>>,
    /// The sequence number of `registered`, or 0 if it did not come from a seed.
    sequence: u64,
    /// `advertised` with the registered instances that it can express. Few nodes read it, so the first read builds it.
    combined: OnceLock<Advertisement>,
    /// Ordered by ID. A registered instance hides an advertised service whose name is its ID.
    endpoints: Vec<Endpoint>,
}

impl PartialEq for MemberServices {
    fn eq(&self, other: &Self) -> bool {
        self.advertised == other.advertised
            && self.reasons == other.reasons
            && self.registered == other.registered
    }
}

impl MemberServices {
    fn new(
        member: MemberId,
        (advertised, reasons): (Advertisement, HealthReasons),
        registered: Vec<Arc<ServiceInstance>>,
        sequence: u64,
    ) -> Self {
        let plain =
            advertised.services.iter().filter(|(name, _)| registered.iter().all(|it| it.id != **name));
        let plain = plain.map(|(name, it)| {
            let instance = ServiceInstance::new(name, it.port).with_health(it.is_healthy.into());
            Arc::new(ServiceInstance { reason: reasons.get(name).cloned(), ..instance })
        });
        let mut endpoints: Vec<Endpoint> = plain
            .chain(registered.iter().cloned())
            .map(|instance| Endpoint { member, instance, is_member_draining: advertised.is_draining })
            .collect();
        endpoints.sort_by(|a, b| a.instance.id.cmp(&b.instance.id));
        MemberServices { advertised, reasons, registered, sequence, combined: OnceLock::new(), endpoints }
    }

    fn advertisement(&self, member: MemberId) -> &Advertisement {
        if self.registered.is_empty() {
            return &self.advertised;
        }
        self.combined.get_or_init(|| self.advertised.clone().with_instances(member, &self.registered))
    }

    /// Returns the services whose entries may differ from those in `other`.
    fn differing_services<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        if self.advertised == other.advertised && self.reasons == other.reasons {
            // An instance hides the advertised service whose name is its ID.
            let names = |it: &'a ServiceInstance| [it.service.as_str(), it.id.as_str()];
            differing_instances(&self.registered, &other.registered).flat_map(names).collect()
        } else {
            self.endpoints.iter().chain(&other.endpoints).map(|it| it.instance.service.as_str()).collect()
        }
    }

    fn endpoints<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Endpoint> {
        self.endpoints.iter().filter(move |endpoint| endpoint.instance.service == service)
    }
}

/// The members that have an endpoint of one service.
#[derive(Clone, Debug, Default, Eq)]
struct ServiceIndex {
    members: MemberMap<()>,
    /// Built at the first read, because each later change of the service copies them.
    instances: OnceLock<Instances>,
}

impl PartialEq for ServiceIndex {
    /// Ignores the instances, which follow from the members' services.
    fn eq(&self, other: &Self) -> bool {
        self.members == other.members
    }
}

/// The instances of one service, ordered by member and then by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Instances {
    endpoints: Vec<Endpoint>,
    available_endpoints: Vec<Endpoint>,
}

impl Instances {
    /// Replaces the entries of `member`.
    fn replace(&mut self, member: MemberId, service: &str, new: &MemberServices) {
        splice(&mut self.endpoints, member, new.endpoints(service).cloned());
        let available = new.endpoints(service).filter(|it| it.is_available()).cloned();
        splice(&mut self.available_endpoints, member, available);
    }
}

/// Replaces the endpoints of `member` in a list that is ordered by member.
fn splice(list: &mut Vec<Endpoint>, member: MemberId, new: impl Iterator<Item = Endpoint>) {
    let start = list.partition_point(|it| it.member < member);
    let end = list.partition_point(|it| it.member <= member);
    list.splice(start..end, new);
}

impl Catalog {
    fn listed(&self, service: &str) -> Option<&Instances> {
        let index = self.services.get(service)?;
        Some(index.instances.get_or_init(|| {
            let mut instances = Instances::default();
            for member in index.members.members().collect::<BTreeSet<_>>() {
                if let Some(services) = self.members.get(member) {
                    instances.replace(member, service, services);
                }
            }
            instances
        }))
    }

    /// Returns the names of the services that have an endpoint, in alphabetical order.
    pub fn endpoint_names(&self) -> impl Iterator<Item = &str> {
        self.services.keys().map(Arc::as_ref)
    }

    /// Returns all endpoints of `service`, whatever their health, ordered by member and then by ID.
    pub fn endpoints(&self, service: &str) -> &[Endpoint] {
        self.listed(service).map_or(&[], |instances| &instances.endpoints)
    }

    /// Returns the endpoints of `service` that should get requests, ordered by member and then by ID. The call reads an
    /// index, and does not scan the endpoints.
    pub fn available_endpoints(&self, service: &str) -> &[Endpoint] {
        self.listed(service).map_or(&[], |instances| &instances.available_endpoints)
    }

    /// Returns the endpoints of `member`, ordered by ID.
    pub fn endpoints_of(&self, member: MemberId) -> &[Endpoint] {
        self.members.get(member).map_or(&[], |services| &services.endpoints)
    }

    /// Returns whether `service` has the same endpoints in both catalogs. If one catalog results from the other, an
    /// unchanged service takes constant time.
    #[doc(hidden)]
    pub fn has_same_endpoints(&self, other: &Catalog, service: &str) -> bool {
        match (self.services.get(service), other.services.get(service)) {
            (Some(ours), Some(theirs)) => {
                Arc::ptr_eq(ours, theirs) || self.endpoints(service) == other.endpoints(service)
            }
            (ours, theirs) => ours.is_none() && theirs.is_none(),
        }
    }

    /// Counts the instances of each service. Services without an available instance come first, and fully available
    /// ones last. `lost` names further services to list, which may have no instance.
    #[doc(hidden)]
    pub fn availability<'a>(&'a self, lost: &'a [String]) -> Vec<Availability<'a>> {
        let counts = self.endpoint_names().map(|service| Availability {
            service,
            available: self.available_endpoints(service).len(),
            total: self.endpoints(service).len(),
        });
        let lost = lost.iter().filter(|service| !self.services.contains_key(service.as_str()));
        let lost = lost.map(|service| Availability { service, available: 0, total: 0 });
        let mut counts: Vec<Availability<'_>> = lost.chain(counts).collect();
        counts.sort_by_key(|it| (it.available > 0, it.available == it.total));
        counts
    }

    /// Returns the drain of `member` and one port for each service at its address, unless it has neither. The HTTP API and
    /// templates show these as a member's `draining` and `services`.
    #[doc(hidden)]
    pub fn advertisement_of(&self, member: MemberId) -> Option<&Advertisement> {
        self.members.get(member).map(|services| services.advertisement(member)).filter(|it| !it.is_empty())
    }

    /// Returns the advertisement that `member` has sent, without its registered instances, unless it is empty.
    #[doc(hidden)]
    pub fn advertised_by(&self, member: MemberId) -> Option<&Advertisement> {
        self.members.get(member).map(|services| &services.advertised).filter(|it| !it.is_empty())
    }

    /// Returns the advertisement that `member` has sent, with the reasons of its services.
    #[doc(hidden)]
    pub fn advertised_with_reasons(&self, member: MemberId) -> (Advertisement, HealthReasons) {
        self.members.get(member).map_or_default(|it| (it.advertised.clone(), it.reasons.clone()))
    }

    /// Returns the instances that `member` has registered, ordered by ID.
    #[doc(hidden)]
    pub fn registered_by(&self, member: MemberId) -> &[Arc<ServiceInstance>] {
        self.members.get(member).map_or(&[], |services| &services.registered)
    }

    /// Returns the sequence number of the instances of `member`, or 0 if it is unknown.
    pub(super) fn sequence_of(&self, member: MemberId) -> u64 {
        self.members.get(member).map_or(0, |services| services.sequence)
    }

    /// Replaces or removes all services of `member` in this copy. It does not change the epoch.
    pub fn set(&mut self, member: MemberId, advertisement: Option<Advertisement>) {
        self.replace(member, (advertisement.unwrap_or_default(), HealthReasons::new()), Vec::new(), 0);
    }

    /// Replaces the registered instances of `member` in this copy. It does not change the epoch.
    #[doc(hidden)]
    pub fn set_instances(&mut self, member: MemberId, mut instances: Vec<ServiceInstance>) {
        instances.sort();
        let advertised = self.advertised_with_reasons(member);
        self.replace(member, advertised, instances.into_iter().map(Arc::new).collect(), 0);
    }

    fn replace(
        &mut self,
        member: MemberId,
        advertised: (Advertisement, HealthReasons),
        mut registered: Vec<Arc<ServiceInstance>>,
        sequence: u64,
    ) {
        let old = self.members.remove(member).unwrap_or_default();
        // Successive catalogs share the instances that a whole record repeats.
        for (position, instance) in registered.iter_mut().enumerate() {
            let at_position = old.registered.get(position).filter(|it| it.id == instance.id);
            let earlier = at_position.or_else(|| find_instance(&old.registered, &instance.id));
            if let Some(same) = earlier.filter(|it| *it == instance) {
                *instance = Arc::clone(same);
            }
        }
        let new = MemberServices::new(member, advertised, registered, sequence);
        for name in old.differing_services(&new) {
            if old.endpoints(name).eq(new.endpoints(name)) {
                continue;
            }
            let index = Arc::make_mut(self.services.entry(name.into()).or_default());
            if new.endpoints(name).next().is_some() {
                index.members.insert(member, ());
            } else {
                index.members.remove(member);
            }
            if let Some(instances) = index.instances.get_mut() {
                instances.replace(member, name, &new);
            }
            if index.members.is_empty() {
                self.services.remove(name);
            }
        }
        if !new.endpoints.is_empty() || new.advertised.is_draining {
            self.members.insert(member, Arc::new(new));
        }
    }

    /// Applies the `update` that came with the changes that led to `view`. For a whole view, start from an empty
    /// catalog.
    #[doc(hidden)]
    pub fn apply(&mut self, update: &CatalogUpdate, view: &View) {
        let removed: Vec<MemberId> = self.members.members().filter(|id| view.get(*id).is_none()).collect();
        for member in removed {
            self.set(member, None);
        }
        self.merge(update, |member| view.get(member).is_some());
    }

    /// Returns the update that turns an empty catalog into this one.
    #[doc(hidden)]
    pub fn to_whole(&self) -> CatalogUpdate {
        let mut whole = CatalogUpdate::new(self.epoch, Vec::new());
        for member in self.members.members().collect::<BTreeSet<_>>() {
            let (advertisement, reasons) = self.advertised_with_reasons(member);
            // Only a member's own sender needs the sequence number of its advertisement.
            whole.members.push(Arc::new(ServiceUpdate { member, sequence: 0, advertisement, reasons }));
            let (sequence, instances) = (self.sequence_of(member), self.registered_by(member).to_vec());
            whole.instances.push(Arc::new(MemberInstances { member, sequence, instances }));
        }
        whole
    }

    /// Removes the services of the members that `changes` remove. With [`merge`](Self::merge), it does the work of
    /// [`apply`](Self::apply) without a scan of all members. `changes` must name every removal, as the result of
    /// [`View::apply`] does.
    #[doc(hidden)]
    pub fn remove_ended(&mut self, changes: &[Change]) {
        for change in changes {
            if let Event::Left(member) | Event::Died(member, _) | Event::Replaced { old: member, .. } =
                change.event
            {
                self.set(member, None);
            }
        }
    }

    /// Applies the records in `update` whose member `is_member`.
    #[doc(hidden)]
    pub fn merge(&mut self, update: &CatalogUpdate, is_member: impl Fn(MemberId) -> bool) {
        self.epoch = update.epoch;
        for update in update.members.iter().filter(|update| is_member(update.member)) {
            let registered = self.registered_by(update.member).to_vec();
            self.replace(
                update.member,
                (update.advertisement.clone(), update.reasons.clone()),
                registered,
                self.sequence_of(update.member),
            );
        }
        for update in update.instances.iter().filter(|update| is_member(update.member)) {
            let advertised = self.advertised_with_reasons(update.member);
            self.replace(update.member, advertised, update.instances.clone(), update.sequence);
        }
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
        let available = |catalog: &Catalog| {
            catalog.available_endpoints("web").iter().map(|it| it.member).collect::<Vec<_>>()
        };
        assert_eq!(available(&catalog), [member(1), member(4)]);
        assert_eq!(catalog.endpoints("web").len(), 4);
        assert_eq!(catalog.available_endpoints("web")[0].authority(), "127.0.0.1:80");

        let earlier = catalog.clone();
        catalog.set(member(1), Some(web(false, false)));
        catalog.set(member(2), Some(web(true, false)));
        assert_eq!(available(&catalog), [member(2), member(4)]);
        assert_eq!(available(&earlier), [member(1), member(4)]);

        catalog.set(member(1), Some(Advertisement::default()));
        (2..=4).for_each(|port| catalog.set(member(port), None));
        assert_eq!(catalog, Catalog::default());
    }

    #[test]
    fn whole_record_shares_its_unchanged_instances_with_the_earlier_catalog() {
        let record = |port| vec![ServiceInstance::new("api", 80), ServiceInstance::new("web", port)];
        let mut catalog = Catalog::default();
        catalog.set_instances(member(1), record(81));
        let earlier = catalog.clone();
        catalog.set_instances(member(1), record(82));
        assert!(Arc::ptr_eq(&earlier.registered_by(member(1))[0], &catalog.registered_by(member(1))[0]));
        assert_eq!(catalog.endpoints("web")[0].instance.port, 82);
    }

    proptest::proptest! {
        #[test]
        fn lists_do_not_depend_on_when_they_are_first_read(
            steps in proptest::collection::vec((0_u16..6, 0_u8..32), 1..40),
        ) {
            let (mut early, mut late) = (Catalog::default(), Catalog::default());
            let lists = |catalog: &Catalog| ["web", "api"].map(|name| catalog.listed(name).cloned());
            let mut copies = Vec::new();
            for (port, bits) in steps {
                let address = Address::new([10, 0, 0, 1].into(), port);
                let member = MemberId { address, incarnation: Incarnation(9 - u64::from(port / 2)) };
                let bit = |place: u8| bits >> place & 1 == 1;
                let services = bit(0).then(|| ("web".to_owned(), Service { port: 80, is_healthy: bit(1) }));
                let advertised = Advertisement { services: services.into_iter().collect(), is_draining: bit(2) };
                // The ID `web` hides the advertised service.
                let registered = bit(3).then(|| ServiceInstance::new("api", 81).with_id(if bit(4) { "web" } else { "a" }));
                for catalog in [&mut early, &mut late] {
                    catalog.replace(member, (advertised.clone(), HealthReasons::new()), registered.clone().map(Arc::new).into_iter().collect(), 0);
                }
                copies.push((lists(&early), late.clone()));
            }
            assert_eq!(early, late);
            for (expected, copy) in copies {
                assert_eq!(lists(&copy), expected);
            }
        }
    }
}
