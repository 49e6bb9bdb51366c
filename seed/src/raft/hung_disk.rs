//! Detects that the leader's disk has stalled while the followers' disks work.
//!
//! Raft does not notice this, because the followers commit entries until the leader has to wait for its own disk. If no
//! majority can write, nothing is committed and the check does not fire. Another leader would do no better.

use std::time::Duration;

use coterie_common::Instant;

/// The number of consecutive checks in which the disk must lack the same committed entry. The limit is a count and not
/// a time, because a pause of the whole process says nothing about the disk.
const LOOKS: u32 = 4;

/// The minimum time between two leadership transfers. If all disks are slow in turn, elections would cost more than
/// they gain. The value is not measured.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

/// A detector for a stalled disk on the leader.
#[derive(Debug, Default)]
pub(super) struct HungDisk {
    /// The first committed entry that is not on disk, and the number of consecutive checks that found it missing.
    lacks: Option<(u64, u32)>,
    found_at: Option<Instant>,
}

impl HungDisk {
    /// Records the index of the first committed entry that is not on disk. Returns whether to transfer leadership.
    pub(super) fn look(&mut self, now: Instant, lacks: Option<u64>) -> bool {
        let before = self.lacks.filter(|(entry, _)| Some(*entry) == lacks).map_or(0, |(_, looks)| looks);
        self.lacks = lacks.map(|entry| (entry, before + 1));
        let hands_over = before + 1 >= LOOKS && self.found_at.is_none_or(|at| now.since(at) >= AGAIN_AFTER);
        if hands_over {
            self.found_at = Some(now);
        }
        hands_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks once a second for 100 s, and returns the seconds at which a transfer is requested.
    fn hands_over(lacks: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut disk = HungDisk::default();
        (0..100)
            .filter(|second| disk.look(Instant::START + Duration::from_secs(*second), lacks(*second)))
            .collect()
    }

    #[test]
    fn a_disk_that_is_behind_and_gets_on_does_not_hang() {
        assert_eq!(hands_over(|_| None), [0; 0]);
        assert_eq!(hands_over(|second| Some(second / 3)), [0; 0]);
    }

    #[test]
    fn one_that_stays_at_one_entry_does_and_that_moves_the_leadership_once_a_minute() {
        assert_eq!(hands_over(|_| Some(7)), [3, 63]);
    }
}
