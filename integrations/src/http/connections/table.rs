//! The open connections of one port, and the choice of the one to evict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Instant;
use tokio::task::AbortHandle;

use super::activity::{Activity, Stage};

/// How long a connection must be idle before it can be evicted. Until then, its next request may well be in flight.
const IDLE_GRACE: Duration = Duration::from_millis(100);

/// The connections of one port.
#[derive(Default)]
pub(super) struct ConnectionTable {
    /// The connections with their tasks, oldest first. Some of the tasks may have ended.
    open: Vec<(Arc<Activity>, AbortHandle)>,
    /// The ID of each candidate with the connection of its last renewal.
    renewals: BTreeMap<String, Arc<Activity>>,
}

impl ConnectionTable {
    pub(super) fn insert(&mut self, activity: Arc<Activity>, task: AbortHandle) {
        self.remove_closed();
        self.open.push((activity, task));
    }

    fn remove_closed(&mut self) {
        self.open.retain(|(_, task)| !task.is_finished());
    }

    /// Returns whether at least `count` connections are open. It removes the closed ones if they affect the result.
    pub(super) fn reaches(&mut self, count: usize) -> bool {
        if self.open.len() >= count {
            self.remove_closed();
        }
        self.open.len() >= count
    }

    /// Reserves `connection` for the renewals of `candidate`, in place of any other.
    pub(super) fn reserve(&mut self, candidate: String, connection: &Arc<Activity>) {
        self.renewals.insert(candidate, Arc::clone(connection));
    }

    /// Drops the reservations of ended candidates, if there are more than the `count` of current candidates.
    pub(super) fn limit_reservations(&mut self, count: usize, exists: impl Fn(&str) -> bool) {
        if self.renewals.len() > count {
            self.renewals.retain(|id, _| exists(id));
        }
    }

    pub(super) fn is_reserved(&self, connection: &Arc<Activity>) -> bool {
        self.renewals.values().any(|reserved| Arc::ptr_eq(reserved, connection))
    }

    /// Closes the connection whose request is most overdue, or else the one that has been idle longest. Returns `false` if
    /// there is neither.
    pub(super) fn evict(&mut self, now: Instant, request_grace: Duration) -> bool {
        let evictable = self.open.iter().enumerate().filter_map(|(index, (activity, _))| {
            let (is_idle, due) = match activity.stage() {
                Stage::Receiving(since) => (false, since + request_grace),
                Stage::Idle(since) => (true, since + IDLE_GRACE),
                Stage::Serving(_) => (false, activity.awaits_body_since()? + request_grace),
            };
            (now >= due && !self.is_reserved(activity)).then_some((is_idle, due, index))
        });
        let Some((_, _, index)) = evictable.min() else { return false };
        self.open.remove(index).1.abort();
        true
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::base::clock::Clock;
    use tokio::io::{AsyncWriteExt, sink};

    use super::*;

    #[tokio::test]
    async fn stalled_connection_is_evicted_before_idle_ones() {
        let (clock, grace) = (Clock::start(), Duration::from_secs(1));
        let mut table = ConnectionTable::default();
        let [busy, reserved, older, newer, stalled] = [(); 5].map(|()| Activity::new(clock));
        for activity in [&busy, &reserved, &older, &newer, &stalled] {
            table.insert(Arc::clone(activity), tokio::spawn(std::future::pending::<()>()).abort_handle());
        }
        let _request = busy.start_request();
        for activity in [&reserved, &older, &newer] {
            let mut stream = activity.track(sink());
            drop(activity.start_request());
            stream.flush().await.unwrap();
        }
        table.reserve("a".to_owned(), &older);
        table.reserve("a".to_owned(), &reserved);
        assert!(!table.evict(Instant::START + IDLE_GRACE / 2, grace));

        let later = clock.now() + grace;
        for evicted in [&stalled, &older, &newer] {
            assert!(table.evict(later, grace));
            assert!(!table.open.iter().any(|(activity, _)| Arc::ptr_eq(activity, evicted)));
        }
        table.reserve("ended".to_owned(), &busy);
        table.limit_reservations(1, |id| id == "a");
        assert!(!table.evict(later, grace));
        table.limit_reservations(0, |_| false);
        assert!(table.evict(later, grace));
    }
}
