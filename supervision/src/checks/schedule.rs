//! Decides when a probe runs, and turns its results into the health of its check.

use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::{Backoff, Health, Instant};

use super::damping::{HealthChange, HealthTracker};

/// The delay after the first failed probe of a starting service. It doubles up to the interval.
const START_RETRY: Duration = Duration::from_millis(100);

/// The timing and the thresholds of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The time from the end of one run to the start of the next.
    pub interval: Duration,
    /// The time limit of one run.
    pub timeout: Duration,
    /// The consecutive passes after which an unhealthy service returns.
    pub rise: u32,
    /// The consecutive failures after which a service is unhealthy.
    pub fall: u32,
    /// The consecutive failures after which a service is degraded, until it reaches `fall`.
    pub degraded_fall: u32,
}

/// The state of a check after one run of its probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The health of the check.
    pub health: Health,
    /// The health that the check would have without holds.
    pub measured: Health,
    /// The hold, which may be zero, if this run has made an available check unhealthy.
    pub new_hold: Option<Duration>,
    /// Whether the check stays unhealthy, whatever its probe says.
    pub is_held: bool,
}

/// The schedule of one check. The caller runs the probe, passes the result to [`handle_result`](Self::handle_result), awaits
/// [`wait`](Self::wait), and repeats. Two runs thus never overlap.
#[derive(Debug)]
pub struct Scheduler {
    clock: Clock,
    interval: Duration,
    start_retry: Backoff,
    /// The time from which a check that has never passed counts as healthy, so that its failures count toward `fall`.
    start_ends_at: Instant,
    held: Thresholds,
    unheld: Thresholds,
}

impl Scheduler {
    /// Starts the schedule of a check that is unhealthy until its first pass. Until then it repeats sooner.
    pub fn new(schedule: Schedule) -> Self {
        let Schedule { interval, rise, fall, degraded_fall, .. } = schedule;
        let thresholds =
            |tracker| Thresholds { tracker, degraded_fall, health: Health::Unhealthy, failures: 0 };
        Scheduler {
            clock: Clock::start(),
            interval,
            start_retry: Backoff::new(START_RETRY.min(interval), interval),
            start_ends_at: Instant::NEVER,
            held: thresholds(HealthTracker::new(rise, fall)),
            unheld: thresholds(HealthTracker::without_holds(rise, fall)),
        }
    }

    /// Starts the schedule of a check whose failures count after its first pass, or after `period` at the latest.
    ///
    /// It always waits the whole interval, because quick repeats would reach `fall` too soon.
    pub fn with_start_period(schedule: Schedule, period: Duration) -> Self {
        let start_retry = Backoff::new(schedule.interval, schedule.interval);
        Scheduler { start_retry, start_ends_at: Instant::START + period, ..Scheduler::new(schedule) }
    }

    /// Records the health that a run has `found`. `is_service_down` is whether the catalog has no available instance of a
    /// service that depends on the check.
    pub fn handle_result(&mut self, found: Health, is_service_down: bool) -> Outcome {
        let now = self.clock.now();
        if self.held.tracker.is_starting() && now >= self.start_ends_at {
            self.held.handle(now, Health::Healthy, false);
            self.unheld.handle(now, Health::Healthy, false);
        }
        let new_hold = self.held.handle(now, found, is_service_down);
        self.unheld.handle(now, found, false);
        let is_held = self.held.tracker.is_held(now);
        Outcome { health: self.held.health, measured: self.unheld.health, new_hold, is_held }
    }

    /// Waits until the next run is due.
    pub async fn wait(&mut self) {
        let is_starting = self.held.tracker.is_starting();
        tokio::time::sleep(if is_starting { self.start_retry.next_delay() } else { self.interval }).await;
    }
}

/// Adds the degraded state to the changes between healthy and unhealthy.
#[derive(Debug)]
struct Thresholds {
    tracker: HealthTracker,
    degraded_fall: u32,
    health: Health,
    /// The number of consecutive failures.
    failures: u32,
}

impl Thresholds {
    /// Records a result. Returns the hold if the result makes the check unhealthy.
    fn handle(&mut self, now: Instant, found: Health, is_service_down: bool) -> Option<Duration> {
        let has_passed = found != Health::Unhealthy;
        self.failures = if has_passed { 0 } else { self.failures.saturating_add(1) };
        self.health = match self.tracker.handle_result(now, has_passed, is_service_down) {
            Some(HealthChange::Healthy) => found,
            Some(HealthChange::Unhealthy { hold }) => {
                self.health = Health::Unhealthy;
                return Some(hold);
            }
            None if self.health == Health::Unhealthy => Health::Unhealthy,
            None if has_passed => found,
            None if self.failures >= self.degraded_fall => Health::Degraded,
            None => self.health,
        };
        None
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Health::{Degraded, Healthy, Unhealthy};

    use super::*;

    fn schedule(rise: u32, fall: u32, degraded_fall: u32) -> Schedule {
        Schedule {
            interval: Duration::from_secs(2),
            timeout: Duration::from_secs(1),
            rise,
            fall,
            degraded_fall,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn results_follow_the_thresholds_and_hold_a_flapping_check() {
        let run = |schedule, found: &[Health]| {
            let mut scheduler = Scheduler::new(schedule);
            found.iter().map(|found| scheduler.handle_result(*found, false).health).collect::<Vec<_>>()
        };
        let found = [Degraded, Healthy, Unhealthy, Unhealthy, Unhealthy, Healthy, Healthy];
        let expected = [Degraded, Healthy, Healthy, Degraded, Unhealthy, Unhealthy, Healthy];
        assert_eq!(run(schedule(2, 3, 2), &found), expected);
        let flapping = run(schedule(1, 1, 1), &[Healthy, Unhealthy].repeat(4));
        assert_eq!(flapping[4..], [Healthy, Unhealthy, Unhealthy, Unhealthy]);
    }

    #[tokio::test(start_paused = true)]
    async fn measured_health_follows_the_thresholds_without_a_hold() {
        let mut scheduler = Scheduler::new(schedule(2, 2, 1));
        let mut measure = |found| scheduler.handle_result(found, false).measured;
        assert_eq!(measure(Healthy), Healthy);
        for _ in 0..10 {
            let measured = [Unhealthy, Unhealthy, Healthy, Healthy].map(&mut measure);
            assert_eq!(measured, [Degraded, Unhealthy, Unhealthy, Healthy]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_count_after_the_start_period_or_the_first_pass() {
        for (first, seconds) in [(Unhealthy, 14), (Degraded, 6)] {
            let mut scheduler = Scheduler::with_start_period(schedule(1, 3, 3), Duration::from_secs(9));
            let mut found = first;
            while scheduler.handle_result(found, false).new_hold.is_none() {
                assert!(scheduler.clock.now().since(Instant::START).as_secs() < seconds, "{first}");
                scheduler.wait().await;
                found = Unhealthy;
            }
            assert_eq!(scheduler.clock.now().since(Instant::START).as_secs(), seconds, "{first}");
        }
    }
}
