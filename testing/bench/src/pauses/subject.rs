//! What the benchmark needs from a cluster of either system.

use std::io;
use std::ops::Range;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::{Clock, sleep_thread};

use coterie_lab::Lab;

/// The hosts that are never disturbed. They run Coterie's seeds, or further agents of Serf. The first is the observer.
pub(super) const SERVERS: Range<usize> = 0..3;

/// The hosts of the members.
pub(super) const MEMBERS: Range<usize> = 3..15;

/// The time limit of each wait. It covers the longest delay before a rejoin, and Serf's reconnects.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The pause between two observations, which bounds the precision of each time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The observer's knowledge, and what the disturbances have cost so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    /// The number of members that would get requests.
    pub(super) available: usize,
    pub(super) removals: u64,
    pub(super) leader_changes: u64,
    pub(super) shard_moves: u64,
}

/// A running cluster.
pub(super) trait Subject {
    fn lab(&mut self) -> &mut Lab;

    fn set_paused(&mut self, host: usize, is_paused: bool) -> io::Result<()>;

    fn observe(&mut self) -> io::Result<State>;

    /// Waits until the state meets `condition`, and returns the time that this took.
    fn wait_for(&mut self, what: &str, condition: &dyn Fn(State) -> bool) -> io::Result<Duration> {
        let clock = Clock::start();
        loop {
            let (state, time) = (self.observe(), clock.now().since(Instant::START));
            if state.as_ref().is_ok_and(|state| condition(*state)) {
                return Ok(time);
            }
            if time > TIMEOUT {
                let logs = self.lab().keep_files().display();
                return Err(io::Error::other(format!(
                    "waited {TIMEOUT:?} for {what}, and saw {state:?}; see {logs}"
                )));
            }
            sleep_thread(POLL_INTERVAL);
        }
    }

    fn wait_until_whole(&mut self) -> io::Result<Duration> {
        self.wait_for("all members", &|state| state.available == MEMBERS.len())
    }
}
