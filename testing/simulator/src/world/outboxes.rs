//! What a busy node does not read waits on the connection, at whoever has sent it; and that has an end.
//!
//! As in the shells: a link on which much waits is sent no gossip, which it catches up with later, and a connection on
//! which too much waits is cut. The proportions are those of `common/limits`, the numbers those of a small world.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::Message;
use coterie_common::message::LinkMessage;
use coterie_peer::core::{ConnectionId, Input as PeerInput};
use coterie_seed::core::{Input as SeedInput, SessionId};

use super::{Happening, World};
use crate::model::host::Host;
use crate::model::tcp::{Packet, Use};

/// A node for which so much waits reads no more.
const INBOX: usize = 64;

/// Gossip is left out where so large a part of an outbox waits, and caught up with where less than the second does.
const GOSSIP: (usize, usize) = (4, 16);

/// How long a frame takes from a program into its kernel.
const WRITTEN_AFTER: Duration = Duration::from_micros(20);

impl World {
    // ---- at whoever reads ----

    /// A packet has come. It is read, but where the node has enough to do already.
    pub(super) fn arrive(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let host = connection.ends[side].host;
        // What seeds say to each other has a queue of its own.
        let may_wait = self.load.machines.is_some() && !matches!(connection.purpose, Use::Mesh(..));
        let is_behind = connection.has_unread(side) || self.has_enough_to_do(host);
        if !may_wait {
            return self.read(id, side, packet);
        }
        if !connection.is_open(side) || !is_behind {
            self.read(id, side, packet);
            return self.tell_of_room(id, 1 - side);
        }
        let connection = self.traffic.connections.get_mut(id);
        let Some(connection) = connection else { unreachable!("it was there just now") };
        if !connection.has_unread(side) {
            self.load.unread.entry(host).or_default().push_back(id);
        }
        connection.leave_unread(side, packet);
    }

    fn has_enough_to_do(&self, host: Host) -> bool {
        let waiting = match host {
            Host::Peer(index) => self.peers[index].waiting(),
            Host::Seed(index) => self.seeds[index].process.waiting(),
        };
        waiting >= INBOX
    }

    /// A node has taken something up, and reads on: of each connection in turn.
    pub(super) fn read_on(&mut self, host: Host) {
        while !self.has_enough_to_do(host) {
            let next = self.load.unread.get_mut(&host).and_then(VecDeque::pop_front);
            let Some(id) = next else { return };
            let Some(connection) = self.traffic.connections.get_mut(id) else { continue };
            let side = connection.side(host);
            let Some(packet) = connection.read_next(side) else { continue };
            if connection.has_unread(side) {
                self.load.unread.entry(host).or_default().push_back(id);
            }
            self.read(id, side, packet);
            self.tell_of_room(id, 1 - side);
        }
    }

    // ---- at whoever sends ----

    /// Whether so much waits on a connection that this is not sent. Gossip is left out; anything else is the end of the
    /// connection, for who does not read is not waited for.
    pub(super) fn is_too_much(&mut self, id: u64, from: Host, message: &Message) -> bool {
        let Some(most) = self.plan.swarm.prices.as_ref().map(|prices| prices.outbox) else { return false };
        let Some(connection) = self.traffic.connections.get_mut(id) else { return false };
        let side = connection.side(from);
        let waits = connection.waits(side);
        if matches!(message, Message::Link(LinkMessage::Gossip(_))) && waits >= most / GOSSIP.0 {
            connection.awaits(side).room = true;
            self.tally.marks.hit("gossip_left_out");
            return true;
        }
        if waits < most || !connection.is_open(side) {
            return false;
        }
        let end = connection.ends[side];
        let purpose = connection.purpose;
        let dialler = connection.ends[0].host;
        self.tally.marks.hit("connections_cut_off");
        self.send(id, from, Packet::End);
        match (from, purpose) {
            (Host::Peer(index), Use::Link | Use::Question(_)) => {
                self.step_peer(index, end.start, PeerInput::CutOff { connection: ConnectionId(id) });
            }
            (Host::Peer(_) | Host::Seed(_), _) => {
                self.ended_at(id, side, (from, end.start, purpose), dialler);
            }
        }
        true
    }

    /// A seed is told when what it has pushed is written.
    pub(super) fn await_drained(&mut self, session: SessionId, (index, start): (usize, u64)) {
        if self.load.machines.is_some()
            && let Some(connection) = self.traffic.connections.get_mut(session.0)
        {
            let side = connection.side(Host::Seed(index));
            if connection.waits(side) > 0 {
                connection.awaits(side).drained = true;
                return;
            }
        }
        let drained = Box::new(SeedInput::SessionDrained(session));
        self.after(WRITTEN_AFTER, Happening::Seed(index, start, drained));
    }

    /// Some of what this end has sent was read.
    fn tell_of_room(&mut self, id: u64, side: usize) {
        let most = self.plan.swarm.prices.as_ref().map_or(0, |prices| prices.outbox);
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let waits = connection.waits(side);
        let end = connection.ends[side];
        let awaits = connection.awaits(side);
        let is_drained = waits == 0 && std::mem::take(&mut awaits.drained);
        let has_room = waits < most / GOSSIP.1 && std::mem::take(&mut awaits.room);
        match end.host {
            Host::Seed(index) if is_drained => {
                self.step_seed(index, end.start, SeedInput::SessionDrained(SessionId(id)));
            }
            Host::Peer(index) if has_room => {
                self.step_peer(index, end.start, PeerInput::CaughtUp { connection: ConnectionId(id) });
            }
            Host::Seed(_) | Host::Peer(_) => {}
        }
    }
}
