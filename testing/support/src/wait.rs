//! Waits for a condition, with a deadline.

use coterie_common::Instant;
use coterie_common::base::clock::{Clock, sleep_thread};

use crate::{DEADLINE, POLL_INTERVAL};

/// Polls `condition` until it holds or the deadline passes, and returns whether it held.
pub fn became_true(mut condition: impl FnMut() -> bool) -> bool {
    let clock = Clock::start();
    while !condition() {
        if clock.now() >= Instant::START + DEADLINE {
            return false;
        }
        sleep_thread(POLL_INTERVAL);
    }
    true
}

/// Polls `done` until it returns true. Panics with `description` after `DEADLINE`.
pub fn wait_until(description: &str, done: impl FnMut() -> bool) {
    assert!(became_true(done), "waited {DEADLINE:?} for {description}");
}

/// Awaits `work`. Panics with `description` after `DEADLINE`.
pub async fn with_deadline<T>(description: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work)
        .await
        .unwrap_or_else(|_| panic!("{description}: not within {DEADLINE:?}"))
}

/// Repeats `attempt` until it succeeds, and returns its value. Panics with the last error after `DEADLINE`.
pub async fn eventually<T, E: std::fmt::Debug>(
    description: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let clock = Clock::start();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) if clock.now() >= Instant::START + DEADLINE => {
                panic!("waited {DEADLINE:?} for {description}: {error:?}")
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns whether the stream is open and has no data to read.
pub fn is_open(stream: &std::net::TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}
