//! Detects a slow or hung disk. Every commit waits for the disk, and other nodes cannot see the cause of the delay.

use std::time::Duration;

use coterie_common::Instant;

use super::Node;
use crate::raft::Consensus;

/// The write latency that raises a health warning. It is about 1,000 times that of a good disk, and longer than an
/// election.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// The write latency at which the seed stops being ready. It is longer than a slow disk needs, and shorter than a
/// client's timeout.
const HUNG_WRITE: Duration = Duration::from_secs(1);

/// The time for which the warning outlasts the last slow write. A slow disk is not slow on every write.
const SLOW_WARNING_TIME: Duration = Duration::from_secs(10);

/// A monitor for the latency of the store's writes.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The number of the write in progress, and the time at which it was first seen.
    in_progress: Option<(u64, Instant)>,
    /// The time at which a slow write was last seen, and its latency.
    slow: Option<(Instant, Duration)>,
}

impl DiskWatch {
    /// Takes the numbers of writes begun and finished. Returns a warning if the disk is slow.
    pub(super) fn check(&mut self, now: Instant, (begun, done): (u64, u64)) -> Option<String> {
        self.in_progress = match self.in_progress {
            _ if begun == done => None,
            Some((number, since)) if number == begun => Some((number, since)),
            Some(_) | None => Some((begun, now)),
        };
        if let Some(took) =
            self.in_progress.map(|(_, since)| now.since(since)).filter(|took| *took >= SLOW_WRITE)
        {
            self.slow = Some((now, took));
        }
        self.slow = self.slow.filter(|(at, _)| now.since(*at) < SLOW_WARNING_TIME);
        // `hung_for` reports a hung write separately.
        self.slow
            .filter(|_| self.hung_for(now).is_none())
            .map(|(_, took)| format!("a write took {} ms", took.as_millis()))
    }

    /// Returns the age of the write in progress, if it is at least `HUNG_WRITE`.
    pub(super) fn hung_for(&self, now: Instant) -> Option<Duration> {
        self.in_progress.map(|(_, since)| now.since(since)).filter(|time| *time >= HUNG_WRITE)
    }
}

impl Node {
    /// Reports the disk's latency and the leader's time without a quorum acknowledgement to the core.
    pub(super) fn check_disk_and_quorum(&mut self) {
        let now = self.clock.now();
        let slow = self.log.disk.check(now, self.log.store.commits());
        self.core.set_warning("the disk is slow", slow);
        self.core.note_disk(self.log.disk.hung_for(now));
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
    fn slow_write_warning_outlasts_the_write() {
        let mut disk = DiskWatch::default();
        assert_eq!(disk.check(at(0), (1, 0)), None);
        assert_eq!(disk.check(at(499), (1, 0)), None);
        assert_eq!(disk.check(at(499), (2, 1)), None, "a new write restarts the timer");
        assert_eq!(disk.check(at(998), (2, 1)), None);
        assert_eq!(disk.check(at(999), (2, 1)).as_deref(), Some("a write took 500 ms"));
        assert_eq!(disk.check(at(1_300), (2, 1)).as_deref(), Some("a write took 801 ms"));
        assert_eq!((disk.hung_for(at(1_498)), disk.hung_for(at(1_499))), (None, Some(HUNG_WRITE)));
        assert_eq!(disk.check(at(11_299), (2, 2)).as_deref(), Some("a write took 801 ms"));
        assert_eq!(disk.check(at(11_300), (2, 2)), None);
    }
}
