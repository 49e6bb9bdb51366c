//! Tracks how far this seed lags behind the committed log, and which entries are new to it.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::limits::{BEHIND_TIME_MAX, SEEDS_MAX};
use coterie_common::wire::message::ClusterId;

/// This seed's progress relative to the entries that other seeds have committed.
#[derive(Clone, Debug)]
pub(crate) struct LogProgress {
    /// The current lag behind the leader, or `None` if this seed has caught up.
    lag: Option<Lag>,
    /// The time at which this seed was last ready.
    last_ready_at: Instant,
    /// The last index that an earlier run knew to be committed, and so has logged.
    printed: u64,
    /// The commit index of each cluster, as other seeds reported it before this process knew a leader. Entries up to it
    /// are old.
    committed_before: BTreeMap<ClusterId, u64>,
}

/// A committed entry that this seed has not applied yet.
#[derive(Clone, Copy, Debug)]
struct Lag {
    /// The time at which the lag was first seen.
    since: Instant,
    /// The index of the entry.
    committed: u64,
}

impl LogProgress {
    /// Creates the state of a seed whose earlier runs logged the entries up to `printed`.
    pub(crate) fn new(printed: u64) -> Self {
        LogProgress { lag: None, last_ready_at: Instant::START, printed, committed_before: BTreeMap::new() }
    }

    /// Marks the entries of `cluster` up to `index` as old, so that this seed omits them from its event log.
    pub(crate) fn mark_committed_before(&mut self, cluster: ClusterId, index: u64) {
        // Bound the map, because any client can claim to be a seed of any cluster.
        if self.committed_before.len() < SEEDS_MAX || self.committed_before.contains_key(&cluster) {
            let before = self.committed_before.entry(cluster).or_default();
            *before = index.max(*before);
        }
    }

    /// Marks the entries after `index` as new, because the committed log is known to end there.
    pub(crate) fn mark_log_end(&mut self, index: u64) {
        self.committed_before.values_mut().for_each(|before| *before = index.min(*before));
    }

    /// Whether the entry at `index` was committed after this seed joined. Older entries are not logged again, because
    /// alerts on the event log would fire for old deaths.
    pub(crate) fn is_new_entry(&self, cluster: Option<ClusterId>, index: u64) -> bool {
        let before = cluster.and_then(|cluster| self.committed_before.get(&cluster).copied());
        index > self.printed.max(before.unwrap_or(0))
    }

    /// Updates the lag from the local `applied` index and the leader's `committed` index.
    pub(crate) fn update(&mut self, now: Instant, applied: u64, committed: u64) {
        // Under load some entry is always missing, so restart the timer whenever the tracked entry is applied.
        let same_lag = self.lag.filter(|lag| applied < lag.committed);
        self.lag = if applied < committed { same_lag.or(Some(Lag { since: now, committed })) } else { None };
    }

    /// Returns the committed index that this seed has lacked for at least `BEHIND_TIME_MAX`, if any.
    pub(crate) fn overdue_index(&self, now: Instant) -> Option<u64> {
        self.lag.filter(|lag| now.since(lag.since) >= BEHIND_TIME_MAX.get()).map(|lag| lag.committed)
    }

    /// Records that this seed is ready at `now`.
    pub(crate) fn record_ready(&mut self, now: Instant) {
        assert!(now >= self.last_ready_at, "time went back from {:?} to {now:?}", self.last_ready_at);
        self.last_ready_at = now;
    }

    /// Returns the time since this seed was last ready.
    pub(crate) fn unready_for(&self, now: Instant) -> Duration {
        now.since(self.last_ready_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_entries_are_tracked_per_cluster() {
        let own = ClusterId([1; 16]);
        let other = ClusterId([2; 16]);
        let mut progress = LogProgress::new(3);
        progress.mark_committed_before(own, 7);
        progress.mark_committed_before(own, 5);
        let is_new_entry = |cluster, index| progress.is_new_entry(Some(cluster), index);
        assert_eq!((is_new_entry(own, 7), is_new_entry(own, 8)), (false, true));
        assert_eq!(
            (is_new_entry(other, 3), is_new_entry(other, 4)),
            (false, true),
            "an earlier run logged up to index 3"
        );
    }

    /// Any client can claim to be a seed of any cluster.
    #[test]
    fn remembered_clusters_are_bounded() {
        let cluster = |number: usize| ClusterId([u8::try_from(number).unwrap(); 16]);
        let mut progress = LogProgress::new(0);
        (0..=SEEDS_MAX).for_each(|number| progress.mark_committed_before(cluster(number), 7));
        assert!(!progress.is_new_entry(Some(cluster(SEEDS_MAX - 1)), 7));
        assert!(
            progress.is_new_entry(Some(cluster(SEEDS_MAX)), 7),
            "the cluster over the limit is not remembered"
        );
        progress.mark_committed_before(cluster(0), 9);
        assert!(!progress.is_new_entry(Some(cluster(0)), 9), "a known cluster is still updated");
    }
}
