//! Bounds the log in bytes. openraft's own policy counts only entries, and one entry can take 64 KiB or more.

use openraft::async_runtime::WatchReceiver;

use super::Raft;
use super::store::{Store, after};

/// The size of the applied entries at which a seed takes a snapshot. A larger snapshot raises it to its own size, so
/// that these snapshots at most double the writes.
const SNAPSHOT_AFTER_BYTES: u64 = 8 << 20;

/// The size of the entries that stay before a snapshot. A larger snapshot raises it too, because a follower catches up
/// sooner from those entries.
const KEPT_BYTES: u64 = 4 << 20;

/// Requests snapshots and purges until Raft stops.
pub(super) async fn run(raft: Raft, store: Store) {
    let mut metrics = raft.metrics();
    // Each snapshot gets one purge and one request for its successor. A request wakes this loop, so repeating it would spin.
    let (mut purged_for, mut requested_after) = (None, None);
    loop {
        let (snapshot_end, applied_end) = {
            let now = metrics.borrow_watched();
            (after(now.snapshot), after(now.last_applied))
        };
        let snapshot_size = store.snapshot_size();
        if purged_for.replace(snapshot_end) != Some(snapshot_end)
            && let Some(last) = store.last_entry_beyond(snapshot_end, KEPT_BYTES.max(snapshot_size))
        {
            let _ = raft.trigger().purge_log(last).await;
        }
        // The state machine declines while the log is outdated, so each further multiple of the size repeats the request.
        let multiple = store.log_bytes(snapshot_end..applied_end) / SNAPSHOT_AFTER_BYTES.max(snapshot_size);
        if multiple > 0 && requested_after.replace((snapshot_end, multiple)) != Some((snapshot_end, multiple))
        {
            let _ = raft.trigger().snapshot().await;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
