//! Publishes how well the seeds serve this peer, for readers on any thread.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use tokio::sync::watch;

use crate::core::Peer;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    last_quorum: Instant,
    /// The value of `last_quorum` at the admission, while the peer is a member.
    admitted_at: Option<Instant>,
    has_quorum: bool,
    lacks_lease: bool,
}

impl State {
    fn has_leaders(&self) -> bool {
        self.admitted_at.is_some_and(|at| at < self.last_quorum)
    }
}

/// The application's end.
#[derive(Clone, Debug)]
pub struct SeedContact {
    clock: Clock,
    state: watch::Receiver<State>,
}

impl SeedContact {
    /// Returns the time since a seed with a quorum last answered.
    pub fn age(&self) -> Duration {
        let last_quorum = self.state.borrow().last_quorum;
        self.clock.now().since(last_quorum)
    }

    /// Returns whether a seed knows this member, and one with a quorum has answered recently.
    pub fn has_quorum(&self) -> bool {
        self.state.borrow().has_quorum
    }

    /// Returns whether this member wants a lease and has none.
    pub fn lacks_lease(&self) -> bool {
        self.state.borrow().lacks_lease
    }

    /// Returns whether a seed has answered a ping since the admission. It has then sent the leaders.
    pub(super) fn has_leaders(&self) -> bool {
        self.state.borrow().has_leaders()
    }

    /// Waits until the peer has the leaders and any lease that it wants, or has stopped.
    pub(super) async fn settled(&self) {
        let _ = self.state.clone().wait_for(|state| state.has_leaders() && !state.lacks_lease).await;
    }
}

/// The node's end.
#[derive(Debug)]
pub(super) struct ContactPublisher(watch::Sender<State>);

impl ContactPublisher {
    /// Creates both ends. The core runs on `clock`.
    pub(super) fn new(clock: Clock) -> (Self, SeedContact) {
        let (sender, state) = watch::channel(State::default());
        (ContactPublisher(sender), SeedContact { clock, state })
    }

    /// Publishes the state of `core`. Call it after the effects of a step, which publish the lease.
    pub(super) fn publish(&self, core: &Peer) {
        let (known, last_quorum) = (*self.0.borrow(), core.last_seed_quorum());
        let state = State {
            last_quorum,
            admitted_at: core.member().map(|_| known.admitted_at.unwrap_or(last_quorum)),
            has_quorum: core.has_seed_quorum(),
            lacks_lease: core.lacks_lease(),
        };
        if state != known {
            self.0.send_replace(state);
        }
    }
}
