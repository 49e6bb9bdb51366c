//! Passes the services of the applications to the peers.

use coterie_common::{Advertisement, Service};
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
    }
}
