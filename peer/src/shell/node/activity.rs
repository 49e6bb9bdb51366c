//! For how long this peer may take itself for a member, for whoever asks on any thread.
//!
//! Whoever asks reads a clock and a number, and nothing else: it is told the truth in time though the threads of the
//! peer stand still. The clock is one that goes on while the machine sleeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::clock::{Clock, counting_sleep};
use coterie_common::{Incarnation, Instant};

use crate::core::Activity;

/// By more than this the two clocks only differ anew after the machine has slept.
const SLEPT: Duration = Duration::from_millis(1);

/// The numbers that are read.
#[derive(Clone, Debug, Default)]
pub struct ActiveUntil(Arc<SharedActivity>);

#[derive(Debug, Default)]
struct SharedActivity {
    /// In nanoseconds of the clock that counts sleep; 0: not at all.
    until: AtomicU64,
    /// As which incarnation. It changes only while the other one is 0.
    incarnation: AtomicU64,
}

impl ActiveUntil {
    /// As which incarnation, and until when by the clock that counts sleep; none, if it is over.
    pub fn get(&self) -> Option<(Incarnation, Duration)> {
        let incarnation = self.0.incarnation.load(Ordering::Acquire);
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        // Read again: between the two the peer may have become another.
        let is_same = self.0.incarnation.load(Ordering::Acquire) == incarnation;
        (is_same && counting_sleep() < until).then_some((Incarnation(incarnation), until))
    }

    fn set(&self, incarnation: Incarnation, until: Duration) {
        if self.0.incarnation.load(Ordering::Acquire) != incarnation.0 {
            self.0.until.store(0, Ordering::Release);
            self.0.incarnation.store(incarnation.0, Ordering::Release);
        }
        self.0.until.store(u64::try_from(until.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }

    fn end(&self) {
        self.0.until.store(0, Ordering::Release);
    }
}

/// Who writes them.
#[derive(Debug)]
pub(super) struct ActivityClock {
    shared: ActiveUntil,
    /// By so much the clock that counts sleep is ahead of the process's own, and since when that is known.
    ahead: Duration,
    since: Instant,
}

impl ActivityClock {
    pub(super) fn new(shared: ActiveUntil, clock: &Clock) -> Self {
        let (ahead, since) = ahead_of(clock);
        ActivityClock { shared, ahead, since }
    }

    /// The core says until when, by the process's own clock. If the machine has slept since the ping was sent by which
    /// it knows, nobody knows how long: that one is passed over, and the next will do.
    pub(super) fn set(&mut self, clock: &Clock, activity: Option<Activity>) {
        let Some(Activity { incarnation, asked, until }) = activity else { return self.shared.end() };
        let (ahead, now) = ahead_of(clock);
        if ahead > self.ahead + SLEPT {
            self.ahead = ahead;
            self.since = now;
        }
        if asked >= self.since {
            self.shared.set(incarnation, ahead + until.since(Instant::START));
        }
    }
}

/// By how much the clock that counts sleep is ahead of the process's own, at which moment of that. Read in this order:
/// should the thread be stopped in between, it seems less, and what follows is over too soon, never too late.
fn ahead_of(clock: &Clock) -> (Duration, Instant) {
    let counted = counting_sleep();
    let now = clock.now();
    (counted.saturating_sub(now.since(Instant::START)), now)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(50);

    fn activity(incarnation: u64, asked: Instant, until: Instant) -> Option<Activity> {
        Some(Activity { incarnation: Incarnation(incarnation), asked, until })
    }

    #[test]
    fn it_is_over_in_time_though_nobody_says_so() {
        let shared = ActiveUntil::default();
        let clock = Clock::start();
        let mut writer = ActivityClock::new(shared.clone(), &clock);
        assert_eq!(shared.get(), None);
        let asked = clock.now();
        let latest = counting_sleep() + TIME;
        writer.set(&clock, activity(5, asked, asked + TIME));
        // None, where this thread stood still for so long.
        assert!(shared.get().is_none_or(|(_, until)| until <= latest));
        while shared.get().is_some() {
            assert!(clock.now().since(asked) <= 600 * TIME, "it is never over");
        }
        let asked = clock.now();
        writer.set(&clock, activity(9, asked, asked + 1_000 * TIME));
        assert_eq!(shared.get().map(|(incarnation, _)| incarnation), Some(Incarnation(9)));
        writer.set(&clock, None);
        assert_eq!(shared.get(), None);
    }

    /// The machine slept between the ping and its answer: its own clock does not know for how long.
    #[test]
    fn what_was_asked_before_the_machine_slept_is_passed_over() {
        let shared = ActiveUntil::default();
        let clock = Clock::start();
        let mut writer = ActivityClock::new(shared.clone(), &clock);
        let asked = clock.now();
        writer.ahead = writer.ahead.saturating_sub(2 * SLEPT);
        writer.set(&clock, activity(5, asked, asked + 1_000 * TIME));
        assert_eq!(shared.get(), None);
        let asked = clock.now();
        writer.set(&clock, activity(5, asked, asked + 1_000 * TIME));
        assert!(shared.get().is_some());
    }
}
