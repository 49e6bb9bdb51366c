//! The time before a node starts, in which it waits for a name, a seed or its port.
//!
//! Every such wait goes through one [`Startup`]. The user thus always learns the cause, and one time limit covers all
//! waits together.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::notify;
use crate::base::clock::Clock;
use crate::net::lock;
use crate::{Backoff, Instant};

/// The initial and maximum pause between two attempts.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// The minimum time between two warnings. A joining peer warns at the same rate.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The time after which a first attempt that has not ended counts as a wait. A DNS lookup can hang for much longer.
const FIRST_ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);

/// The clock, the time limit and the current cause of a node's wait.
#[derive(Debug)]
pub struct Startup {
    clock: Clock,
    limit: Option<Duration>,
    cause: watch::Sender<String>,
    pacing: Mutex<Pacing>,
    paused: Notify,
}

#[derive(Debug)]
struct Pacing {
    backoff: Backoff,
    next_warning: Instant,
}

impl Startup {
    /// Begins a startup that may last for `limit`, or for ever.
    pub fn begin(limit: Option<Duration>) -> Self {
        let pacing = Pacing { backoff: Backoff::new(RETRY.0, RETRY.1), next_warning: Instant::START };
        let cause = watch::Sender::new("starting".to_owned());
        Startup { clock: Clock::start(), limit, cause, pacing: Mutex::new(pacing), paused: Notify::new() }
    }

    /// Returns the clock that began with the startup. A peer that runs on it counts its join timeout from then.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the time since the startup began.
    pub fn elapsed(&self) -> Duration {
        self.clock.now().since(Instant::START)
    }

    /// Returns the time limit.
    pub fn limit(&self) -> Option<Duration> {
        self.limit
    }

    /// Returns a receiver of the reason why the node has not started yet.
    pub fn cause(&self) -> watch::Receiver<String> {
        self.cause.subscribe()
    }

    /// Publishes what the node is doing, without a warning.
    pub fn set_cause(&self, cause: String) {
        notify::starting(&cause);
        self.cause.send_replace(cause);
    }

    /// Publishes why an attempt failed, warns if a warning is due, and waits until the next attempt.
    pub async fn pause(&self, cause: String) {
        let (is_warning_due, delay) = lock(&self.pacing).record_failure(self.clock.now());
        if is_warning_due {
            tracing::warn!("waiting to start: {cause}");
        }
        self.set_cause(cause);
        self.paused.notify_one();
        sleep(delay).await;
    }

    /// Reports the service as started once the node has to wait, and then feeds the watchdog. Otherwise the service
    /// manager would hold up the boot until the wait ends.
    pub async fn report_started(&self) -> ! {
        let _ = timeout(FIRST_ATTEMPT_TIME_MAX, self.paused.notified()).await;
        let mut heartbeat = notify::Heartbeat::start();
        loop {
            heartbeat.due().await;
            heartbeat.send(&self.cause.borrow());
        }
    }

    /// Runs `work` until the time limit. The error names the limit and the last cause.
    pub async fn limited<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        let Some(limit) = self.limit else { return Ok(work.await) };
        timeout(limit.saturating_sub(self.elapsed()), work)
            .await
            .map_err(|_| format!("within {}: {}", humantime::format_duration(limit), *self.cause.borrow()))
    }
}

impl Pacing {
    /// Returns whether to warn of this failure, and the delay before the next attempt.
    fn record_failure(&mut self, now: Instant) -> (bool, Duration) {
        let is_warning_due = now >= self.next_warning;
        if is_warning_due {
            self.next_warning = now + WARNING_INTERVAL;
        }
        (is_warning_due, self.backoff.next_delay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_limit_covers_all_waits() {
        let startup = Startup::begin(Some(Duration::from_secs(3)));
        assert_eq!(startup.limited(sleep(Duration::from_secs(2))).await, Ok(()));
        startup.pause("no name".to_owned()).await;
        assert_eq!(*startup.cause().borrow(), "no name");
        let second = startup.limited(sleep(Duration::from_secs(2))).await;
        assert_eq!(second, Err("within 3s: no name".to_owned()));
    }

    #[test]
    fn first_failure_warns_and_later_ones_are_rate_limited() {
        let mut pacing = Pacing { backoff: Backoff::new(RETRY.0, RETRY.1), next_warning: Instant::START };
        let at = |second: &u64| Instant::START + Duration::from_secs(*second);
        let warned: Vec<u64> = (0..25).filter(|second| pacing.record_failure(at(second)).0).collect();
        assert_eq!(warned, [0, 10, 20]);
    }
}
