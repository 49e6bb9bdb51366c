//! Delays this peer's leave while other processes may still act for it.
//!
//! The seeds commit a leave at once, and successors then start. The core waits only for shards, because a leader in this
//! process stops its work before it stops the peer.

use coterie_common::base::clock::time_including_suspend;
use coterie_common::net::notify;

use super::{Node, NodeEvent};
use crate::core::Input;

impl Node {
    /// Leaves the cluster, as soon as nothing delays that.
    pub(super) fn handle_stop(&mut self) {
        let gate = self.leave_gate.0.clone();
        if gate.borrow().deadline.is_none() {
            notify::stopping();
            let now = time_including_suspend();
            gate.send_modify(|state| state.deadline = Some(now.saturating_add(state.timeout)));
        }
        if gate.receiver_count() > 0 {
            let node_events = self.node_events.0.clone();
            tokio::spawn(async move {
                gate.closed().await;
                let _ = node_events.send(NodeEvent::Stop).await;
            });
            return;
        }
        // Send the queued broadcasts before leaving. Other threads may refill the queue for ever.
        for _ in 0..self.app.broadcasts.1.len() {
            let Ok(content) = self.app.broadcasts.1.try_recv() else { break };
            self.step(Input::Broadcast(content));
        }
        // A failure that is still queued must precede the stop, which would end its work on purpose.
        for input in [self.campaigns.take_queued(), self.candidacies.take_queued()].concat() {
            self.step(input);
        }
        self.step(Input::Stop);
    }

    /// Exits as a failed peer does. The seeds remove the member after its lease.
    pub(super) fn exit_without_leave(&mut self) {
        let timeout = humantime::format_duration(self.leave_gate.0.borrow().timeout);
        tracing::warn!(
            "an HTTP client's last renewal outlasts --stop-timeout of {timeout}; exiting without leaving the cluster"
        );
        self.app.activity.set(&self.clock, None);
        self.exit_result = Some(Ok(()));
    }
}

#[cfg(feature = "cli")]
pub(crate) use delay::LeaveDelay;

#[cfg(feature = "cli")]
mod delay {
    use std::time::Duration;

    use tokio::sync::{mpsc, oneshot, watch};

    use super::{Input, NodeEvent};
    use crate::tokio_shell::Handle;
    use crate::tokio_shell::node::leave_gate::StopState;
    use crate::tokio_shell::node::own_event::OwnEvent;

    /// Keeps the peer from leaving. At the deadline of a stop, the owner must drop it or make the peer exit.
    #[derive(Debug)]
    pub(crate) struct LeaveDelay {
        state: watch::Receiver<StopState>,
        node_events: mpsc::Sender<NodeEvent>,
    }

    impl Handle {
        /// Delays the leave until the result is dropped. Returns `None` if the peer is already stopping.
        pub(crate) fn delay_leave(&self) -> Option<LeaveDelay> {
            // Subscribing first ensures that a concurrent stop is either seen here, or sees this delay.
            let state = self.leave_gate.0.subscribe();
            let is_running = state.borrow().deadline.is_none();
            is_running.then(|| LeaveDelay { state, node_events: self.node_events.clone() })
        }

        /// Returns whether a successor could inherit the work of this peer's programs.
        pub(crate) async fn can_bequeath(&self) -> bool {
            let (reply, answer) = oneshot::channel();
            let _ = self.node_events.send(NodeEvent::Own(OwnEvent::CanBequeath(reply))).await;
            answer.await.unwrap_or(false)
        }

        /// Makes the peer exit without leaving, so that a successor can inherit its work.
        pub(crate) async fn exit_for_restart(&self) {
            let _ = self.node_events.send(NodeEvent::Input(Input::Restart)).await;
        }

        /// Sets for how long a stop waits for the delays.
        pub(crate) fn set_stop_timeout(&self, timeout: Duration) {
            self.leave_gate.0.send_modify(|state| state.timeout = timeout);
        }
    }

    impl LeaveDelay {
        /// Waits until the peer is asked to stop. Returns the deadline, on the clock that includes suspend.
        pub(crate) async fn stop_requested(&mut self) -> Duration {
            let state = self.state.wait_for(|state| state.deadline.is_some()).await;
            state.ok().and_then(|state| state.deadline).unwrap_or_default()
        }

        /// Makes the peer exit without leaving. Keep the delay, so that no leave overtakes the exit.
        pub(crate) async fn exit_without_leave(&self) {
            let _ = self.node_events.send(NodeEvent::ExitWithoutLeave).await;
        }
    }
}
