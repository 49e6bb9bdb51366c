//! The loop that repeats a probe, for the checks of the command line and those of registrations.

use std::time::Duration;

use coterie_common::Backoff;
use coterie_common::base::clock::Clock;

use super::damping::{HealthChange, HealthTracker};
use super::failure::{CheckFailure, FailureKind};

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
}

/// One run of a probe, and its effect.
#[derive(Debug)]
pub struct Outcome {
    /// The output or the failure.
    pub result: Result<String, CheckFailure>,
    /// The change of health that the run has caused.
    pub change: Option<HealthChange>,
    /// Whether the service stays unhealthy, whatever its probe says.
    pub is_held: bool,
}

/// A service that a [`Schedule`] probes.
pub trait Probed {
    /// The failures that count as a pass, because the service still takes requests.
    const WARNINGS: &[FailureKind] = &[];

    /// Runs the probe once. `None` ends the loop.
    fn probe(&self, timeout: Duration) -> impl Future<Output = Option<Result<String, CheckFailure>>> + Send;

    /// Returns whether the catalog has no available instance of a service that depends on the probe.
    fn is_service_down(&self) -> bool;

    /// Publishes and logs an outcome.
    fn record(&mut self, outcome: Outcome) -> impl Future<Output = ()> + Send;
}

impl Schedule {
    /// Repeats the probe of `service`. Two runs never overlap.
    pub async fn run<S: Probed>(self, mut service: S) {
        let (clock, mut tracker) = (Clock::start(), HealthTracker::new(self.rise, self.fall));
        let mut start_retry = Backoff::new(START_RETRY.min(self.interval), self.interval);
        while let Some(result) = service.probe(self.timeout).await {
            let (now, has_passed) =
                (clock.now(), result.as_ref().err().is_none_or(|it| S::WARNINGS.contains(&it.kind)));
            let change = tracker.handle_result(now, has_passed, service.is_service_down());
            service.record(Outcome { result, change, is_held: tracker.is_held(now) }).await;
            tokio::time::sleep(if tracker.is_starting() { start_retry.next_delay() } else { self.interval })
                .await;
        }
    }
}
