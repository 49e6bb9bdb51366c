//! A fixed-window rate limiter.
//!
//! The seed rejects or ignores requests over the limit. It never applies backpressure to a session, because that would
//! also delay the session's pings.

use std::time::Duration;

use coterie_common::Instant;

/// A counter over one-second windows. It is coarser than a token bucket, but smaller.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rate {
    second: Instant,
    count: u32,
}

impl Rate {
    /// Counts a request and returns whether it is within `limit` per second. Bursts on both sides of a window boundary
    /// can pass up to twice `limit` in one second.
    pub(super) fn allows(&mut self, now: Instant, most: u32) -> bool {
        if now.since(self.second) >= Duration::from_secs(1) {
            *self = Rate { second: now, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count <= most
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eleventh_in_a_second_is_refused_and_the_next_second_is_new() {
        let mut rate = Rate::default();
        let at = |ms| Instant::START + Duration::from_millis(ms);
        assert_eq!((0..12).filter(|i| rate.allows(at(1000 + i), 10)).count(), 10);
        assert!(rate.allows(at(2000), 10));
    }
}
