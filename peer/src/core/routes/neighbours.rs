//! Handles connections, frames and links from other peers and from non-members.
//!
//! A connection joins a link only after a `HELLO` that matches the view. A vote counts only if this peer requested it.

use coterie_common::message::{Cause, CloseReason, LinkMessage, SessionMessage};
use coterie_common::{Address, Epoch, MemberId, Message, Wire};
use rand::seq::IndexedRandom;

use crate::core::Peer;
use crate::core::effect::{ConnectionId, DialFailure, SeedSlot};
use crate::core::failure::Question;
use crate::core::overlay::{Hello, Linked};

/// The connection on which a link message arrived.
#[derive(Clone, Copy, Debug)]
pub(super) enum Channel {
    /// A link's connection or any inbound connection.
    Connection(ConnectionId),
    /// A connection that this peer opened to send one vote request to this juror.
    Asked(Address),
}

/// Identifies a juror by its connection, because the responder named in a message could be forged.
fn asked_juror<N>(channel: Channel, link: Option<(Address, N, ConnectionId)>) -> Option<Address> {
    match channel {
        Channel::Asked(juror) => Some(juror),
        Channel::Connection(_) => link.map(|(address, ..)| address),
    }
}

impl Peer {
    /// Handles a frame on any connection other than a session.
    pub(super) fn on_frame(&mut self, connection: ConnectionId, wire: Wire, message: Message) {
        // Any frame shows that the neighbour is alive.
        if let Some(link) = self.overlay.link_on(connection) {
            // Only a `PONG` also proves which run ID is answering.
            let pong = match &message {
                Message::Pong { nonce, life, .. } => Some((*nonce, *life)),
                Message::Ping { .. }
                | Message::Close(_)
                | Message::Link(_)
                | Message::Session(_)
                | Message::Mesh(_)
                | Message::Log(_)
                | Message::ConfirmedRequest(_)
                | Message::ConfirmedAt { .. } => None,
            };
            self.failure.heard(&mut self.cx, &self.membership, link, pong);
        }
        match message {
            Message::Ping { nonce } => {
                // Answer non-members too, because seeds and jurors probe this way.
                self.overlay.note_question(connection);
                self.cx.send(connection, self.membership.pong(nonce, self.takes_part()));
            }
            // Already handled above.
            Message::Pong { .. } => {}
            Message::Close(reason) => self.on_close(connection, &reason),
            Message::Link(LinkMessage::Hello { address, life, incarnation, mending, cluster }) => {
                let id = MemberId { address, incarnation };
                let hello = Hello { id, life, wire, is_repair: mending, cluster };
                let linked = self.overlay.hello(&mut self.cx, &self.membership, connection, hello);
                self.on_linked(linked);
            }
            Message::Link(message) => self.on_link_message(Channel::Connection(connection), message),
            Message::ConfirmedRequest(dead) => {
                self.overlay.note_question(connection);
                let at = self.cx.confirmed.when(dead);
                let clock = self.cx.wall(self.cx.now);
                self.cx.send(connection, Message::ConfirmedAt { at, clock });
            }
            Message::ConfirmedAt { .. } => self.cx.count("frames_out_of_place"),
            Message::Session(_) | Message::Mesh(_) | Message::Log(_) => {
                self.cx.count("frames_out_of_place");
                let reason = CloseReason::Protocol("this is a peer, not a seed".to_owned());
                // This peer closes the connection deliberately, so it raises no suspicion.
                if let Some(id) = self.overlay.turn_away(&mut self.cx, connection, &reason) {
                    self.failure.link_gone(id);
                }
            }
        }
    }

    /// Starts monitoring a new or reconnected link, and offers it the recent rumors.
    pub(super) fn on_linked(&mut self, linked: Option<Linked>) {
        let Some(linked) = linked else {
            // The handshake is pending or was rejected.
            return;
        };
        // Create the detector before any frame can arrive on the link.
        self.failure.linked(&mut self.cx, &linked);
        if linked.wire == Wire::Native {
            // The JSON protocol has no gossip repair.
            self.gossip.tell_recent(&mut self.cx, linked.connection);
        }
    }

    /// Handles a failed dial. Only a refused connection raises a suspicion. An unreachable member may be cut off from
    /// this peer alone, and is redialled later.
    pub(super) fn on_dial_failed(&mut self, address: Address, failure: DialFailure) {
        self.overlay.dial_failed(self.cx.now, address);
        let member = self.membership.view().at(address).map(|m| m.id);
        if let (DialFailure::Refused, Some(id)) = (failure, member) {
            self.suspect(id, Cause::ConnectRefused);
        }
    }

    /// Handles a deliberate close by the other end. It raises no suspicion.
    fn on_close(&mut self, connection: ConnectionId, reason: &CloseReason) {
        if let Some(id) = self.overlay.connection_closed(&mut self.cx, connection, reason) {
            self.failure.link_gone(id);
        }
        if let (CloseReason::Ended(epoch), Some(me)) = (reason, self.membership.id()) {
            self.check_own_end(*epoch, me);
        }
    }

    /// Handles another peer's claim that this member has ended. Only seeds are trusted, so this schedules a request for
    /// missed changes.
    fn check_own_end(&mut self, epoch: Epoch, me: MemberId) {
        // Otherwise the view already covers that epoch, or the claim is about an earlier incarnation.
        if epoch > self.membership.view().epoch && epoch.0 > me.incarnation.0 {
            self.overlay.said_to_have_ended();
        }
    }

