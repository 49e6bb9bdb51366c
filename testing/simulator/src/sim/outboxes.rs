//! A model of backpressure: frames that a busy node does not read queue up in the sender's bounded outbox.
//!
//! As in the shells, a congested link skips gossip and catches up later, and a connection with a full outbox is closed.
//! The ratios match `common/src/limits.rs`, but the sizes are scaled down.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::Message;
use coterie_common::message::LinkMessage;
use coterie_peer::core::{ConnectionId, Input as PeerInput};
use coterie_seed::core::{Input as SeedInput, SessionId};

use super::{SimEvent, Simulation};
use crate::model::host::Host;
use crate::model::tcp::{Packet, Purpose};

/// The number of queued inputs at which a node stops reading.
const INBOX_MAX: usize = 64;

/// Divisors of the outbox size. A link skips gossip when its outbox is 1/4 full, and catches up below 1/16.
const GOSSIP_DIVISORS: (usize, usize) = (4, 16);

/// The time that a process takes to write a frame to its kernel.
const WRITTEN_AFTER: Duration = Duration::from_micros(20);

impl Simulation {
    // ---- receiving ----

    /// Delivers an arriving packet, or leaves it unread if the node is busy.
    pub(super) fn handle_packet(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let host = connection.ends[side].host;
        // Mesh messages have their own queue.
        let may_wait = self.load.machines.is_some() && !matches!(connection.purpose, Purpose::Mesh(..));
        let is_behind = connection.has_unread(side) || self.is_inbox_full(host);
        if !may_wait {
            return self.read(id, side, packet);
        }
        if !connection.is_open(side) || !is_behind {
            self.read(id, side, packet);
            return self.notify_drained(id, 1 - side);
        }
        let connection = self.traffic.connections.get_mut(id);
        let Some(connection) = connection else { unreachable!("the connection was found above") };
        if !connection.has_unread(side) {
            self.load.unread.entry(host).or_default().push_back(id);
        }
        connection.leave_unread(side, packet);
    }

    fn is_inbox_full(&self, host: Host) -> bool {
        let waiting = match host {
            Host::Peer(index) => self.peers[index].waiting(),
            Host::Seed(index) => self.seeds[index].process.waiting(),
        };
        waiting >= INBOX_MAX
    }

    /// Reads from a node's connections in round-robin order until its inbox is full.
    pub(super) fn resume_reading(&mut self, host: Host) {
        while !self.is_inbox_full(host) {
            let next = self.load.unread.get_mut(&host).and_then(VecDeque::pop_front);
            let Some(id) = next else { return };
            let Some(connection) = self.traffic.connections.get_mut(id) else { continue };
            let side = connection.side(host);
            let Some(packet) = connection.read_next(side) else { continue };
            if connection.has_unread(side) {
                self.load.unread.entry(host).or_default().push_back(id);
            }
            self.read(id, side, packet);
            self.notify_drained(id, 1 - side);
        }
    }

    // ---- sending ----

    /// Applies the outbox limits, and returns whether `message` must be dropped. Skips gossip on a congested link.
    /// Closes a connection whose outbox is full, because a node never waits for a slow reader.
    pub(super) fn enforce_outbox_limit(&mut self, id: u64, from: Host, message: &Message) -> bool {
        let Some(limit) = self.plan.swarm.cpu_model.as_ref().map(|prices| prices.outbox) else {
            return false;
        };
        let Some(connection) = self.traffic.connections.get_mut(id) else { return false };
        let side = connection.side(from);
        let queued = connection.outbox_len(side);
        if matches!(message, Message::Link(LinkMessage::Gossip(_))) && queued >= limit / GOSSIP_DIVISORS.0 {
            connection.awaits(side).capacity = true;
            self.tally.marks.hit("gossip_left_out");
            return true;
        }
        if queued < limit || !connection.is_open(side) {
            return false;
        }
        let end = connection.ends[side];
        let purpose = connection.purpose;
        let dialler = connection.ends[0].host;
        self.tally.marks.hit("connections_cut_off");
        self.send(id, from, Packet::End);
        match (from, purpose) {
            (Host::Peer(index), Purpose::Link | Purpose::VoteRequest(_)) => {
                self.step_peer(
                    index,
                    end.start,
                    PeerInput::SendQueueOverflowed { connection: ConnectionId(id) },
                );
            }
            (Host::Peer(_) | Host::Seed(_), _) => {
                self.handle_connection_end(id, side, (from, end.start, purpose), dialler);
            }
        }
        true
    }

    /// Arranges to notify a seed when its push has been written.
    pub(super) fn await_drained(&mut self, session: SessionId, (index, start): (usize, u64)) {
        if self.load.machines.is_some()
            && let Some(connection) = self.traffic.connections.get_mut(session.0)
        {
            let side = connection.side(Host::Seed(index));
            if connection.outbox_len(side) > 0 {
                connection.awaits(side).drained = true;
                return;
            }
        }
        let drained = Box::new(SeedInput::SessionDrained(session));
        self.after(WRITTEN_AFTER, SimEvent::Seed(index, start, drained));
    }

    /// Sends the notifications that `side` is waiting for, if its outbox has drained enough.
    fn notify_drained(&mut self, id: u64, side: usize) {
        let limit = self.plan.swarm.cpu_model.as_ref().map_or(0, |prices| prices.outbox);
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let queued = connection.outbox_len(side);
        let end = connection.ends[side];
        let awaits = connection.awaits(side);
        let is_drained = queued == 0 && std::mem::take(&mut awaits.drained);
        let has_capacity = queued < limit / GOSSIP_DIVISORS.1 && std::mem::take(&mut awaits.capacity);
        match end.host {
            Host::Seed(index) if is_drained => {
                self.step_seed(index, end.start, SeedInput::SessionDrained(SessionId(id)));
            }
            Host::Peer(index) if has_capacity => {
                self.step_peer(
                    index,
                    end.start,
                    PeerInput::SendQueueDrained { connection: ConnectionId(id) },
                );
            }
            Host::Seed(_) | Host::Peer(_) => {}
        }
    }
}
