//! The state that a peer's task shares with the delays of its leave. `leave` acts on it.

use std::time::Duration;

use tokio::sync::watch;

/// How long after its lease a program may keep a drained leadership. It is less than the default wait of `coterie drain`.
pub(crate) const DRAINED_LEADER_TIME_MAX: Duration = Duration::from_secs(30);

/// The default of the time for which a stop waits. A drain waits as long.
const STOP_TIMEOUT: Duration = DRAINED_LEADER_TIME_MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct StopState {
    pub(super) timeout: Duration,
    /// When the wait must end, on the clock that includes suspend. `None` until the peer is asked to stop.
    pub(super) deadline: Option<Duration>,
}

/// Counts the delays of the leave, and announces a stop to them. Each delay is one receiver.
#[derive(Clone, Debug)]
pub(super) struct LeaveGate(pub(super) watch::Sender<StopState>);

impl Default for LeaveGate {
    fn default() -> Self {
        LeaveGate(watch::Sender::new(StopState { timeout: STOP_TIMEOUT, deadline: None }))
    }
}
