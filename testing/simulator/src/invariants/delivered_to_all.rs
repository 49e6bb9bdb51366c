//! A broadcast reaches every peer that stays connected. The check uses broadcasts that are sent after all faults are
//! healed.

use std::collections::BTreeSet;

use bytes::Bytes;
use coterie_common::{Address, Instant};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct DeliveredToAll {
    delivered: BTreeSet<(Address, Address, Bytes)>,
}

impl Invariant for DeliveredToAll {
    fn name(&self) -> &'static str {
        "delivered_to_all"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        if let Observed::Delivered { peer, origin, content, .. } = observed {
            self.delivered.insert((*peer, *origin, (*content).clone()));
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, _: &Truth) -> Option<String> {
        let alive = || processes.peers.iter().filter(|(_, core)| core.is_some()).map(|(address, _)| *address);
        // An origin that was already leaving may have exited before it sent its broadcast.
        let stayed =
            processes.final_broadcasts.iter().filter(|(origin, _)| alive().any(|peer| peer == *origin));
        for (origin, content) in stayed {
            for peer in alive().filter(|peer| peer != origin) {
                if !self.delivered.contains(&(peer, *origin, content.clone())) {
                    return Some(format!("{peer} has not received {content:?} from {origin}"));
                }
            }
        }
        None
    }
}
