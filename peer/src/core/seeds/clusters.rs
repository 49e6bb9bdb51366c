//! Tracks each seed's cluster ID, and decides which cluster this peer joins or follows.
//!
//! A seed list may be wrong, and seeds may bootstrap again with empty disks. Epochs of different clusters must never be
//! compared, so each seed names its cluster first. A seed of another cluster causes a warning and is not used. If a
//! majority of the list names another cluster and this peer's own has no reachable quorum, the peer follows that
//! majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::ClusterId;
use coterie_common::{Instant, majority};

use crate::core::effect::SeedSlot;

/// How long after the first answer a joining peer waits for a majority of the list to name one cluster. The first seed
/// may be listed by mistake while the others are still starting (a guess).
const MAJORITY_WAIT: Knob<Duration> = Knob::new("MAJORITY_WAIT", Duration::from_secs(3));

/// The cluster IDs that the seeds have named.
#[derive(Clone, Debug)]
pub(super) struct Clusters {
    /// Each seed's latest claim. It outlives the session.
    claims: BTreeMap<SeedSlot, ClusterClaim>,
    /// The seeds of other clusters that the operator was warned about.
    reported: BTreeSet<(SeedSlot, ClusterId)>,
    /// The recovered cluster to which this peer moved last.
    successor: Option<ClusterId>,
    /// When the first of the connected seeds named its cluster.
    first: Option<Instant>,
    /// When a seed of this peer's cluster last showed that it has a quorum.
    last_own_quorum: Instant,
    /// How long after `last_own_quorum` the peer may follow another cluster. It equals the session timeout, which is
    /// longer than an election.
    quorum_timeout: Duration,
}

/// A seed's statement of its cluster.
#[derive(Clone, Copy, Debug)]
struct ClusterClaim {
    cluster: ClusterId,
    /// This peer's cluster, if an operator created the seed's cluster by recovering it.
    successor_of: Option<ClusterId>,
    at: Instant,
}

/// The cluster that a seed names as its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeedCluster {
    pub(crate) id: ClusterId,
    /// Whether an operator created the seed's cluster by recovering this peer's cluster.
    pub(crate) is_successor: bool,
}

/// A pending move to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterSwitch {
    /// The new cluster.
    pub(crate) cluster: ClusterId,
    /// Whether the new cluster was recovered from the old one and keeps its members.
    pub(crate) is_successor: bool,
    /// The earliest time of the move.
    pub(super) from: Instant,
}

impl Clusters {
    /// Creates a table without claims.
    pub(super) fn new(quorum_timeout: Duration) -> Self {
        let claims = BTreeMap::new();
        let reported = BTreeSet::new();
        Clusters {
            claims,
            reported,
            successor: None,
            first: None,
            last_own_quorum: Instant::START,
            quorum_timeout,
        }
    }

    /// Sets how long the peer waits for its own cluster before it follows another.
    pub(super) fn set_quorum_timeout(&mut self, timeout: Duration) {
        self.quorum_timeout = timeout;
    }

    /// Returns the cluster that a seed last named.
    pub(super) fn cluster_of(&self, seed: SeedSlot) -> Option<ClusterId> {
        self.claims.get(&seed).map(|claim| claim.cluster)
    }

    /// Records the cluster that a seed named.
    pub(super) fn record_claim(
        &mut self,
        at: Instant,
        seed: SeedSlot,
        cluster: ClusterId,
        successor_of: Option<ClusterId>,
    ) {
        assert_ne!(successor_of, Some(cluster), "the cluster of {seed:?} is its own successor");
        self.first.get_or_insert(at);
        self.claims.insert(seed, ClusterClaim { cluster, successor_of, at });
    }

    /// Forgets the claims of all clusters but `successor`, to which this peer moves. The last claims of the lost seeds
    /// would otherwise form a majority for their cluster as soon as the successor is unreachable.
    pub(super) fn keep_only(&mut self, successor: ClusterId) {
        self.claims.retain(|_, claim| claim.cluster == successor);
        self.successor = Some(successor);
    }

    /// Keeps only the claims for which `is_kept` holds.
    pub(super) fn retain_claims(&mut self, is_kept: impl Fn(SeedSlot, ClusterId) -> bool) {
        self.claims.retain(|seed, claim| is_kept(*seed, claim.cluster));
    }

