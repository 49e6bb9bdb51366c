//! The handshake by which two peers agree on one link.
//!
//! ```text
//! dialling end                                accepting end
//!    HELLO(address, run ID, incarnation) -->  checks it against its view: accept, reject or hold
//!                                        <--  HELLO(address, ..); the link is up at this end
//!    the link is up at this end
//! ```
//!
//! A JSON member sends `HELLO` and expects no answer. If two native peers dial each other, both keep the same
//! connection.
//!
//! A `HELLO` is checked only against the view, which may lag. An unknown incarnation that is newer than the view is
//! held for a while. An older one has ended.

use coterie_common::base::limits::LINKS_MAX;
use coterie_common::wire::message::{CloseReason, LinkMessage, Rumor};
use coterie_common::{Address, Build, EventLine, Instant, MemberId, Message, RunId, Wire};

use super::link::{Direction, Hello, Link, LinkNumber, Purpose};
use super::pending_hellos::HeldHello;
use super::{Linked, Overlay};
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;

/// The result of checking a `HELLO` against the view.
#[derive(Debug, PartialEq)]
enum HelloVerdict {
    /// The sender is a member. The `Hello` carries its identity from the view.
    Accept(Hello),
    /// The view does not have the sender yet, but the next changes may add it.
    Hold,
    /// The sender is rejected, and waiting would not change that.
    Reject(CloseReason),
}

/// The outcome of a held `HELLO` that passed its recheck.
#[derive(Debug)]
pub(crate) struct ReleasedHello {
    /// The resulting link, if any.
    pub(crate) linked: Option<Linked>,
    /// The rumors buffered during the wait, in order. The caller must handle them now.
    pub(crate) rumors: Vec<Rumor>,
}

impl Overlay {
    /// Sends `HELLO` on a dialled connection. A link with a JSON member is up immediately, because it sends no answer.
    #[must_use]
    pub(crate) fn handle_dialled(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        address: Address,
        to: ConnectionId,
    ) -> Option<Linked> {
        let is_repair = self.dials.is_repair(address);
        let member = members.view().at(address).filter(|_| self.dials.is_in_flight(address));
        let Some((member, me)) = member.zip(members.id()) else {
            // The member or this peer has ended since the dial began, or the dial timed out.
            self.dials.end(address);
            cx.emit(Effect::Close(to));
            return None;
        };
        if member.wire == Wire::Native {
            state_versions(cx, to);
        }
        cx.send(to, hello(members, me, is_repair));
        match member.wire {
            Wire::Native => {
                let before = self.connections.insert(to, Purpose::Handshake(member.id, cx.now));
                assert!(before.is_none(), "the shell reused {to:?}, whose purpose was {before:?}");
                None
            }
            Wire::Json => {
                let hello =
                    Hello { id: member.id, run_id: member.life, wire: Wire::Json, is_repair, cluster: None };
                self.link_up(cx, hello, to, Direction::Outbound)
            }
        }
    }

    /// Handles a `HELLO`, which either answers this peer's or opens an inbound handshake.
    #[must_use]
    pub(crate) fn handle_hello(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        hello: Hello,
    ) -> Option<Linked> {
        match self.connections.get(&connection) {
            Some(&Purpose::Handshake(id, hello_sent_at)) => {
                let linked = self.handle_hello_answer(cx, members, connection, id, hello)?;
                // The handshake is the link's first round-trip sample.
                Some(Linked { hello_sent_at: Some(hello_sent_at), is_answered: true, ..linked })
            }
            Some(Purpose::Link(_)) => hello_out_of_place(cx),
            None if self.pending_hellos.get(connection).is_some() => hello_out_of_place(cx),
            None => {
                self.request_connections.remove(&connection);
                match check_hello(members, hello, cx.me) {
                    HelloVerdict::Accept(hello) => self.accept(cx, members, connection, hello),
                    HelloVerdict::Hold => {
                        self.hold_hello(cx, connection, hello);
                        None
                    }
                    HelloVerdict::Reject(reason) => {
                        self.close(cx, connection, reason);
                        None
                    }
                }
            }
        }
    }

    /// Records that a connection without another purpose carries requests.
    pub(crate) fn mark_request_connection(&mut self, connection: ConnectionId) {
        if self.is_new(connection) {
            self.request_connections.insert(connection);
        }
    }

