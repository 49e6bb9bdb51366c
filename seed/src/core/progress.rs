//! Tracks how far this seed lags behind the committed log, and which entries are new to it.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::limits::{BEHIND_TIME_MAX, SEEDS_MAX};
use coterie_common::message::ClusterId;

/// This seed's progress relative to the entries that other seeds have committed.
#[derive(Clone, Debug)]
pub(crate) struct LogProgress {
    /// The current lag behind the leader, or `None` if this seed has caught up.
    lag: Option<Lag>,
    /// The time at which this seed was last ready.
    took_part: Instant,
    /// The last index that an earlier run knew to be committed, and so has logged.
    printed: u64,
    /// The commit index of each cluster, as other seeds reported it before this process knew a leader. Entries up to it
    /// are old.
    decided_before: BTreeMap<ClusterId, u64>,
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
        LogProgress { lag: None, took_part: Instant::START, printed, decided_before: BTreeMap::new() }
    }

    /// Marks the entries of `cluster` up to `index` as old.
    pub(crate) fn learn_decided(&mut self, cluster: ClusterId, index: u64) {
        // Bound the map, because any client can claim to be a seed of any cluster.
        if self.decided_before.len() < SEEDS_MAX || self.decided_before.contains_key(&cluster) {
            let before = self.decided_before.entry(cluster).or_default();
            *before = index.max(*before);
        }
    }

    /// Whether the entry at `index` was committed after this seed joined. Older entries are not logged again, because
    /// alerts on the event log would fire for old deaths.
    pub(crate) fn is_news(&self, cluster: Option<ClusterId>, index: u64) -> bool {
        let before = cluster.and_then(|cluster| self.decided_before.get(&cluster).copied());
        index > self.printed.max(before.unwrap_or(0))
    }

    /// Updates the lag from the local `applied` index and the leader's `committed` index.
    pub(crate) fn note(&mut self, now: Instant, applied: u64, committed: u64) {
        // Under load some entry is always missing, so restart the timer whenever the tracked entry is applied.
        let lacks_the_same = self.lag.filter(|lag| applied < lag.committed);
        self.lag =
            if applied < committed { lacks_the_same.or(Some(Lag { since: now, committed })) } else { None };
    }

    /// Returns the committed index that this seed has lacked for at least `BEHIND_TIME_MAX`, if any.
    pub(crate) fn lacks(&self, now: Instant) -> Option<u64> {
        self.lag.filter(|lag| now.since(lag.since) >= BEHIND_TIME_MAX.get()).map(|lag| lag.committed)
    }

    /// Records that this seed is ready at `now`.
    pub(crate) fn takes_part(&mut self, now: Instant) {
        assert!(now >= self.took_part, "time went back from {:?} to {now:?}", self.took_part);
        self.took_part = now;
    }

    /// Returns the time since this seed was last ready.
    pub(crate) fn idle_for(&self, now: Instant) -> Duration {
        now.since(self.took_part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_decided_before_is_no_news_in_that_cluster() {
        let own = ClusterId([1; 16]);
        let other = ClusterId([2; 16]);
        let mut progress = LogProgress::new(3);
        progress.learn_decided(own, 7);
        progress.learn_decided(own, 5);
        let is_news = |cluster, index| progress.is_news(Some(cluster), index);
        assert_eq!((is_news(own, 7), is_news(own, 8)), (false, true));
        assert_eq!(
            (is_news(other, 3), is_news(other, 4)),
            (false, true),
            "an earlier run logged up to index 3"
        );
    }

    /// Any client can claim to be a seed of any cluster.
    #[test]
    fn as_many_clusters_are_remembered_as_there_may_be_seeds() {
        let cluster = |number: usize| ClusterId([u8::try_from(number).unwrap(); 16]);
        let mut progress = LogProgress::new(0);
        (0..=SEEDS_MAX).for_each(|number| progress.learn_decided(cluster(number), 7));
        assert!(!progress.is_news(Some(cluster(SEEDS_MAX - 1)), 7));
        assert!(
            progress.is_news(Some(cluster(SEEDS_MAX)), 7),
            "the cluster over the limit is not remembered"
        );
        progress.learn_decided(cluster(0), 9);
        assert!(!progress.is_news(Some(cluster(0)), 9), "a known cluster is still updated");
    }
}
