//! A model of TCP connections: ordered and reliable, with separate state at each end.
//!
//! Closing an end notifies the other end if the network allows it. A host that is powered off sends nothing. The other
//! end then stays open until its kernel times out, or until the host returns and resets the connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coterie_common::wire::message::SeedId;
use coterie_common::{Address, Instant, Message};
use coterie_peer::core::SeedSlot;

use super::host::Host;

/// The time after which the kernel drops a connection with unacknowledged data. Nodes configure this value.
pub(crate) const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);

/// The purpose for which a connection was opened.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A link between neighbours.
    Link,
    /// A session of a peer with a seed.
    Session(SeedSlot),
    /// One vote request to a juror.
    VoteRequest(Address),
    /// A connection between two seeds (a mesh connection), with the target's host index and the ID by which the
    /// dialling seed knows it.
    Mesh(usize, SeedId),
}

/// A unit of transmission: a message, or the end of the connection.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Message(Box<Message>),
    End,
}

/// The process at one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TcpEnd {
    pub(crate) host: Host,
    pub(crate) start: u64,
}

/// A connection. Each array has one element per end.
#[derive(Debug)]
pub(crate) struct TcpConnection {
    /// The end that dialled, then the end that accepted.
    pub(crate) ends: [TcpEnd; 2],
    pub(crate) purpose: Purpose,
    /// Whether each end has the connection open.
    open: [bool; 2],
    /// The arrival time of the last packet towards each end. Later packets cannot overtake it.
    arrives: [Instant; 2],
    /// The packets that each end has sent and a partition holds back.
    stalled: [VecDeque<Packet>; 2],
    /// The packets that have arrived at each end while it is too busy to read.
    unread: [VecDeque<Packet>; 2],
    /// The outbox notifications that each end is waiting for.
    awaits: [Awaited; 2],
    /// Whether a middlebox accepted the connection and discards everything that is sent on it.
    pub(crate) is_dead_end: bool,
}

/// The notifications that an end wants when its outbox drains.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Awaited {
    /// A seed waits until a push is written.
    pub(crate) drained: bool,
    /// A peer waits for capacity to send the gossip that it skipped.
    pub(crate) capacity: bool,
}

impl TcpConnection {
    /// Returns the index of `host`'s end.
    pub(crate) fn side(&self, host: Host) -> usize {
        usize::from(self.ends[0].host != host)
    }

    pub(crate) fn is_open(&self, side: usize) -> bool {
        self.open[side]
    }

    /// Returns the arrival time of a packet for `side`: `at`, or later if an earlier packet is still in flight.
    pub(crate) fn queue(&mut self, side: usize, at: Instant) -> Instant {
        self.arrives[side] = self.arrives[side].max(at);
        self.arrives[side]
    }

    /// Returns whether a partition holds back packets that `side` has sent.
    pub(crate) fn is_stalled(&self, side: usize) -> bool {
        !self.stalled[side].is_empty()
    }

    pub(crate) fn stall(&mut self, side: usize, packet: Packet) {
        self.stalled[side].push_back(packet);
    }

    /// Returns the number of packets from `side` that are held back or unread.
    pub(crate) fn outbox_len(&self, side: usize) -> usize {
        self.stalled[side].len() + self.unread[1 - side].len()
    }

    /// Returns how many of those packets are messages that satisfy `filter`.
    pub(crate) fn count_queued(&self, side: usize, filter: impl Fn(&Message) -> bool) -> usize {
        let queued = self.stalled[side].iter().chain(&self.unread[1 - side]);
        queued.filter(|packet| matches!(packet, Packet::Message(message) if filter(message))).count()
    }

    pub(crate) fn awaits(&mut self, side: usize) -> &mut Awaited {
        &mut self.awaits[side]
    }

    pub(crate) fn has_unread(&self, side: usize) -> bool {
        !self.unread[side].is_empty()
    }

    pub(crate) fn leave_unread(&mut self, side: usize, packet: Packet) {
        self.unread[side].push_back(packet);
    }

    pub(crate) fn read_next(&mut self, side: usize) -> Option<Packet> {
        self.unread[side].pop_front()
    }
}

/// All connections.
#[derive(Debug, Default)]
pub(crate) struct TcpConnections {
    last: u64,
    all: BTreeMap<u64, TcpConnection>,
    of: BTreeMap<Host, BTreeSet<u64>>,
}

impl TcpConnections {
    pub(crate) fn open(&mut self, ends: [TcpEnd; 2], purpose: Purpose) -> u64 {
        self.last += 1;
        let connection = TcpConnection {
            ends,
            purpose,
            open: [true; 2],
            arrives: [Instant::START; 2],
            stalled: [VecDeque::new(), VecDeque::new()],
            unread: [VecDeque::new(), VecDeque::new()],
            awaits: [Awaited::default(); 2],
            is_dead_end: false,
        };
        self.all.insert(self.last, connection);
        for end in ends {
            self.of.entry(end.host).or_default().insert(self.last);
        }
        self.last
    }

    /// Opens a connection that never reaches the process at the second end.
    pub(crate) fn open_dead_end(&mut self, ends: [TcpEnd; 2], purpose: Purpose) -> u64 {
        let id = self.open(ends, purpose);
        if let Some(connection) = self.all.get_mut(&id) {
            connection.open[1] = false;
            connection.is_dead_end = true;
        }
        id
    }

    pub(crate) fn get(&self, id: u64) -> Option<&TcpConnection> {
        self.all.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut TcpConnection> {
        self.all.get_mut(&id)
    }

    /// Closes one end. Removes the connection once both ends are closed and this end has nothing left to send.
    pub(crate) fn close(&mut self, id: u64, side: usize) {
        let Some(connection) = self.all.get_mut(&id) else { return };
        connection.open[side] = false;
        connection.stalled[1 - side].clear();
        connection.unread[side].clear();
        if connection.open == [false; 2] && connection.stalled[side].is_empty() {
            self.forget(id);
        }
    }

    /// Closes one end and discards its unsent packets.
    pub(crate) fn abandon(&mut self, id: u64, side: usize) {
        if let Some(connection) = self.all.get_mut(&id) {
            connection.stalled[side].clear();
        }
        self.close(id, side);
    }

    /// Returns the ID and hosts of every connection.
    pub(crate) fn ends(&self) -> Vec<(u64, [Host; 2])> {
        self.all.iter().map(|(id, connection)| (*id, connection.ends.map(|end| end.host))).collect()
    }

    fn forget(&mut self, id: u64) {
        let Some(connection) = self.all.remove(&id) else { return };
        for end in connection.ends {
            if let Some(own) = self.of.get_mut(&end.host) {
                own.remove(&id);
            }
        }
    }

    /// Returns the IDs of a host's connections.
    pub(crate) fn of(&self, host: Host) -> Vec<u64> {
        self.of.get(&host).map_or_default(|own| own.iter().copied().collect())
    }

    /// Removes and returns all held-back packets, in sending order.
    pub(crate) fn unstall(&mut self) -> Vec<(u64, usize, Packet)> {
        let mut released = Vec::new();
        for (id, connection) in &mut self.all {
            for (side, stalled) in connection.stalled.iter_mut().enumerate() {
                released.extend(stalled.drain(..).map(|packet| (*id, side, packet)));
            }
        }
        released
    }
}