    /// Returns whether a connection has no known purpose yet.
    fn is_new(&self, connection: ConnectionId) -> bool {
        let is_known =
            self.connections.contains_key(&connection) || self.request_connections.contains(&connection);
        !is_known && self.pending_hellos.get(connection).is_none()
    }

    /// Handles the answer to the `HELLO` that this peer sent to `id`.
    fn handle_hello_answer(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        id: MemberId,
        hello: Hello,
    ) -> Option<Linked> {
        let is_repair = self.dials.is_repair(id.address);
        self.dials.end(id.address);
        let epoch = members.view().epoch;
        if members.view().get(id).is_none() {
            // The member ended while its answer was in flight.
            self.close(cx, connection, CloseReason::Ended(epoch));
        } else if members.is_other_cluster(hello.cluster) {
            // The seeds bootstrapped again, and the other peer followed them first.
            self.dials.block(cx.now, id.address);
            self.close(cx, connection, other_cluster(members));
        } else if id != hello.id {
            // One of the two views is stale, so an immediate redial would get the same answer.
            cx.count(Counter::DialsMetOtherRunId);
            self.dials.block(cx.now, id.address);
            let is_newer = hello.id.incarnation.0 > epoch.0;
            self.close(
                cx,
                connection,
                if is_newer { CloseReason::Unknown } else { CloseReason::Ended(epoch) },
            );
        } else if !is_repair && !self.has_capacity_for(cx, id.address) {
            // Inbound links filled the capacity during the dial.
            cx.count(Counter::DialsSuperfluous);
            self.close(cx, connection, CloseReason::Full);
        } else {
            // A repair may exceed `max_neighbours`, because rejecting it would leave the overlay split.
            return self.link_up(cx, hello, connection, Direction::Outbound);
        }
        None
    }

    /// Accepts an inbound handshake if there is capacity.
    fn accept(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        hello: Hello,
    ) -> Option<Linked> {
        let Some(me) = members.id() else {
            // This peer has no incarnation to answer with yet.
            self.hold_hello(cx, connection, hello);
            return None;
        };
        let is_linked = self.links.contains_key(&hello.id.address);
        // JSON members dial freely and repairs must not fail, so only `LINKS_MAX` limits them. Another connection of an
        // existing link needs no capacity.
        let has_capacity = match hello.wire {
            Wire::Native if !hello.is_repair => self.has_capacity_for(cx, hello.id.address),
            Wire::Native | Wire::Json => is_linked || !self.is_full(),
        };
        if !has_capacity {
            cx.count(Counter::LinksRefusedFull);
            self.close(cx, connection, CloseReason::Full);
            return None;
        }
        let is_native = hello.wire == Wire::Native;
        if is_native {
            state_versions(cx, connection);
            // `HELLO` must precede the traffic on the link. Only the dialling end marks a repair.
            let is_repair = false;
            cx.send(connection, self::hello(members, me, is_repair));
        }
        let linked = self.link_up(cx, hello, connection, Direction::Inbound)?;
        // The other end answers this `HELLO` with its recent rumor IDs.
        Some(Linked { hello_sent_at: is_native.then_some(cx.now), ..linked })
    }

    /// Returns whether the hard limit on links of any kind is reached.
    fn is_full(&self) -> bool {
        self.links.len() >= LINKS_MAX
    }

    /// Returns whether `address` is already linked or fits within `max_neighbours`. This bounds the links that others
    /// can impose on a peer.
    fn has_capacity_for(&self, cx: &Context, address: Address) -> bool {
        self.links.contains_key(&address) || self.counted_links(cx) < cx.config.max_neighbours
    }

