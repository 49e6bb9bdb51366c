//! Detects that the leader's disk has stalled while the followers' disks work.
//!
//! Raft does not notice this, because the followers commit entries until the leader has to wait for its own disk. If no
//! majority can write, nothing is committed and the check does not fire. Another leader would do no better.

use std::time::Duration;

use coterie_common::Instant;

/// The number of consecutive checks in which the disk must lack the same committed entry. The limit is a count and not
/// a time, because a pause of the whole process says nothing about the disk.
const STALLED_CHECKS_MIN: u32 = 4;

/// The minimum time between two leadership transfers. If all disks are slow in turn, elections would cost more than
/// they gain. The value is not measured.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(60);

/// A detector for a stalled disk on the leader.
#[derive(Debug, Default)]
pub(super) struct HungDisk {
    /// The first committed entry that is not on disk, and the number of consecutive checks that found it missing.
    missing: Option<(u64, u32)>,
    transferred_at: Option<Instant>,
}

impl HungDisk {
    /// Records the index of the first committed entry that is not on disk. Returns whether to transfer leadership.
    pub(super) fn check(&mut self, now: Instant, missing: Option<u64>) -> bool {
        let before =
            self.missing.filter(|(entry, _)| Some(*entry) == missing).map_or(0, |(_, checks)| checks);
        self.missing = missing.map(|entry| (entry, before + 1));
        let transfers = before + 1 >= STALLED_CHECKS_MIN
            && self.transferred_at.is_none_or(|at| now.since(at) >= TRANSFER_COOLDOWN);
        if transfers {
            self.transferred_at = Some(now);
        }
        transfers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks once a second for 100 s, and returns the seconds at which a transfer is requested.
    fn transfers(missing: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut disk = HungDisk::default();
        (0..100)
            .filter(|second| disk.check(Instant::START + Duration::from_secs(*second), missing(*second)))
            .collect()
    }

    #[test]
    fn lagging_disk_with_progress_is_not_hung() {
        assert_eq!(transfers(|_| None), [0; 0]);
        assert_eq!(transfers(|second| Some(second / 3)), [0; 0]);
    }

    #[test]
    fn hung_disk_transfers_once_a_minute() {
        assert_eq!(transfers(|_| Some(7)), [3, 63]);
    }
}
