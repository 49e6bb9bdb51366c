//! A fixed-window rate limiter.
//!
//! The seed rejects or ignores requests over the limit. It never applies backpressure to a session, because that would
//! also delay the session's pings.

use std::time::Duration;

use coterie_common::Instant;

/// A counter over one-second windows. It is coarser than a token bucket, but smaller.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RateLimiter {
    window_start: Instant,
    count: u32,
}

impl RateLimiter {
    /// Counts a request and returns whether it is within `limit` per second. Bursts on both sides of a window boundary
    /// can pass up to twice `limit` in one second.
    pub(super) fn try_acquire(&mut self, now: Instant, limit: u32) -> bool {
        if now.since(self.window_start) >= Duration::from_secs(1) {
            *self = RateLimiter { window_start: now, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count <= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_resets_each_second() {
        let mut rate = RateLimiter::default();
        let at = |ms| Instant::START + Duration::from_millis(ms);
        assert_eq!((0..12).filter(|i| rate.try_acquire(at(1000 + i), 10)).count(), 10);
        assert!(rate.try_acquire(at(2000), 10));
    }
}