    /// Requests missed changes from one seed. If no seed knows this member, the next session delivers them.
    fn ask_for_news(&mut self) {
        let ask = SessionMessage::ChangesSince(self.membership.view().epoch);
        // Choose at random, because the previous seed may be down or lagging.
        let seeds: Vec<SeedSlot> = self.seeds.introduced().collect();
        let seed = seeds.choose(&mut self.cx.rng).copied();
        if let Some(seed) = seed {
            self.seeds.tell(&mut self.cx, seed, Message::Session(ask));
        }
    }

    /// Handles a vote request, vote, round-trip query or gossip message.
    pub(super) fn on_link_message(&mut self, channel: Channel, message: LinkMessage) {
        let connection = match channel {
            Channel::Connection(connection) => Some(connection),
            Channel::Asked(_) => None,
        };
        let link = connection.and_then(|c| self.overlay.link_on(c));
        // Copy the fields to release the borrow of the overlay.
        let link = link.map(|link| (link.id.address, link.number, link.connection));
        match (message, link) {
            // Do not vote, because the incarnation refers to another cluster's Raft log.
            (LinkMessage::SuspectRequest { cluster, .. }, _) if self.membership.is_of_another(cluster) => {
                self.cx.count("requests_of_other_clusters");
            }
            (LinkMessage::SuspectRequest { suspect, cause, requester, .. }, _) => {
                // A connection opened for this peer's own vote request cannot carry an answer.
                if let Some(connection) = connection {
                    self.overlay.note_question(connection);
                    let question = Question { connection, requester, suspect };
                    self.failure.asked(&mut self.cx, &self.membership, &self.overlay, question, cause);
                }
            }
            (LinkMessage::SuspectResponse { suspect, alive, .. }, link) => {
                if let Some(juror) = asked_juror(channel, link) {
                    self.failure.voted(&mut self.cx, &self.membership, juror, suspect, alive);
                }
            }
            (LinkMessage::SuspectUndecided { suspect, .. }, link) => {
                if let Some(juror) = asked_juror(channel, link) {
                    self.failure.cannot_tell(&mut self.cx, &self.membership, juror, suspect);
                }
            }
            (LinkMessage::RoundTripRequest(to), _) => {
                if let Some(connection) = connection {
                    self.overlay.note_question(connection);
                    let members = &self.membership;
                    let overlay = &self.overlay;
                    self.failure.round_trip_asked(&mut self.cx, (members, overlay), connection, to);
                }
            }
            (LinkMessage::Gossip(rumor), Some((from, number, _))) => {
                let rooms = (&self.membership, &self.overlay);
                self.gossip.heard(&mut self.cx, rooms, rumor, (from, number));
            }
            (LinkMessage::Recent(ids), Some((.., to))) => self.gossip.recent(&mut self.cx, ids, to),
            (LinkMessage::Want(ids), Some((_, number, to))) => {
                self.gossip.want(&mut self.cx, ids, (to, number));
            }
            (LinkMessage::Gossip(rumor), None) => match connection {
                Some(connection) => self.overlay.hold_rumor(&mut self.cx, connection, rumor),
                None => self.cx.count("frames_out_of_place"),
            },
            (LinkMessage::Recent(_) | LinkMessage::Want(_), None)
            | (LinkMessage::Hello { .. } | LinkMessage::RoundTrip(_), _) => {
                self.cx.count("frames_out_of_place");
            }
        }
    }

    /// Polls pending handshakes, silent links and expired dials, then dials replacements. The number of missing links
    /// is known only after the first three.
    pub(super) fn settle_links(&mut self) {
        for connection in self.overlay.hellos_to_judge(self.cx.now, &self.membership) {
            let released = self.overlay.settle_hello(&mut self.cx, &self.membership, connection);
            if let Some(released) = released {
                self.on_linked(released.linked);
                // If the handshake was rejected, these rumors have no link and count as out of place.
                for rumor in released.rumors {
                    self.on_link_message(Channel::Connection(connection), LinkMessage::Gossip(rumor));
                }
            }
        }
        if self.overlay.asks_for_news(self.cx.now) {
            self.ask_for_news();
        }
        for (id, cause) in self.failure.silent_links(&mut self.cx, &self.overlay) {
            self.suspect(id, cause);
            // A cool-down or the suspicion limit may have suppressed the suspicion. Restart the detector, because it
            // would otherwise stay idle until the next frame.
            if !self.failure.is_suspected(id) {
                self.failure.look_again(self.cx.now, id);
            }
        }
        self.overlay.expire_dials(&mut self.cx);
        if !self.membership.is_member() {
            return;
        }
        // The first neighbours are chosen together when `JOINED` is logged.
        if self.membership.is_announced() {
            let now = self.cx.now;
            let leave_alone = |id| self.failure.leaves_alone(now, id);
            self.overlay.dial_missing(&mut self.cx, &self.membership, leave_alone);
        }
        if let Some(links) = self.overlay.tale_due(self.cx.now) {
            // A seed that is introduced later receives all links then, so none misses this report.
            self.seeds.tell_all(&mut self.cx, &SessionMessage::Neighbours(links));
        }
    }
}
