//! The seeds' requests to record a member as a holder of leases.
//!
//! The leader waits until a majority has asked for the same length. A lease needs those seeds anyway, and no single seed
//! can then choose a member's length.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::MemberId;
use coterie_common::wire::message::SeedId;

use crate::core::registry::{Registry, has_majorities};

/// The requests about members that are no holders yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct HolderRequests {
    lengths: BTreeMap<MemberId, BTreeMap<SeedId, Duration>>,
    proposed: BTreeSet<MemberId>,
}

impl HolderRequests {
    /// Records the request of `seed`. Returns whether the caller must propose the entry now.
    #[must_use]
    pub(crate) fn record(
        &mut self,
        registry: &Registry,
        seed: SeedId,
        member: MemberId,
        time: Duration,
    ) -> bool {
        let lengths = self.lengths.entry(member).or_default();
        lengths.insert(seed, time);
        has_majorities(registry.voter_sets(), |seed| lengths.get(&seed) == Some(&time))
            && self.proposed.insert(member)
    }

    /// Forgets a member that has become a holder or was removed, or whose entry has failed.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.lengths.remove(&member);
        self.proposed.remove(&member);
    }
}
