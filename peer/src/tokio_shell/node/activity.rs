//! Publishes until when this peer is active, for readers on any thread.
//!
//! A reader uses only atomics and a clock, so the lease expires on time even if the peer's threads stall. That clock
//! keeps running while the machine is suspended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::base::clock::{Clock, time_including_suspend};
use coterie_common::{Incarnation, Instant};
use tokio::sync::Notify;

use crate::core::Activity;

/// If the offset between the two clocks grows by more than this, the machine was suspended.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(1);

/// A shared handle for reading until when the peer is active, which means that it holds a lease.
#[derive(Clone, Debug, Default)]
pub struct ActiveUntil(Arc<SharedActivity>);

#[derive(Debug, Default)]
struct SharedActivity {
    /// The expiry, in nanoseconds of the clock that includes suspend. 0 means inactive.
    until: AtomicU64,
    /// The active incarnation. It changes only while `until` is 0.
    incarnation: AtomicU64,
    /// Wakes the waiting readers after each write.
    written: Notify,
}

impl ActiveUntil {
    /// Returns the active incarnation and its expiry on the clock that includes suspend, or `None` if the peer is
    /// inactive.
    pub fn get(&self) -> Option<(Incarnation, Duration)> {
        let incarnation = self.0.incarnation.load(Ordering::Acquire);
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        // Read again, because the incarnation may have changed between the two loads.
        let is_same = self.0.incarnation.load(Ordering::Acquire) == incarnation;
        (is_same && time_including_suspend() < until).then_some((Incarnation(incarnation), until))
    }

    /// Returns whether the peer has ever been active.
    pub fn has_begun(&self) -> bool {
        self.0.incarnation.load(Ordering::Acquire) != 0
    }

    /// Returns a future that completes when the peer next renews or drops its lease, counted from this call. It does
    /// not complete merely because the expiry passes.
    pub fn changed(&self) -> impl Future<Output = ()> + '_ {
        self.0.written.notified()
    }

    pub(super) fn set(&self, incarnation: Incarnation, until: Duration) {
        if self.0.incarnation.load(Ordering::Acquire) != incarnation.0 {
            self.0.until.store(0, Ordering::Release);
            self.0.incarnation.store(incarnation.0, Ordering::Release);
        }
        self.0.until.store(u64::try_from(until.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
        self.0.written.notify_waiters();
    }

    fn end(&self) {
        self.0.until.store(0, Ordering::Release);
        self.0.written.notify_waiters();
    }
}

/// The writer of [`ActiveUntil`]. It converts lease times to the clock that includes suspend.
#[derive(Debug)]
pub(super) struct ActivityClock {
    shared: ActiveUntil,
    /// How far the clock that includes suspend is ahead of the process clock. `since` is when that was measured.
    offset: Duration,
    since: Instant,
}

impl ActivityClock {
    pub(super) fn new(shared: ActiveUntil, clock: &Clock) -> Self {
        let (offset, since) = clock_offset(clock);
        ActivityClock { shared, offset, since }
    }

    /// Publishes an activity whose times are on the process clock. Ignores it if the machine was suspended after its
    /// ping, because its remaining time is then unknown. The next grant replaces it.
    pub(super) fn set(&mut self, clock: &Clock, activity: Option<Activity>) {
        let Some(Activity { incarnation, ping_sent_at, until }) = activity else { return self.shared.end() };
        let (offset, now) = clock_offset(clock);
        if offset > self.offset + SUSPEND_THRESHOLD {
            self.offset = offset;
            self.since = now;
        }
        if ping_sent_at >= self.since {
            self.shared.set(incarnation, offset + until.since(Instant::START));
        }
    }
}

impl Drop for ActivityClock {
    /// A peer that has stopped is inactive, however it stopped.
    fn drop(&mut self) {
        self.shared.end();
    }
}

/// Returns the offset between the two clocks, and the process time of the measurement. The read order matters: a stall
/// between the reads shrinks the offset, so a lease ends early instead of late.
fn clock_offset(clock: &Clock) -> (Duration, Instant) {
    let counted = time_including_suspend();
    let now = clock.now();
    (counted.saturating_sub(now.since(Instant::START)), now)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(50);

    fn activity(incarnation: u64, ping_sent_at: Instant, until: Instant) -> Option<Activity> {
        Some(Activity { incarnation: Incarnation(incarnation), ping_sent_at, until })
    }

    #[test]
    fn lease_expires_while_the_peer_thread_is_stalled() {
        let shared = ActiveUntil::default();
        let clock = Clock::start();
        let mut writer = ActivityClock::new(shared.clone(), &clock);
        assert_eq!(shared.get(), None);
        let ping_sent_at = clock.now();
        let latest = time_including_suspend() + TIME;
        writer.set(&clock, activity(5, ping_sent_at, ping_sent_at + TIME));
        // The lease may already have expired if this thread stalled.
        assert!(shared.get().is_none_or(|(_, until)| until <= latest));
        while shared.get().is_some() {
            assert!(clock.now().since(ping_sent_at) <= 600 * TIME, "the activity never expired");
        }
        let ping_sent_at = clock.now();
        writer.set(&clock, activity(9, ping_sent_at, ping_sent_at + 1_000 * TIME));
        assert_eq!(shared.get().map(|(incarnation, _)| incarnation), Some(Incarnation(9)));
        writer.set(&clock, None);
        assert_eq!(shared.get(), None);
    }

    /// The machine is suspended between a ping and its answer, and the process clock does not count that time.
    #[test]
    fn grant_from_before_suspend_is_ignored() {
        let shared = ActiveUntil::default();
        let clock = Clock::start();
        let mut writer = ActivityClock::new(shared.clone(), &clock);
        let ping_sent_at = clock.now();
        writer.offset = writer.offset.saturating_sub(2 * SUSPEND_THRESHOLD);
        writer.set(&clock, activity(5, ping_sent_at, ping_sent_at + 1_000 * TIME));
        assert_eq!(shared.get(), None);
        let ping_sent_at = clock.now();
        writer.set(&clock, activity(5, ping_sent_at, ping_sent_at + 1_000 * TIME));
        assert!(shared.get().is_some());
    }
}
