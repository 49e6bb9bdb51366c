//! Waits for events in the nodes' event logs during a benchmark.

use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::{Address, Instant};

use coterie_local_cluster::LogEvent;

/// The pause before each read of the logs. It keeps the reads from taking CPU from the measured nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The timeout for each wait.
pub(super) const STEP_TIME_MAX: Duration = Duration::from_secs(30);

/// Reads `events` until `done` returns `true`. The timeout error includes `description`.
pub(super) fn wait(
    description: &str,
    mut events: impl FnMut() -> Vec<(usize, LogEvent)>,
    mut done: impl FnMut(usize, &LogEvent) -> bool,
) -> Result<(), String> {
    poll_until(description, || {
        let mut is_done = false;
        for (index, event) in events() {
            is_done |= done(index, &event);
        }
        is_done.then_some(())
    })
}

/// Polls `found` until it returns a value. The timeout error includes `description`.
pub(super) fn poll_until<T>(description: &str, found: impl FnMut() -> Option<T>) -> Result<T, String> {
    poll_within(STEP_TIME_MAX, description, found)
}

/// Like `poll_until`, with another `timeout`.
pub(super) fn poll_within<T>(
    timeout: Duration,
    description: &str,
    mut found: impl FnMut() -> Option<T>,
) -> Result<T, String> {
    let clock = Clock::start();
    loop {
        sleep_thread(POLL_INTERVAL);
        if let Some(it) = found() {
            return Ok(it);
        }
        if clock.now() >= Instant::START + timeout {
            return Err(format!("timed out after {timeout:?} waiting for {description}"));
        }
    }
}

/// Reads and discards events for `time`, so that one measurement does not affect the next.
pub(super) fn settle(time: Duration, mut events: impl FnMut() -> Vec<(usize, LogEvent)>) {
    let clock = Clock::start();
    while clock.now() < Instant::START + time {
        sleep_thread(POLL_INTERVAL);
        events();
    }
}

/// Whether an event confirms the death of the node at `dead`.
pub fn confirms(event: &LogEvent, dead: Address) -> bool {
    event.event == "DEAD_CONFIRMED" && event.get("dead") == dead.to_string()
}