    /// Attaches a connection to a new or existing link. Returns `None` if the connection was closed, or is an
    /// additional connection of a JSON member.
    fn link_up(
        &mut self,
        cx: &mut Context,
        hello: Hello,
        connection: ConnectionId,
        direction: Direction,
    ) -> Option<Linked> {
        let Hello { id, run_id, wire, .. } = hello;
        self.dials.end(id.address);
        let linked = Linked { id, wire, connection, is_new: false, hello_sent_at: None, is_answered: false };
        let Some(old) = self.links.get_mut(&id.address) else {
            // Check the hard limit here too, because inbound links may have arrived during a dial.
            if self.is_full() {
                cx.count(Counter::LinksRefusedFull);
                self.close(cx, connection, CloseReason::Full);
                return None;
            }
            self.links_made += 1;
            let number = LinkNumber(self.links_made);
            let link = Link {
                id,
                run_id,
                wire,
                number,
                connection,
                older: Vec::new(),
                silent_from: None,
                direction,
            };
            self.links.insert(id.address, link);
            self.dials.reset_backoff();
            self.connections.insert(connection, Purpose::Link(id.address));
            cx.log(EventLine::new("LINK_UP").with("peer", id.address));
            return Some(Linked { is_new: true, ..linked });
        };
        // A JSON member would not know which connection to close, so keep all of them.
        if wire == Wire::Json {
            old.add(connection);
            // The member may regard this as a new link.
            self.links_made += 1;
            old.number = LinkNumber(self.links_made);
            self.connections.insert(connection, Purpose::Link(id.address));
            return None;
        }
        assert_eq!(old.id, id, "the existing link is with another incarnation of {}", id.address);
        // Both ends must keep the same connection: the one that the lower address dialled. If one side dialled both,
        // keep the newer, because the older must have broken unnoticed.
        let preferred = if cx.me < id.address { Direction::Outbound } else { Direction::Inbound };
        let keep_new = direction == old.direction || direction == preferred;
        cx.count(Counter::LinksDuplicate);
        if !keep_new {
            self.close(cx, connection, CloseReason::Duplicate);
            return None;
        }
        let previous = std::mem::replace(&mut old.connection, connection);
        // Gossip on the old connection may have been lost, so the link gets a new number.
        self.links_made += 1;
        old.number = LinkNumber(self.links_made);
        if (old.direction, direction) == (Direction::Outbound, Direction::Inbound) {
            self.target.handle_link_reversed();
        }
        old.direction = direction;
        old.silent_from = None;
        self.connections.insert(connection, Purpose::Link(id.address));
        self.close(cx, previous, CloseReason::Duplicate);
        Some(linked)
    }

    // ---- held HELLOs ----

    /// Holds a `HELLO` without answering it. The timeout and the connection limit bound the number of held `HELLO`s.
    fn hold_hello(&mut self, cx: &mut Context, connection: ConnectionId, hello: Hello) {
        cx.count(Counter::HellosWaited);
        self.pending_hellos.add(cx.now, connection, hello);
    }

    /// Buffers a rumor from a held handshake until its sender becomes a neighbour.
    pub(crate) fn hold_rumor(&mut self, cx: &mut Context, connection: ConnectionId, rumor: Rumor) {
        if let Err(counter) = self.pending_hellos.hold_rumor(connection, rumor) {
            cx.count(counter);
        }
    }

    /// Returns the connections whose `HELLO` came from a peer not yet in the view and is due to be checked again.
    pub(crate) fn poll_hello_rechecks(&mut self, now: Instant, members: &Membership) -> Vec<ConnectionId> {
        self.pending_hellos.poll_rechecks(now, (members.cluster(), members.view().epoch, members.id()))
    }

    /// Rechecks a held `HELLO`, and accepts it, rejects it or keeps holding it.
    #[must_use]
    pub(crate) fn recheck_hello(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
    ) -> Option<ReleasedHello> {
        // Accepting another connection of the same neighbour may have closed this one.
        let held = self.pending_hellos.get(connection)?;
        let hello = held.hello;
        let until = held.until();
        match check_hello(members, hello, cx.me) {
            HelloVerdict::Accept(hello) if members.id().is_some() => {
                let HeldHello { rumors, .. } = self.pending_hellos.remove(connection)?;
                let linked = self.accept(cx, members, connection, hello);
                Some(ReleasedHello { linked, rumors })
            }
            // Keep waiting for the view, or for this peer's own admission.
            HelloVerdict::Accept(_) | HelloVerdict::Hold if cx.now < until => None,
            HelloVerdict::Accept(_) | HelloVerdict::Hold => {
                self.close(cx, connection, CloseReason::Unknown);
                None
            }
            HelloVerdict::Reject(reason) => {
                self.close(cx, connection, reason);
                None
            }
        }
    }

    /// Records another peer's claim that this member has ended.
    pub(crate) fn record_own_end_claim(&mut self) {
        self.pending_hellos.record_own_end_claim();
    }

    /// Returns whether a request to a seed for missed view changes is due, and if so records the request.
    #[must_use]
    pub(crate) fn poll_changes_request(&mut self, now: Instant) -> bool {
        self.pending_hellos.poll_changes_request(now)
    }
}

/// Ignores a second `HELLO` on a connection, which could only be an impersonation.
fn hello_out_of_place(cx: &mut Context) -> Option<Linked> {
    cx.count(Counter::HellosOutOfPlace);
    None
}

