//! Links, and the purposes of connections.
//!
//! A connection has one purpose at a time, which determines the meaning of its frames and of its end. The core keeps no
//! state for an inbound connection until its first frame.

use coterie_common::wire::message::ClusterId;
use coterie_common::{Address, Instant, MemberId, RunId, Wire};

use crate::core::effect::ConnectionId;

/// The unique number of one instance of a link. Gossip records the rumors that crossed a link under this number, so a
/// reconnected link gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LinkNumber(pub u64);

/// A link with a neighbour.
///
/// A native link has one connection. A JSON link may have several if both ends dialled. The peer then reads all, writes
/// to the newest, and loses the link when the last one ends.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    /// The neighbour.
    pub(crate) id: MemberId,
    /// The neighbour's run ID. A `PONG` with another run ID does not answer a probe.
    pub(crate) run_id: RunId,
    /// The neighbour's encoding.
    pub(crate) wire: Wire,
    /// The link's number.
    pub(crate) number: LinkNumber,
    /// The newest connection, to which this peer writes.
    pub(crate) connection: ConnectionId,
    /// The older connections. Only a JSON link has any.
    pub(super) older: Vec<ConnectionId>,
    /// The end that dialled the connection. With the addresses, this decides which of two duplicates both ends keep.
    pub(super) direction: Direction,
    /// When the link stops counting towards the target. Unanswered pings set it, and any frame clears it.
    pub(super) silent_from: Option<Instant>,
}

/// The end that dialled a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// The neighbour dialled.
    Inbound,
    /// This peer dialled.
    Outbound,
}

impl Link {
    /// Adds a connection to a JSON link and makes it the one to write to.
    pub(super) fn add(&mut self, connection: ConnectionId) {
        let is_new = self.connections().all(|known| known != connection);
        assert!(is_new, "{connection:?} already belongs to the link with {}", self.id);
        self.older.push(std::mem::replace(&mut self.connection, connection));
    }

    /// Removes an ended connection, and returns whether the link has another one.
    pub(super) fn remove_connection(&mut self, ended: ConnectionId) -> bool {
        self.older.retain(|older| *older != ended);
        if self.connection == ended {
            match self.older.pop() {
                Some(newest) => self.connection = newest,
                None => return false,
            }
        }
        true
    }

    /// Returns all connections, the newest last.
    pub(super) fn connections(&self) -> impl Iterator<Item = ConnectionId> + use<> {
        self.older.clone().into_iter().chain([self.connection])
    }
}

/// The purpose of a connection.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// This peer dialled the member, sent `HELLO` at this time, and awaits the answer.
    Handshake(MemberId, Instant),
    /// The connection belongs to the link with this neighbour.
    Link(Address),
}

/// The content of a received `HELLO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The sender. For a JSON member, the view supplies the incarnation.
    pub(crate) id: MemberId,
    /// The sender's run ID.
    pub(crate) run_id: RunId,
    /// The sender's encoding.
    pub(crate) wire: Wire,
    /// Whether the seeds ordered the dial. If so, `max_neighbours` does not apply.
    pub(crate) is_repair: bool,
    /// The sender's cluster. A JSON member names none.
    pub(crate) cluster: Option<ClusterId>,
}
