//! The peers that may still act on a history that the seeds have discarded.

use std::collections::BTreeSet;

use coterie_common::Address;

use super::observed::Observed;
use super::truth::Truth;

/// The peers whose present process ran during a restore of all seeds.
///
/// Such a restore can discard grants without changing the view, so a matching view does not show that a peer has noticed it.
#[derive(Debug, Default)]
pub(crate) struct Survivors {
    peers: BTreeSet<Address>,
    is_restored: bool,
}

impl Survivors {
    /// Records an observation if it is about a restore or a start.
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        match *observed {
            Observed::SeedsRestored { .. } => self.is_restored = true,
            Observed::SurvivedRestore { peer, .. } if self.is_restored => drop(self.peers.insert(peer)),
            Observed::Started { host } => drop(self.peers.remove(&host.address())),
            _ => {}
        }
    }

    /// Returns whether `peer` ran during a restore, or has not followed a recovery that lost entries yet.
    pub(crate) fn may_have_other_history(&self, peer: Address, truth: &Truth) -> bool {
        self.peers.contains(&peer) || truth.may_be_stale(peer)
    }
}