/// Checks a `HELLO` against the view. Incarnations and epochs are both Raft log indexes. So an unknown incarnation
/// above the view's epoch may be new, and any other has ended.
fn check_hello(members: &Membership, hello: Hello, me: Address) -> HelloVerdict {
    let view = members.view();
    let present = view.at(hello.id.address);
    let protocol = |text: &str| HelloVerdict::Reject(CloseReason::Protocol(text.to_owned()));
    match hello.wire {
        _ if members.is_other_cluster(hello.cluster) => HelloVerdict::Reject(other_cluster(members)),
        _ if hello.id.address == me => protocol("HELLO names the receiver's own address"),
        Wire::Json => match present {
            // In a secure cluster, the run ID comes from the connection's key.
            Some(member) if hello.run_id != RunId::NONE && hello.run_id != member.life => {
                protocol("HELLO names a member with another run ID")
            }
            // A JSON `HELLO` has no incarnation and may lack a run ID, so take both from the view.
            Some(member) if member.wire == Wire::Json => {
                HelloVerdict::Accept(Hello { id: member.id, run_id: member.life, ..hello })
            }
            Some(_) => protocol("that member registered with the binary protocol"),
            None => HelloVerdict::Hold,
        },
        Wire::Native if present.is_some_and(|m| m.id == hello.id && m.life != hello.run_id) => {
            protocol("HELLO names a member with another run ID")
        }
        Wire::Native if present.is_some_and(|m| m.id == hello.id && m.wire == Wire::Json) => {
            protocol("that member registered with the JSON protocol")
        }
        Wire::Native if present.is_some_and(|m| m.id == hello.id) => HelloVerdict::Accept(hello),
        Wire::Native if hello.id.incarnation.0 > view.epoch.0 => HelloVerdict::Hold,
        Wire::Native => HelloVerdict::Reject(CloseReason::Ended(view.epoch)),
    }
}

/// States this peer's versions, which precede its `HELLO`.
fn state_versions(cx: &mut Context, to: ConnectionId) {
    cx.send(to, Message::Versions(Build::own(cx.config.max_version)));
}

/// Builds this peer's `HELLO`. `is_repair` is true if the seeds ordered the dial.
fn hello(members: &Membership, me: MemberId, is_repair: bool) -> Message {
    let MemberId { address, incarnation } = me;
    let run_id = members.run_id();
    let cluster = members.cluster();
    Message::Link(LinkMessage::Hello { address, run_id, incarnation, is_repair, cluster })
}

/// Returns the close reason for a peer of another cluster.
fn other_cluster(members: &Membership) -> CloseReason {
    members.cluster().map_or(CloseReason::Unknown, CloseReason::OtherCluster)
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, Tags};

    use super::*;
    use crate::core::config::Config;

    /// Thousands of clients may probe this peer and disconnect.
    #[test]
    fn closed_non_member_leaves_no_state() {
        let address = |port| Address::new([127, 0, 0, 1].into(), port);
        let mut cx = Context::new(address(1), Config::default(), [1; 32]);
        let mut overlay = Overlay::default();
        let members = Membership::new(address(1), cx.generate_key(), Tags::new());
        let id = MemberId { address: address(2), incarnation: Incarnation(9) };
        let hello = Hello { id, run_id: RunId(1), wire: Wire::Native, is_repair: false, cluster: None };
        overlay.mark_request_connection(ConnectionId(1));
        overlay.mark_request_connection(ConnectionId(2));
        for connection in [2, 3, 3] {
            assert!(overlay.handle_hello(&mut cx, &members, ConnectionId(connection), hello).is_none());
        }
        assert_eq!(overlay.pending_hellos.connections().count(), 2, "a HELLO may follow a request");
        assert_eq!(cx.counters.get("hellos_out_of_place"), Some(&1), "a second HELLO is ignored");
        overlay.verify();
        for connection in [ConnectionId(1), ConnectionId(3)] {
            assert_eq!(overlay.handle_connection_ended(&mut cx, connection), None);
        }
        let reason = CloseReason::Full;
        assert_eq!(overlay.handle_connection_closed(&mut cx, ConnectionId(2), &reason), None);
        let is_kept = overlay.request_connections.len()
            + overlay.connections.len()
            + overlay.pending_hellos.connections().count();
        assert_eq!(is_kept, 0);
    }
}
