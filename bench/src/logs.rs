//! Waits for events in the nodes' event logs during a benchmark.

use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::{Address, Instant};

use coterie_local_cluster::LogEvent;

/// The pause before each read of the logs. It keeps the reads from taking CPU from the measured nodes.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The timeout for each wait.
const STEP_TIME_MAX: Duration = Duration::from_secs(30);

/// Reads `events` until `done` returns `true`. The timeout error includes `description`.
pub fn wait(
    what: &str,
    mut events: impl FnMut() -> Vec<(usize, LogEvent)>,
    mut done: impl FnMut(usize, &LogEvent) -> bool,
) -> Result<(), String> {
    until(what, || {
        let mut over = false;
        for (index, event) in events() {
            over |= done(index, &event);
        }
        over.then_some(())
    })
}

/// Polls `found` until it returns a value. The timeout error includes `description`.
pub(super) fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> Result<T, String> {
    let clock = Clock::start();
    loop {
        // A finished thread may have left an unpark token, so a single `park_timeout` could return immediately.
        settle(LOOK_EVERY, Vec::new);
        if let Some(it) = found() {
            return Ok(it);
        }
        if clock.now() >= Instant::START + STEP_TIME_MAX {
            return Err(format!("timed out after {STEP_TIME_MAX:?} waiting for {what}"));
        }
    }
}

/// Reads and discards events for `time`, so that one measurement does not affect the next.
pub fn settle(time: Duration, mut events: impl FnMut() -> Vec<(usize, LogEvent)>) {
    let clock = Clock::start();
    while clock.now() < Instant::START + time {
        std::thread::park_timeout(LOOK_EVERY);
        events();
    }
}

/// Whether an event confirms the death of the node at `dead`.
pub fn confirms(event: &LogEvent, dead: Address) -> bool {
    event.event == "DEAD_CONFIRMED" && event.get("dead") == dead.to_string()
}
