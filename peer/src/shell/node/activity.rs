//! Publishes until when this peer is active, for readers on any thread.
//!
//! A reader uses only atomics and a clock, so the lease expires on time even if the peer's threads stall. That clock
//! keeps running while the machine is suspended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::clock::{Clock, counting_sleep};
use coterie_common::{Incarnation, Instant};

use crate::core::Activity;

/// If the offset between the two clocks grows by more than this, the machine was suspended.
const SLEPT: Duration = Duration::from_millis(1);

/// A shared handle for reading the peer's activity.
#[derive(Clone, Debug, Default)]
pub struct ActiveUntil(Arc<SharedActivity>);

#[derive(Debug, Default)]
struct SharedActivity {
    /// The expiry, in nanoseconds of the clock that includes suspend. 0 means inactive.
    until: AtomicU64,
    /// The active incarnation. It changes only while `until` is 0.
    incarnation: AtomicU64,
}

impl ActiveUntil {
    /// Returns the active incarnation and its expiry on the clock that includes suspend, or `None` if the peer is
    /// inactive.
    pub fn get(&self) -> Option<(Incarnation, Duration)> {
        let incarnation = self.0.incarnation.load(Ordering::Acquire);
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        // Read again, because the incarnation may have changed between the two loads.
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

/// The writer of the shared activity.
#[derive(Debug)]
pub(super) struct ActivityClock {
    shared: ActiveUntil,
    /// How far the clock that includes suspend is ahead of the process clock. `since` is when that was measured.
    ahead: Duration,
    since: Instant,
}

impl ActivityClock {
    pub(super) fn new(shared: ActiveUntil, clock: &Clock) -> Self {
        let (ahead, since) = ahead_of(clock);
        ActivityClock { shared, ahead, since }
    }

    /// Publishes an activity whose times are on the process clock. Ignores it if the machine was suspended after its
    /// ping, because its remaining time is then unknown. The next grant replaces it.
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

/// Returns the offset between the two clocks, and the process time of the measurement. The read order matters: a stall
/// between the reads shrinks the offset, so a lease ends early instead of late.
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
        // The lease may already have expired if this thread stalled.
        assert!(shared.get().is_none_or(|(_, until)| until <= latest));
        while shared.get().is_some() {
            assert!(clock.now().since(asked) <= 600 * TIME, "the activity never expired");
        }
        let asked = clock.now();
        writer.set(&clock, activity(9, asked, asked + 1_000 * TIME));
        assert_eq!(shared.get().map(|(incarnation, _)| incarnation), Some(Incarnation(9)));
        writer.set(&clock, None);
        assert_eq!(shared.get(), None);
    }

    /// The machine is suspended between a ping and its answer, and the process clock does not count that time.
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
