//! The progress of a message that takes long to cross its link, and the minimum rate that it must keep.

use std::time::Duration;

use crate::base::limits::{TRANSFER_RATE_MIN, WRITE_TIME_MAX};

/// The interval at which a connection measures a transfer. A message that takes less time reports no progress.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The nonce of the ping or pong by which a receiver shows that it is alive. The sender's own pings wait behind its message.
pub const PROGRESS_NONCE: u64 = u64::MAX;

/// The lag at which a transfer counts as slow. It is half of the lag at which a receiver may end the transfer.
const SLOW_LAG: Duration = Duration::from_secs(5);

/// A report that bytes of an unfinished transfer have moved in the last [`PROGRESS_INTERVAL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Whether this node is the receiver.
    pub is_inbound: bool,
    /// Whether the transfer is at least 5 s behind the minimum rate.
    pub is_slow: bool,
}

/// Measures how far one transfer is behind the minimum rate.
///
/// It counts intervals and reads no clock, so a pause of this process costs the other end one interval at most.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    time: Duration,
    limit: Duration,
}

impl Lag {
    /// Starts a transfer that may fall behind by `limit`. Progress raises that limit up to [`WRITE_TIME_MAX`].
    pub fn new(limit: Duration) -> Self {
        Lag { time: Duration::ZERO, limit }
    }

    /// Records an interval in which `bytes` have moved. Returns `false` if the transfer must end.
    #[must_use]
    pub fn record_interval(&mut self, bytes: u64) -> bool {
        let earned = Duration::from_secs(bytes) / TRANSFER_RATE_MIN;
        self.time = (self.time + PROGRESS_INTERVAL).saturating_sub(earned);
        self.limit = (self.limit + earned).min(WRITE_TIME_MAX);
        self.time < self.limit
    }

    /// Returns the report for an interval in which bytes have moved.
    pub fn progress(&self, is_inbound: bool) -> Progress {
        Progress { is_inbound, is_slow: self.time >= SLOW_LAG }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::FRAME_TIME_MAX;

    /// Returns the seconds after which a receiver ends a transfer with these bytes per interval, within an hour.
    fn ends_after(bytes: fn(u64) -> u64) -> Option<u64> {
        let mut lag = Lag::new(FRAME_TIME_MAX);
        (1..=4 * 3_600).find(|interval| !lag.record_interval(bytes(*interval))).map(|interval| interval / 4)
    }

    #[test]
    fn only_a_transfer_below_the_minimum_rate_ends() {
        assert_eq!(ends_after(|_| 256), None);
        assert_eq!(ends_after(|interval| if interval % 80 == 1 { 20 << 10 } else { 0 }), None);
        assert_eq!(ends_after(|_| 1), Some(10));
        assert_eq!(ends_after(|_| 128), Some(60));
        assert_eq!(ends_after(|interval| if interval == 1 { 1 << 20 } else { 0 }), Some(30));
    }
}
