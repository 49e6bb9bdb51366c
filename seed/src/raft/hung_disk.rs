//! Whether a leader's disk has stopped, while those of the others work.
//!
//! Nothing in Raft sees that: such a leader goes on, by the disks of the others, until it has to wait for its own.
//! Where no majority writes without it, nothing is committed, and no other seed would do better.

use std::time::Duration;

use coterie_common::Instant;

/// At so many looks in a row the disk lacks one and the same committed entry. Looks are counted, not time: where the
/// whole process stood still, its disk was not asked.
const LOOKS: u32 = 4;

/// For so long after a seed has handed over it does not again. Where all disks are slow by turns, each election would
/// cost more than it gains. A guess.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

/// What was seen of this seed's disk while it led.
#[derive(Debug, Default)]
pub(super) struct HungDisk {
    /// The committed entry that it lacks, and at how many looks it did.
    lacks: Option<(u64, u32)>,
    found_at: Option<Instant>,
}

impl HungDisk {
    /// This is the first committed entry that the disk `lacks`. Returns whether another seed is to lead.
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

    /// The seconds at which it hands over, where it is looked at once in each.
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
