//! Queries about what the connected seeds support.

use std::sync::Arc;

use coterie_common::{Epoch, Feature, Leaders, Version, majority};

use super::SeedSessions;
use crate::core::effect::SeedSlot;

impl SeedSessions {
    /// Returns the seeds that know this member and accept the messages of `feature`. The leader is first.
    pub(crate) fn supporting(&self, feature: Feature) -> Vec<SeedSlot> {
        let mut seeds: Vec<SeedSlot> = self
            .introduced()
            .filter(|seed| self.is_usable(*seed) && self.version_of(*seed).supports(feature))
            .collect();
        seeds.sort_by_key(|seed| !self.slots.get(*seed).session.is_leader);
        seeds
    }

    /// Returns the version of the session with `seed`. It is the oldest one until the seed has stated its own.
    pub(crate) fn version_of(&self, seed: SeedSlot) -> Version {
        self.slots.get(seed).session.version
    }

    /// Returns whether both the session with `seed` and its cluster have reached `feature`.
    pub(crate) fn has_reached(&self, seed: SeedSlot, feature: Feature) -> bool {
        let slot = self.slots.get(seed);
        slot.session.version.min(slot.session.cluster_version.unwrap_or_default()).supports(feature)
    }

    /// Returns the shortest lease that a seed has announced on its latest session.
    pub(crate) fn lease(&self) -> Option<std::time::Duration> {
        self.slots.lease()
    }

    /// Returns whether this peer can report failed work to the cluster.
    pub(crate) fn accepts_failures(&self) -> bool {
        self.accepts_failures
    }

    /// Returns the seeds that can get an update of `feature`. An update that `has_failures` waits until a session has
    /// announced cluster version 6 again, because a commit of the older form would lose them.
    pub(crate) fn recipients(&self, feature: Feature, has_failures: bool) -> Vec<SeedSlot> {
        let mut seeds = self.supporting(feature);
        if has_failures && self.accepts_failures {
            seeds.retain(|seed| self.has_reached(*seed, Feature::FailedWork));
        }
        seeds
    }

    /// Returns whether some seed has completed the handshake, and none of those supports `feature`.
    pub(crate) fn are_all_older_than(&self, feature: Feature) -> bool {
        self.identified()
            .map(|seed| self.slots.get(seed).session.version)
            .max()
            .is_some_and(|newest| !newest.supports(feature))
    }

    /// Records the leaders that `seed` has announced, for the history check.
    pub(crate) fn record_leaders(&mut self, seed: SeedSlot, leaders: Arc<Leaders>) {
        self.slots.get_mut(seed).session.leaders = leaders;
    }

    /// Records whether `seed` requires leaders to hold a lease. Returns whether any connected seed does.
    pub(crate) fn record_needs_lease(&mut self, seed: SeedSlot, needs_lease: bool) -> bool {
        self.slots.get_mut(seed).needs_lease = needs_lease;
        self.open().any(|seed| self.slots.get(seed).needs_lease)
    }

    /// Returns whether no connected seed requires a lease, and a majority has announced that on its current session.
    pub(crate) fn have_disabled_leases(&self) -> bool {
        let open = || self.open().map(|seed| self.slots.get(seed));
        let announced = open().filter(|slot| slot.session.leaders.epoch > Epoch(0)).count();
        announced >= majority(self.slots.in_use().count()) && !open().any(|slot| slot.needs_lease)
    }
}
