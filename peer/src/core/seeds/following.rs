//! Exchanges cluster IDs with the seeds, and follows them to another cluster.

use coterie_common::message::{ClusterId, SessionMessage};
use coterie_common::{Instant, Message};

use super::clusters::ClusterSwitch;
use super::session::SessionState;
use super::{SeedSessions, clusters};
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

impl SeedSessions {
    /// Sends this peer's cluster ID on every session that does not have it yet. `own` is `None` before the first join.
    pub(crate) fn send_cluster_id(&mut self, cx: &mut Context, own: Option<ClusterId>) {
        for seed in self.open().collect::<Vec<_>>() {
            if let SessionState::Up { claimed, .. } = &mut self.slots.get_mut(seed).state
                && *claimed != Some(own)
            {
                *claimed = Some(own);
                self.send(cx, seed, Message::Session(SessionMessage::Cluster(own)));
            }
        }
    }

    /// Records a seed's cluster ID. Returns whether it differs from this peer's `own`.
    #[must_use]
    pub(crate) fn handle_cluster_id(
        &mut self,
        cx: &mut Context,
        own: Option<ClusterId>,
        seed: SeedSlot,
        (cluster, is_successor): (ClusterId, bool),
    ) -> bool {
        if let SessionState::Up { identified, .. } = &mut self.slots.get_mut(seed).state {
            *identified = true;
        }
        self.clusters.record_claim(cx.now, seed, cluster, own.filter(|own| is_successor && *own != cluster));
        let Some(own) = own.filter(|own| *own != cluster) else { return false };
        if self.clusters.mark_reported(seed, cluster) {
            cx.warn(clusters::report(self.name_of(seed), own, (cluster, is_successor)));
        }
        true
    }

    /// Records that `seed` has a quorum, if it belongs to this peer's cluster.
    pub(crate) fn record_quorum(&mut self, cx: &Context, own: ClusterId, seed: SeedSlot) {
        let is_identified = matches!(self.slots.get(seed).state, SessionState::Up { identified: true, .. });
        if is_identified && self.clusters.cluster_of(seed) == Some(own) {
            self.clusters.record_own_quorum(cx.now);
        }
    }

    /// Returns the cluster that a seed last named.
    pub(crate) fn cluster_of(&self, seed: SeedSlot) -> Option<ClusterId> {
        self.clusters.cluster_of(seed)
    }

    /// Returns the connected seeds that have named their cluster.
    pub(super) fn identified(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        self.slots.in_state(|state| matches!(state, SessionState::Up { identified: true, .. }))
    }

    /// Returns the seed to register with. It belongs to this peer's cluster or, before the first join, to the cluster
    /// that most seeds name.
    pub(super) fn to_register_with(&self, now: Instant, own: Option<ClusterId>) -> Option<SeedSlot> {
        let to_join = || self.clusters.to_join(now, self.identified(), self.slots.in_use().count());
        let cluster = own.or_else(to_join)?;
        self.identified().find(|seed| self.clusters.cluster_of(*seed) == Some(cluster))
    }

    /// Returns the cluster to move to, if there is one and `own` has shown no quorum for the timeout.
    #[must_use]
    pub(crate) fn to_follow(&self, now: Instant, own: ClusterId) -> Option<ClusterSwitch> {
        self.other_cluster(now, own).filter(|other| other.is_due(now))
    }

    /// Returns the cluster that the current seeds, or else those of the initial list, lead to. A new cluster may have
    /// none of the current seeds.
    pub(super) fn other_cluster(&self, now: Instant, own: ClusterId) -> Option<ClusterSwitch> {
        if self.clusters.are_all(own) {
            return None;
        }
        let current: Vec<SeedSlot> = self.slots.in_use().collect();
        let by = |seeds: &[SeedSlot]| self.clusters.to_follow(now, own, seeds);
        by(&current).or_else(|| by(&self.slots.listed()))
    }

    /// Closes all sessions and returns to the initial seed list after a change of cluster. New sessions ensure that no
    /// message about the old cluster arrives later.
    pub(crate) fn restart_sessions(&mut self, cx: &mut Context) {
        // The seeds that may still answer need no handling, because all sessions close below.
        self.registration.end();
        for seed in self.open().collect::<Vec<_>>() {
            self.close_gracefully(cx, seed);
        }
        self.slots.reset_to_initial_list();
        self.clusters.record_own_quorum(cx.now);
    }
}