    /// Returns whether `seed` has named the recovered cluster to which this peer moved last.
    pub(super) fn is_of_successor(&self, seed: SeedSlot) -> bool {
        self.successor.is_some() && self.cluster_of(seed) == self.successor
    }

    /// Forgets the claim and the warnings of a slot that now belongs to another seed.
    pub(super) fn forget(&mut self, seed: SeedSlot) {
        self.claims.remove(&seed);
        self.reported.retain(|(slot, _)| *slot != seed);
    }

    /// Records a warning that `seed` belongs to another cluster. Returns whether it is the first for this pair.
    #[must_use]
    pub(super) fn mark_reported(&mut self, seed: SeedSlot, cluster: ClusterId) -> bool {
        self.reported.insert((seed, cluster))
    }

    /// Records that this peer's cluster has a quorum, or that the peer has just changed clusters.
    pub(super) fn record_own_quorum(&mut self, now: Instant) {
        self.last_own_quorum = now;
    }

    /// Returns the time of the last [`record_own_quorum`](Self::record_own_quorum).
    pub(super) fn last_own_quorum(&self) -> Instant {
        self.last_own_quorum
    }

    /// Returns whether a seed of this peer's cluster recently showed that it has a quorum.
    pub(super) fn has_recent_quorum(&self, now: Instant) -> bool {
        now < self.last_own_quorum + self.quorum_timeout
    }

    /// Restarts the wait for a majority after the last session was lost.
    pub(super) fn reset_majority_wait(&mut self) {
        self.first = None;
    }

    /// Returns the cluster for a new peer to join: the one that a majority of all `seeds` names or, after
    /// `MAJORITY_WAIT`, the one that most connected seeds name. Returns `None` on a tie.
    pub(super) fn to_join(
        &self,
        now: Instant,
        connected: impl Iterator<Item = SeedSlot>,
        seeds: usize,
    ) -> Option<ClusterId> {
        let counts = self.count(connected);
        let most = counts.values().copied().max()?;
        let is_late = self.first.is_some_and(|first| now >= first + MAJORITY_WAIT.get());
        if most < majority(seeds) && !is_late {
            return None;
        }
        let mut first = counts.into_iter().filter(|(_, count)| *count == most).map(|(cluster, _)| cluster);
        first.next().filter(|_| first.next().is_none())
    }

    fn count(&self, seeds: impl Iterator<Item = SeedSlot>) -> BTreeMap<ClusterId, usize> {
        let mut counts = BTreeMap::new();
        for cluster in seeds.filter_map(|seed| self.cluster_of(seed)) {
            *counts.entry(cluster).or_insert(0) += 1;
        }
        counts
    }

    /// Returns when the wait for a majority ends, or `Instant::NEVER` if none is running.
    pub(super) fn majority_wait_deadline(&self, now: Instant) -> Instant {
        let at = self.first.map(|first| first + MAJORITY_WAIT.get()).filter(|at| now < *at);
        at.unwrap_or(Instant::NEVER)
    }

    /// Returns whether `seeds` name more than one cluster.
    pub(super) fn are_several(&self, seeds: impl Iterator<Item = SeedSlot>) -> bool {
        let mut clusters = seeds.filter_map(|seed| self.cluster_of(seed));
        clusters.next().is_some_and(|first| clusters.any(|other| other != first))
    }

    /// Returns whether every claim names `own`. That is the usual case, and each step of the core checks it.
    pub(super) fn are_all(&self, own: ClusterId) -> bool {
        self.claims.values().all(|claim| claim.cluster == own)
    }

    /// Returns the cluster that a member of `own` should follow: a successor of `own`, or one that a majority of
    /// `seeds` recently named. One seed is enough for a successor, because that claim cannot come from a wrong list.
    pub(super) fn to_follow(
        &self,
        now: Instant,
        own: ClusterId,
        seeds: impl Iterator<Item = SeedSlot> + Clone,
    ) -> Option<ClusterSwitch> {
        // The peer redials such seeds every two seconds, so an old claim is no longer true.
        let recent_claim = |seed: SeedSlot| {
            let claim = self.claims.get(&seed)?;
            (claim.cluster != own && now.since(claim.at) < 3 * self.quorum_timeout).then_some((seed, *claim))
        };
        let others: BTreeMap<SeedSlot, ClusterClaim> = seeds.clone().filter_map(recent_claim).collect();
        let from = self.last_own_quorum + self.quorum_timeout;
        if let Some(successor) = others.values().find(|claim| claim.successor_of == Some(own)) {
            return Some(ClusterSwitch { cluster: successor.cluster, is_successor: true, from });
        }
        let (counts, quorum) = (self.count(others.into_keys()), majority(seeds.count()));
        let (cluster, _) = counts.into_iter().find(|(_, count)| *count >= quorum)?;
        Some(ClusterSwitch { cluster, is_successor: false, from })
    }
}

