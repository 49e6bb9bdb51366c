//! Coalescing of frequent updates.
//!
//! Each update costs one frame per session and makes every member process a new view. When hundreds of members join or
//! die, sending each batch at once would multiply that cost while all nodes are busy. So the first update after a quiet
//! period goes out immediately, and the pause between later ones doubles up to a maximum.

use std::time::Duration;

use coterie_common::Instant;

/// Updates are not delayed if the longest pause would be shorter than this.
const NOT_WORTH_IT: Duration = Duration::from_millis(20);

/// The first pause after a quiet period is the longest pause divided by this.
const FIRST_PAUSE: u32 = 4;

/// The schedule for one kind of update.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Spreading {
    /// The earliest time of the next update.
    next: Instant,
    /// The current pause between updates.
    pause: Duration,
    /// Whether an update waits for `next`.
    is_awaited: bool,
}

impl Spreading {
    /// Returns whether an update may be sent now. If so, starts the next pause; if not, marks the update as pending.
    /// The longest pause is `each` per recipient, up to `max`.
    pub(crate) fn take(&mut self, now: Instant, (each, most): (Duration, Duration), many: usize) -> bool {
        if !self.may(now) {
            return false;
        }
        let many = u32::try_from(many).unwrap_or(u32::MAX);
        let longest = each.saturating_mul(many).min(most);
        let first = longest / FIRST_PAUSE;
        let was_quiet = now >= self.next + self.pause;
        self.pause = if longest < NOT_WORTH_IT {
            Duration::ZERO
        } else if was_quiet {
            first
        } else {
            (self.pause * 2).clamp(first, longest)
        };
        self.next = now + self.pause;
        self.is_awaited = false;
        true
    }

    /// Returns whether an update may be sent now. If not, marks it as pending.
    pub(crate) fn may(&mut self, now: Instant) -> bool {
        self.is_awaited |= now < self.next;
        now >= self.next
    }

    /// Clears the pending mark, because the update has no recipient now.
    pub(crate) fn nobody_waits(&mut self) {
        self.is_awaited = false;
    }

    /// Returns the earliest time of the next update.
    pub(crate) fn next(&self) -> Instant {
        self.next
    }

    /// Returns when the pending update is due, or `Instant::NEVER` if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        if self.is_awaited { self.next } else { Instant::NEVER }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const WAIT: (Duration, Duration) = (MS, Duration::from_secs(1));

    #[test]
    fn what_keeps_happening_is_told_less_and_less_often() {
        let mut spreading = Spreading::default();
        let start = Instant::START + 1_000 * MS;
        let mut told = Vec::new();
        for ms in 0..2_000 {
            if spreading.take(start + ms * MS, WAIT, 2_000) {
                told.push(ms);
            }
        }
        assert_eq!(told, [0, 250, 750, 1_750]);
        assert_eq!(spreading.deadline(), start + 2_750 * MS);
    }

    #[test]
    fn the_first_after_a_quiet_time_is_told_at_once_and_a_few_never_wait() {
        let mut spreading = Spreading::default();
        let start = Instant::START + 1_000 * MS;
        assert!(spreading.take(start, WAIT, 2_000));
        assert!(!spreading.take(start + MS, WAIT, 2_000));
        assert!(spreading.take(spreading.deadline(), WAIT, 2_000));
        assert!(spreading.take(start + 2_000 * MS, WAIT, 2_000));
        assert_eq!((spreading.deadline(), spreading.next()), (Instant::NEVER, start + 2_250 * MS));
        let mut few = Spreading::default();
        assert!((0..9).all(|ms| few.take(start + ms * MS, WAIT, 9)));
    }
}
