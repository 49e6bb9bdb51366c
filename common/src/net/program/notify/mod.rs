//! Reports a node's state to a service manager such as systemd.
//!
//! Nothing is sent until a program calls `enable`. An application that embeds a node never does, because the socket in
//! its environment is meant for its own notifications.
//!
//! The functions here only update a `Notification` in memory. A thread sends it, so a manager that does not read its
//! socket cannot block a node.

#[cfg(all(unix, feature = "cli"))]
mod sender;

use std::process::Command;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::net::lock;

/// The variables through which the manager addresses its service's main process.
const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// The longest interval between two heartbeats. It limits the age of the status line.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The number of heartbeats within one watchdog timeout, so that a late one does not restart the node.
const HEARTBEATS_PER_TIMEOUT: u32 = 4;

/// How long an exiting program waits for its last notification to be sent.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(500);

/// This process's manager. It is set only by `enable`.
static MANAGER: OnceLock<Arc<Manager>> = OnceLock::new();

/// What the manager has not been told yet. A newer status replaces an older one, so its size is bounded.
#[derive(Debug, Default, PartialEq, Eq)]
struct Notification {
    status: Option<String>,
    extends_start: bool,
    is_ready: bool,
    feeds_watchdog: bool,
    is_stopping: bool,
}

/// The service's phase, which only advances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Starting,
    Running,
    Stopping,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The latest status line.
    status: String,
    unsent: Notification,
    /// Whether the thread has taken a notification and not yet sent it.
    is_sending: bool,
}

impl State {
    fn set_status(&mut self, status: &str) {
        // A line break would start another assignment.
        let status = status.replace(char::is_control, " ");
        if self.status != status {
            self.status.clone_from(&status);
            self.unsent.status = Some(status);
        }
    }

    fn has_unsent(&self) -> bool {
        self.unsent != Notification::default()
    }
}

#[derive(Debug, Default)]
struct Manager {
    /// The watchdog's timeout, if the service has one.
    watchdog: Option<Duration>,
    state: Mutex<State>,
    changed: Condvar,
}

/// Changes the state and wakes the sending thread. Does nothing without a manager.
fn update(change: impl FnOnce(&mut State, &Manager)) {
    if let Some(manager) = MANAGER.get() {
        change(&mut lock(&manager.state), manager);
        manager.changed.notify_all();
    }
}

/// Starts sending notifications if `NOTIFY_SOCKET` is set. Only the `main` function of a program that runs one node may
/// call this, and it must keep the result until it returns.
pub fn enable() -> Enabled {
    #[cfg(all(unix, feature = "cli"))]
    sender::start();
    Enabled(())
}

/// The result of [`enable`]. Dropping it waits briefly for the last notification to be sent.
#[derive(Debug)]
#[must_use]
pub struct Enabled(());

impl Drop for Enabled {
    fn drop(&mut self) {
        if let Some(manager) = MANAGER.get() {
            let is_busy = |state: &mut State| state.has_unsent() || state.is_sending;
            drop(manager.changed.wait_timeout_while(lock(&manager.state), FLUSH_TIME_MAX, is_busy));
        }
    }
}

/// Reports why the node has not started yet, and extends the start timeout to a minute from now. Call it on every retry.
pub fn starting(cause: &str) {
    update(|state, _| {
        if state.phase == Phase::Starting {
            state.set_status(cause);
            state.unsent.extends_start = true;
        }
    });
}

/// Reports that a graceful shutdown has begun.
pub fn stopping() {
    update(|state, _| {
        if state.phase != Phase::Stopping {
            state.phase = Phase::Stopping;
            state.set_status("shutting down");
            state.unsent.is_stopping = true;
        }
    });
}

/// Keeps a child process from notifying the manager in this process's name.
pub fn hide_from(child: &mut Command) {
    for variable in VARIABLES {
        child.env_remove(variable);
    }
}

/// The periodic proof that a core's task still runs. That task must call [`Heartbeat::send`] after each
/// [`Heartbeat::due`]. The first heartbeat is due at once, and reports that the service has started.
#[derive(Debug)]
pub struct Heartbeat(Option<Interval>);

impl Heartbeat {
    /// Creates a heartbeat on the current runtime. Without a manager, it is never due.
    pub fn start() -> Self {
        Heartbeat(MANAGER.get().map(|manager| {
            let period = manager.watchdog.map_or(Duration::MAX, |timeout| timeout / HEARTBEATS_PER_TIMEOUT);
            let mut ticks = interval(period.clamp(Duration::from_millis(1), HEARTBEAT_INTERVAL_MAX));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        }))
    }

    /// Waits until the next heartbeat is due. The future is cancel-safe.
    pub async fn due(&mut self) {
        match &mut self.0 {
            Some(ticks) => drop(ticks.tick().await),
            None => std::future::pending().await,
        }
    }

    /// Feeds the watchdog, and reports `status` unless the node is shutting down.
    pub fn send(&self, status: &str) {
        update(|state, manager| {
            if state.phase == Phase::Starting {
                state.phase = Phase::Running;
                state.unsent.is_ready = true;
            }
            if state.phase == Phase::Running {
                state.set_status(status);
            }
            state.unsent.feeds_watchdog = manager.watchdog.is_some();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_one_line_and_is_sent_once() {
        let mut state = State::default();
        state.set_status("waiting\nREADY=1");
        assert_eq!(state.unsent.status.take().as_deref(), Some("waiting READY=1"));
        state.set_status("waiting\nREADY=1");
        assert!(!state.has_unsent());
    }
}
