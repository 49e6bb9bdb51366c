//! Detects a slow or hung disk. Every commit waits for the disk, and other nodes cannot see the cause of the delay.

use std::time::Duration;

use coterie_common::Instant;

use super::Node;
use crate::raft::Consensus;

/// The write latency that raises a health warning. It is about 1,000 times that of a good disk, and longer than an
/// election.
const SLOW: Duration = Duration::from_millis(500);

/// The write latency at which the seed stops being ready. It is longer than a slow disk needs, and shorter than a
/// client's timeout.
const HANGS: Duration = Duration::from_secs(1);

/// The time for which the warning outlasts the last slow write. A slow disk is not slow on every write.
const STAYS_SLOW: Duration = Duration::from_secs(10);

/// A monitor for the latency of the store's writes.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The number of the write in progress, and the time at which it was first seen.
    under_way: Option<(u64, Instant)>,
    /// The time at which a slow write was last seen, and its latency.
    slow: Option<(Instant, Duration)>,
}

impl DiskWatch {
    /// Takes the numbers of writes begun and finished. Returns a warning if the disk is slow.
    pub(super) fn look(&mut self, now: Instant, (begun, done): (u64, u64)) -> Option<String> {
        self.under_way = match self.under_way {
            _ if begun == done => None,
            Some((number, since)) if number == begun => Some((number, since)),
            Some(_) | None => Some((begun, now)),
        };
        if let Some(took) = self.under_way.map(|(_, since)| now.since(since)).filter(|took| *took >= SLOW) {
            self.slow = Some((now, took));
        }
        self.slow = self.slow.filter(|(at, _)| now.since(*at) < STAYS_SLOW);
        // `hung_for` reports a hung write separately.
        self.slow
            .filter(|_| self.hangs(now).is_none())
            .map(|(_, took)| format!("a write took {} ms", took.as_millis()))
    }

    /// Returns the age of the write in progress, if it is at least `HUNG_WRITE`.
    pub(super) fn hangs(&self, now: Instant) -> Option<Duration> {
        self.under_way.map(|(_, since)| now.since(since)).filter(|time| *time >= HANGS)
    }
}

impl Node {
    /// Reports the disk's latency and the leader's time without a quorum acknowledgement to the core.
    pub(super) fn look_at_log(&mut self) {
        let now = self.clock.now();
        let slow = self.log.disk.look(now, self.log.store.commits());
        self.core.trouble("the disk is slow", slow);
        self.core.note_disk(self.log.disk.hangs(now));
        self.core.note_measured("log_write", self.log.store.writes());
        let unacknowledged = self.log.consensus.borrow().as_ref().and_then(Consensus::unacknowledged_for);
        self.core.note_unacknowledged(unacknowledged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn a_write_that_takes_long_is_told_and_for_a_while_after_it() {
        let mut disk = DiskWatch::default();
        assert_eq!(disk.look(at(0), (1, 0)), None);
        assert_eq!(disk.look(at(499), (1, 0)), None);
        assert_eq!(disk.look(at(499), (2, 1)), None, "a new write restarts the timer");
        assert_eq!(disk.look(at(998), (2, 1)), None);
        assert_eq!(disk.look(at(999), (2, 1)).as_deref(), Some("a write took 500 ms"));
        assert_eq!(disk.look(at(1_300), (2, 1)).as_deref(), Some("a write took 801 ms"));
        assert_eq!((disk.hangs(at(1_498)), disk.hangs(at(1_499))), (None, Some(HANGS)));
        assert_eq!(disk.look(at(11_299), (2, 2)).as_deref(), Some("a write took 801 ms"));
        assert_eq!(disk.look(at(11_300), (2, 2)), None);
    }
}
