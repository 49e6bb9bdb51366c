//! Turns the results of a check into a health state that changes rarely.
//!
//! Each change is a log entry that reaches every member. Rise and fall counts absorb single results, but not a service
//! that alternates slowly. A service that keeps failing is therefore held unhealthy for longer each time. Nothing
//! delays the change to unhealthy.
//!
//! When a shared dependency fails, the holds of all instances coincide. An instance therefore skips its hold if its
//! service has no available instance.

use std::time::Duration;

use coterie_common::{Backoff, Instant};

/// The number of failures after which a service returns without a hold. They cover a restart and a second attempt.
const FREE_FAILURES: u32 = 2;

/// The first hold. Each further one is twice as long.
const HOLD_FIRST: Duration = Duration::from_secs(5);

/// The longest hold. A service that flaps without end causes two log entries in this time.
const HOLD_MAX: Duration = Duration::from_secs(120);

/// How long a service must stay healthy until its earlier failures no longer count.
const STABLE_AFTER: Duration = Duration::from_secs(120);

/// The shortest time between two skipped holds. It bounds the log entries of a service whose only instance flaps.
const SKIP_INTERVAL: Duration = Duration::from_secs(10);

/// A change of a service's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HealthChange {
    /// The service has become healthy.
    Healthy,
    /// The service has become unhealthy.
    Unhealthy {
        /// How long it stays so, whatever its checks say.
        hold: Duration,
    },
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// No check has passed yet.
    Starting,
    Healthy {
        since: Instant,
    },
    Unhealthy {
        held_until: Instant,
    },
}

/// The health of one service. It starts unhealthy, and its first passed check makes it healthy.
#[derive(Clone, Debug)]
pub(super) struct HealthTracker {
    rise: u32,
    fall: u32,
    state: State,
    /// The number of consecutive results that contradict the state.
    streak: u32,
    /// How often the service has become unhealthy since it was last stable.
    failures: u32,
    has_holds: bool,
    holds: Backoff,
    /// Whether the service had no available instance at some check since the last failed one, or at that one. The first
    /// instance that returns then does not keep the others out, and get all their traffic.
    is_needed: bool,
    /// The earliest time at which a hold may be skipped.
    next_skip: Instant,
}

impl HealthTracker {
    /// Creates a tracker that needs `fall` consecutive failures to become unhealthy, and `rise` passes to return.
    pub(super) fn new(rise: u32, fall: u32) -> Self {
        let holds = Backoff::new(HOLD_FIRST, HOLD_MAX);
        HealthTracker {
            rise,
            fall,
            state: State::Starting,
            streak: 0,
            failures: 0,
            has_holds: true,
            holds,
            is_needed: false,
            next_skip: Instant::START,
        }
    }

    /// Like [`new`](Self::new), for a tracker that follows only the counts and never holds a service.
    pub(super) fn without_holds(rise: u32, fall: u32) -> Self {
        HealthTracker { has_holds: false, ..Self::new(rise, fall) }
    }

    /// Returns whether no check has passed yet.
    pub(super) fn is_starting(&self) -> bool {
        matches!(self.state, State::Starting)
    }

    /// Returns whether the service stays unhealthy at `now`, whatever its checks say.
    pub(super) fn is_held(&self, now: Instant) -> bool {
        matches!(self.state, State::Unhealthy { held_until } if now < held_until)
    }

