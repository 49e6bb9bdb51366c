//! The rule that keeps a successor from starting while this peer's application may still work.
//!
//! A lease can end before the deadline that the application has read, and the application may work until that deadline.
//! Every update omits the lost leaderships or shards, and the seeds hand them on at once. After a loss, the peer therefore
//! sends no update until the latest deadline that it has published, or until the application has stopped all lost work.

use std::collections::BTreeMap;

use coterie_common::Instant;

/// The lost work of one kind of update. `K` identifies a leadership or a shard.
#[derive(Clone, Debug)]
pub(crate) struct LostWork<K> {
    /// The work that the application has not stopped, each with the value of `latest_lease_end` at its loss.
    lost: BTreeMap<K, Instant>,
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
        self.lost.retain(|_, deadline| now < *deadline);
        self.latest_lease_end = self.latest_lease_end.max(until.unwrap_or(Instant::START));
        std::mem::replace(&mut self.has_lease, until.is_some()) != self.has_lease
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.has_lease
    }

    pub(crate) fn handle_lost(&mut self, now: Instant, work: K) {
        if now < self.latest_lease_end {
            self.lost.insert(work, self.latest_lease_end);
        }
    }

    pub(crate) fn handle_stopped(&mut self, work: &K) {
        self.lost.remove(work);
    }

    /// Returns when the application must have stopped all lost work, or `None` if it has.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.lost.values().copied().max()
    }

    /// Returns when an update that is due at `due_at` may be sent.
    pub(crate) fn postpone(&self, due_at: Instant) -> Instant {
        self.deadline().map_or(due_at, |deadline| deadline.max(due_at))
    }
}
