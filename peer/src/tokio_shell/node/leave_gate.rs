//! The state that a peer's task shares with the delays of its leave. `leave` acts on it.

use std::time::Duration;

use tokio::sync::watch;

/// The default of the time for which a stop waits. It is that of `--stop-timeout`.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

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
