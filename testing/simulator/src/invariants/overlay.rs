//! After healing, the overlay of the running peers is connected.

use std::collections::BTreeMap;

use coterie_common::Address;
use coterie_peer::core::Peer;
use coterie_seed::core::components::components;

use crate::check::invariant::Invariant;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

pub(super) struct Overlay;

/// Returns the connected components of the overlay of the running peers, largest first.
pub(crate) fn overlay_components<'a>(
    peers: impl Iterator<Item = (Address, Option<&'a Peer>)>,
) -> Vec<Vec<Address>> {
    let links = |core: &Peer| core.neighbours().map(|id| id.address).collect();
    let links: BTreeMap<Address, Vec<Address>> =
        peers.filter_map(|(address, core)| Some((address, links(core?)))).collect();
    components(&links)
}

impl Invariant for Overlay {
    fn name(&self) -> &'static str {
        "overlay"
    }

    fn find_unconverged(&self, processes: &Processes<'_>, _: &Truth) -> Option<String> {
        let pieces = overlay_components(processes.peers.iter().copied());
        pieces.get(1).map(|component| {
            format!("the overlay is split into {} components, including {component:?}", pieces.len())
        })
    }
}
