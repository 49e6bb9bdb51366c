//! Coalescing of frequent updates.
//!
//! Each update costs one frame per session and makes every member process a new view. When hundreds of members join or
//! die, sending each batch at once would multiply that cost while all nodes are busy. So the first update after a quiet
//! period goes out immediately, and the pause between later ones doubles up to a maximum.

use std::time::Duration;

use coterie_common::Instant;

/// Updates are not delayed if the longest pause would be shorter than this.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The first pause after a quiet period is the longest pause divided by this.
const FIRST_PAUSE_DIVISOR: u32 = 4;

/// The schedule for one kind of update.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Coalescer {
    /// The earliest time of the next update.
    next: Instant,
    /// The current pause between updates.
    pause: Duration,
    /// Whether an update waits for `next`.
    is_pending: bool,
}

impl Coalescer {
    /// Returns whether an update may be sent now. If so, starts the next pause; if not, marks the update as pending.
    /// The longest pause is `each` per recipient, up to `max`.
    pub(crate) fn try_send(
        &mut self,
        now: Instant,
        each: Duration,
        max: Duration,
        recipients: usize,
    ) -> bool {
        if !self.poll_ready(now) {
            return false;
        }
        let recipients = u32::try_from(recipients).unwrap_or(u32::MAX);
        let longest = each.saturating_mul(recipients).min(max);
        let first = longest / FIRST_PAUSE_DIVISOR;
        let was_quiet = now >= self.next + self.pause;
        self.pause = if longest < PAUSE_MIN {
            Duration::ZERO
        } else if was_quiet {
            first
        } else {
            (self.pause * 2).clamp(first, longest)
        };
        self.next = now + self.pause;
        self.is_pending = false;
        true
    }

    /// Returns whether an update may be sent now. If not, marks it as pending.
    fn poll_ready(&mut self, now: Instant) -> bool {
        self.is_pending |= now < self.next;
        now >= self.next
    }

    /// Marks an update as pending. It may be due already.
    pub(crate) fn mark_pending(&mut self) {
        self.is_pending = true;
    }

    /// Clears the pending mark, because the update has no recipient now.
    pub(crate) fn clear_pending(&mut self) {
        self.is_pending = false;
    }

    /// Returns the earliest time of the next update.
    pub(crate) fn next(&self) -> Instant {
        self.next
    }

    /// Returns when the pending update is due, or `Instant::NEVER` if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        if self.is_pending { self.next } else { Instant::NEVER }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const EACH: Duration = MS;
    const MAX: Duration = Duration::from_secs(1);

    #[test]
    fn pause_doubles_under_constant_updates() {
        let mut coalescer = Coalescer::default();
        let start = Instant::START + 1_000 * MS;
        let mut sent_at = Vec::new();
        for ms in 0..2_000 {
            if coalescer.try_send(start + ms * MS, EACH, MAX, 2_000) {
                sent_at.push(ms);
            }
        }
        assert_eq!(sent_at, [0, 250, 750, 1_750]);
        assert_eq!(coalescer.deadline(), start + 2_750 * MS);
    }

    #[test]
    fn quiet_or_small_clusters_send_immediately() {
        let mut coalescer = Coalescer::default();
        let start = Instant::START + 1_000 * MS;
        assert!(coalescer.try_send(start, EACH, MAX, 2_000));
        assert!(!coalescer.try_send(start + MS, EACH, MAX, 2_000));
        assert!(coalescer.try_send(coalescer.deadline(), EACH, MAX, 2_000));
        assert!(coalescer.try_send(start + 2_000 * MS, EACH, MAX, 2_000));
        assert_eq!((coalescer.deadline(), coalescer.next()), (Instant::NEVER, start + 2_250 * MS));
        let mut few = Coalescer::default();
        assert!((0..9).all(|ms| few.try_send(start + ms * MS, EACH, MAX, 9)));
    }
}