    /// Records the result of a check, and returns the change that it causes. `is_service_down` is whether the
    /// catalog has no available instance of the service.
    pub(super) fn handle_result(
        &mut self,
        now: Instant,
        has_passed: bool,
        is_service_down: bool,
    ) -> Option<HealthChange> {
        self.is_needed = is_service_down || (self.is_needed && has_passed);
        let is_healthy = matches!(self.state, State::Healthy { .. });
        self.streak = if has_passed == is_healthy { 0 } else { self.streak.saturating_add(1) };
        let change = match self.state {
            State::Starting if has_passed => HealthChange::Healthy,
            State::Unhealthy { held_until } if self.streak >= self.rise && now >= held_until => {
                HealthChange::Healthy
            }
            State::Unhealthy { .. }
                if self.streak >= self.rise && self.is_needed && now >= self.next_skip =>
            {
                self.next_skip = now + SKIP_INTERVAL;
                HealthChange::Healthy
            }
            State::Healthy { since } if self.streak >= self.fall => {
                HealthChange::Unhealthy { hold: self.next_hold(now.since(since)) }
            }
            State::Starting | State::Unhealthy { .. } | State::Healthy { .. } => return None,
        };
        self.streak = 0;
        self.state = match change {
            HealthChange::Healthy => State::Healthy { since: now },
            HealthChange::Unhealthy { hold } => State::Unhealthy { held_until: now + hold },
        };
        Some(change)
    }

    fn next_hold(&mut self, healthy_for: Duration) -> Duration {
        if healthy_for >= STABLE_AFTER {
            self.failures = 0;
            self.holds.reset();
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures <= FREE_FAILURES || !self.has_holds {
            Duration::ZERO
        } else {
            self.holds.next_delay()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    /// Feeds one result per second, `+` for a pass. Returns `H` and `U` for the changes, and `.` for no change.
    /// `P` and `F` are a pass and a failure while the service has no available instance.
    fn changes(rise: u32, fall: u32, results: &str) -> String {
        let mut tracker = HealthTracker::new(rise, fall);
        let step = |(second, result)| match tracker.handle_result(
            at(second),
            matches!(result, '+' | 'P'),
            result.is_alphabetic(),
        ) {
            Some(HealthChange::Healthy) => 'H',
            Some(HealthChange::Unhealthy { .. }) => 'U',
            None => '.',
        };
        (0..).zip(results.chars()).map(step).collect()
    }

    #[test]
    fn first_pass_ends_the_start() {
        assert_eq!(changes(3, 1, "---++"), "...H.");
    }

    #[test]
    fn rise_and_fall_count_consecutive_results() {
        assert_eq!(changes(3, 2, "+-+--++-+++"), "H...U.....H");
    }

    #[test]
    fn hold_delays_only_the_return() {
        assert_eq!(changes(1, 1, "+-+-+-+++++-"), "HUHUHU....HU");
    }

    #[test]
    fn hold_is_skipped_if_the_service_was_down_at_the_last_failure_or_since() {
        assert_eq!(changes(1, 1, "+-+-+-+P"), "HUHUHU.H");
        assert_eq!(changes(1, 1, "+-+-+-F+"), "HUHUHU.H");
        assert_eq!(changes(1, 1, "+-+-+F-+"), "HUHUHU..");
        assert_eq!(changes(2, 1, "+-++-++FPP"), "HU.HU.HU.H");
    }

    #[test]
    fn only_instance_skips_one_hold_in_ten_seconds() {
        let all = changes(1, 1, &"PF".repeat(500));
        assert_eq!(all[100..].matches('H').count(), 90);
    }

    #[test]
    fn hold_runs_during_an_outage() {
        assert_eq!(changes(1, 1, "+-+-+------+"), "HUHUHU.....H");
    }

    #[test]
    fn hold_doubles_up_to_its_limit_until_the_service_is_stable() {
        let mut tracker = HealthTracker::new(1, 1);
        let mut second = 0;
        let stable = STABLE_AFTER.as_secs();
        let holds = [1, 1, 1, 1, 1, 1, 1, 1, stable - 1, stable, 1, 1].map(|healthy_for| {
            assert_eq!(tracker.handle_result(at(second), true, false), Some(HealthChange::Healthy));
            second += healthy_for;
            let Some(HealthChange::Unhealthy { hold }) = tracker.handle_result(at(second), false, false)
            else {
                panic!("a failure must take effect at once");
            };
            second += hold.as_secs();
            hold.as_secs()
        });
        assert_eq!(holds, [0, 0, 5, 10, 20, 40, 80, 120, 120, 0, 0, 5]);
    }
}
