//! Passes the services of the applications to the peers.

use coterie_common::history::Claims;
use coterie_common::{Advertisement, ConsulFields, Service, ServiceInstance};
use coterie_peer::core::{Input, ServiceNotes};

use super::Simulation;
use crate::check::observed::Observed;
use crate::model::host::Host;

impl Simulation {
    /// Replaces the services of a peer, if its program runs. `Fault::Advertise` defines the bits of `state`.
    pub(super) fn advertise(&mut self, index: usize, state: u8) {
        let host = Host::Peer(index);
        if !self.has_process(host) {
            return;
        }
        let bit = |place: u8| state >> place & 1 == 1;
        let services = [("web", 80, 0), ("api", 81, 2)].into_iter().filter(|(_, _, place)| bit(*place));
        let services = services
            .map(|(name, port, place)| (name.to_owned(), Service { port, is_healthy: bit(place + 1) }));
        let advertisement = Advertisement { services: services.collect(), is_draining: bit(4) };
        self.observe(&Observed::Advertising { peer: host.address(), advertisement: &advertisement });
        let claims = |subject| Claims::single(subject, "planned");
        let failing = advertisement.services.iter().filter(|(_, service)| !service.is_healthy);
        let reasons = failing.map(|(name, _)| (name.clone(), "timed out".to_owned())).collect();
        let notes = ServiceNotes { reasons, claims: claims(Claims::MEMBER) };
        self.step_peer(index, self.peers[index].start, Input::SetServices(advertisement, notes));
        if self.has_process(host) {
            let web = ServiceInstance::new("web", 82);
            let here = bit(5).then(|| web.clone().with_id("a").with_tag("canary").with_health(bit(6).into()));
            let elsewhere = bit(7).then(|| web.with_id("b").with_address("192.0.2.1").with_weight(5));
            let mut instances: Vec<ServiceInstance> = here.into_iter().chain(elsewhere).collect();
            for instance in instances.iter_mut().filter(|it| it.id == "a") {
                instance.reason = (!bit(6)).then(|| "status 503".to_owned());
                let spelled = ConsulFields { spelling: Some("Web".to_owned()), ..ConsulFields::default() };
                // The invariant's model of a quota needs instances of a constant size, and only a secure cluster has quotas.
                instance.consul = (bit(7) && !self.plan.swarm.is_secure).then(|| spelled.into());
            }
            self.observe(&Observed::InstancesSet { peer: host.address(), instances: &instances });
            self.step_peer(
                index,
                self.peers[index].start,
                Input::SetInstances(instances.into_iter().map(Into::into).collect(), claims("a")),
            );
        }
    }
}
