//! The rule that keeps a successor from starting while this peer's application may still work.
//!
//! A lease can end before the deadline that the application has read, and the application may work until that deadline.
//! Every update omits the lost leaderships or shards, and the seeds hand them on at once. After a loss, the peer therefore
//! sends no update until the latest deadline that it has published, or until the application has stopped all lost work.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::Instant;

/// The lost work of one kind of update. `K` identifies a leadership or a shard.
#[derive(Clone, Debug)]
pub(crate) struct LostWork<K> {
    /// The work that the application has not stopped, by the value of `latest_lease_end` at its loss. No set is empty.
    /// Thousands of shards share one deadline, so a step does not visit each.
    lost: BTreeMap<Instant, BTreeSet<K>>,
    /// The latest end of a lease that the shell has published. The current lease may end sooner.
    latest_lease_end: Instant,
    /// Whether this peer had a lease at the last call of `record_lease`.
    has_lease: bool,
}

impl<K> Default for LostWork<K> {
    fn default() -> Self {
        LostWork { lost: BTreeMap::new(), latest_lease_end: Instant::START, has_lease: false }
    }
}

impl<K: Ord> LostWork<K> {
    /// Records the end of the lease that the shell publishes, or that there is none. Returns whether a lease has begun or
    /// ended. Call it in every step.
    #[must_use]
    pub(crate) fn record_lease(&mut self, now: Instant, until: Option<Instant>) -> bool {
        self.lost.retain(|deadline, _| now < *deadline);
        self.latest_lease_end = self.latest_lease_end.max(until.unwrap_or(Instant::START));
        std::mem::replace(&mut self.has_lease, until.is_some()) != self.has_lease
    }

    /// Records that a program may act `until` then under a renewal from this peer's predecessor.
    pub(crate) fn record_inherited_renewal(&mut self, until: Instant) {
        self.latest_lease_end = self.latest_lease_end.max(until);
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.has_lease
    }

    pub(crate) fn handle_lost(&mut self, now: Instant, work: K) {
        if now < self.latest_lease_end {
            self.lost.entry(self.latest_lease_end).or_default().insert(work);
        }
    }

    pub(crate) fn handle_stopped(&mut self, work: &K) {
        self.lost.retain(|_, remaining| {
            remaining.remove(work);
            !remaining.is_empty()
        });
    }

    /// Returns when the application must have stopped all lost work, or `None` if it has.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.lost.keys().next_back().copied()
    }

    /// Returns when an update that is due at `due_at` may be sent.
    pub(crate) fn postpone(&self, due_at: Instant) -> Instant {
        self.deadline().map_or(due_at, |deadline| deadline.max(due_at))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn deadline_is_the_latest_of_the_work_that_has_not_stopped() {
        let at = |seconds| Instant::START + Duration::from_secs(seconds);
        let mut work = LostWork::default();
        for (shard, until) in [(1, 5), (2, 5), (2, 8), (3, 8)] {
            let _ = work.record_lease(at(1), Some(at(until)));
            work.handle_lost(at(1), shard);
        }
        work.handle_stopped(&3);
        assert_eq!(work.deadline(), Some(at(8)));
        work.handle_stopped(&2);
        assert_eq!(work.deadline(), Some(at(5)));

        let mut expired = work.clone();
        let _ = expired.record_lease(at(5), None);
        work.handle_stopped(&1);
        assert_eq!((expired.deadline(), work.deadline()), (None, None));
    }
}
