//! The state of a seed's graceful shutdown.

use coterie_common::wire::message::CloseReason;

/// The phase of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// No shutdown has begun.
    Running,
    /// The seed is closing its sessions and transferring leadership.
    Stopping(Reason),
    /// Raft has stopped, and the event loop may exit.
    Stopped(Reason),
}

/// The reason for a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// A signal or an API call requested the shutdown.
    Requested,
    /// The seed was permanently removed from its cluster.
    Removed,
    /// Another seed has permanently replaced this one at its address.
    Replaced,
}

impl Reason {
    /// Converts the close reason that a removed or replaced seed receives.
    pub(super) fn from_close_reason(close_reason: &CloseReason) -> Self {
        match close_reason {
            CloseReason::Replaced(_) => Reason::Replaced,
            _ => Reason::Removed,
        }
    }

    /// Returns the message for a shutdown that was not requested.
    pub(super) fn text(self) -> Option<&'static str> {
        match self {
            Reason::Requested => None,
            Reason::Removed => Some("this seed was removed from its cluster"),
            Reason::Replaced => Some(
                "this seed was replaced; to rejoin at the same address, start it with an empty data \
                 directory",
            ),
        }
    }
}

impl Shutdown {
    /// Begins the shutdown. If it has already begun, the first reason is kept.
    pub(super) fn begin(&mut self, reason: Reason) {
        if *self == Shutdown::Running {
            *self = Shutdown::Stopping(reason);
        }
    }

    /// Marks the shutdown as complete.
    pub(super) fn complete(&mut self) {
        match *self {
            Shutdown::Stopping(reason) | Shutdown::Stopped(reason) => *self = Shutdown::Stopped(reason),
            Shutdown::Running => panic!("a shutdown completed before it began"),
        }
    }

    /// Whether the shutdown has begun.
    pub(super) fn has_begun(self) -> bool {
        self != Shutdown::Running
    }
}
