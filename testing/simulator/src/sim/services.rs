//! Passes the services of the applications to the peers.

use coterie_common::{Advertisement, Service, ServiceInstance, Version};
use coterie_peer::core::Input;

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
        self.step_peer(index, self.peers[index].start, Input::SetServices(advertisement));
        if self.has_process(host) && self.max_version(host) >= Version::FIFTH {
            let web = ServiceInstance::new("web", 82);
            let here = bit(5).then(|| web.clone().with_id("a").with_tag("canary").with_health(bit(6).into()));
            let elsewhere = bit(7).then(|| web.with_id("b").with_address("192.0.2.1").with_weight(5));
            let instances: Vec<ServiceInstance> = here.into_iter().chain(elsewhere).collect();
            self.observe(&Observed::InstancesSet { peer: host.address(), instances: &instances });
            self.step_peer(
                index,
                self.peers[index].start,
                Input::SetInstances(instances.into_iter().map(Into::into).collect()),
            );
        }
    }
}