/// Formats the warning about a seed of another cluster.
pub(super) fn other_cluster_warning(seed: &str, own: ClusterId, other: SeedCluster) -> String {
    let cluster = other.id;
    if other.is_successor {
        format!("seed {seed}: an operator recovered cluster {own} as cluster {cluster}")
    } else {
        format!("seed {seed} belongs to another cluster, {cluster}; this peer belongs to {own}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId([1; 16]);
    const OTHERS: ClusterId = ClusterId([2; 16]);

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    fn slots(slots: &[usize]) -> Vec<SeedSlot> {
        slots.iter().copied().map(SeedSlot).collect()
    }

    fn clusters() -> Clusters {
        Clusters::new(Duration::from_secs(3))
    }

    #[test]
    fn joiner_picks_cluster_that_most_seeds_name() {
        let mut clusters = clusters();
        let to_join = |clusters: &Clusters, ms, connected: &[usize]| {
            clusters.to_join(at(ms), slots(connected).into_iter(), 3)
        };
        assert_eq!(to_join(&clusters, 0, &[]), None);
        clusters.record_claim(at(0), SeedSlot(0), OTHERS, None);
        assert_eq!(to_join(&clusters, 2_999, &[0]), None, "one seed of three may be listed by mistake");
        assert_eq!(to_join(&clusters, 3_000, &[0]), Some(OTHERS), "no other seed answered in time");
        clusters.record_claim(at(1), SeedSlot(1), OURS, None);
        assert_eq!(to_join(&clusters, 3_000, &[0, 1]), None, "a tie");
        clusters.record_claim(at(2), SeedSlot(2), OURS, None);
        assert_eq!(to_join(&clusters, 2, &[0, 1, 2]), Some(OURS));
    }

    #[test]
    fn wait_for_a_majority_restarts_after_the_last_session() {
        let mut clusters = clusters();
        clusters.record_claim(at(0), SeedSlot(0), OTHERS, None);
        clusters.reset_majority_wait();
        clusters.record_claim(at(5_000), SeedSlot(0), OTHERS, None);
        let to_join = |ms| clusters.to_join(at(ms), slots(&[0]).into_iter(), 3);
        assert_eq!([to_join(7_999), to_join(8_000)], [None, Some(OTHERS)]);
    }

    #[test]
    fn member_follows_majority_after_quorum_timeout() {
        let mut clusters = clusters();
        clusters.record_own_quorum(at(1_000));
        clusters.record_claim(at(900), SeedSlot(0), OTHERS, None);
        let to_follow = |clusters: &Clusters, ms| clusters.to_follow(at(ms), OURS, (0..3).map(SeedSlot));
        assert_eq!(to_follow(&clusters, 1_000), None, "one wrong entry in the list");
        clusters.record_claim(at(900), SeedSlot(1), ClusterId([3; 16]), None);
        assert_eq!(to_follow(&clusters, 1_000), None, "two seeds that disagree");
        clusters.record_claim(at(1_000), SeedSlot(1), OTHERS, None);
        assert_eq!(
            to_follow(&clusters, 1_000),
            Some(ClusterSwitch { cluster: OTHERS, is_successor: false, from: at(4_000) })
        );
        assert_eq!(to_follow(&clusters, 9_900), None, "the claims have expired");
    }

    #[test]
    fn member_follows_single_successor_seed() {
        let mut clusters = clusters();
        clusters.record_own_quorum(at(1_000));
        let to_follow = |clusters: &Clusters| clusters.to_follow(at(1_000), OURS, (0..3).map(SeedSlot));
        clusters.record_claim(at(900), SeedSlot(0), OTHERS, Some(ClusterId([3; 16])));
        assert_eq!(to_follow(&clusters), None, "the successor of a different cluster");
        clusters.record_claim(at(900), SeedSlot(0), OTHERS, Some(OURS));
        assert_eq!(
            to_follow(&clusters),
            Some(ClusterSwitch { cluster: OTHERS, is_successor: true, from: at(4_000) })
        );
    }
}
