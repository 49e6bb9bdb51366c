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

use coterie_common::limits::LINKS_MAX;
use coterie_common::message::{CloseReason, LinkMessage, Rumor};
use coterie_common::{Address, Instant, Life, Line, MemberId, Message, Wire};

use super::greeters::HeldHello;
use super::link::{Hello, Link, LinkNumber, Purpose};
use super::{Linked, Overlay};
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;

/// The result of checking a `HELLO` against the view.
#[derive(Debug, PartialEq)]
enum Judgement {
    /// The sender is a member. The `Hello` carries its identity from the view.
    Welcome(Hello),
    /// The view does not have the sender yet, but the next changes may add it.
    NotYet,
    /// The sender is rejected, and waiting would not change that.
    Refused(CloseReason),
}

/// The outcome of a held `HELLO` that passed its recheck.
#[derive(Debug)]
pub(crate) struct Released {
    /// The resulting link, if any.
    pub(crate) linked: Option<Linked>,
    /// The rumors buffered during the wait, in order. The caller must handle them now.
    pub(crate) rumors: Vec<Rumor>,
}

impl Overlay {
    /// Sends `HELLO` on a dialled connection. A link with a JSON member is up immediately, because it sends no answer.
    #[must_use]
    pub(crate) fn dialled(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        address: Address,
        to: ConnectionId,
    ) -> Option<Linked> {
        let is_repair = self.dials.is_repair(address);
        let member = members.view().at(address).cloned();
        let (Some(member), Some(me), true) = (member, members.id(), self.dials.is_under_way(address)) else {
            // The member or this peer has ended since the dial began, or the dial timed out.
            self.dials.end(address);
            cx.want(Effect::Close(to));
            return None;
        };
        cx.send(to, hello(members, me, is_repair));
        match member.wire {
            Wire::Native => {
                self.open_for(to, Purpose::Greeting(member.id, cx.now));
                None
            }
            Wire::Json => {
                let id = member.id;
                let life = member.life;
                let hello = Hello { id, life, wire: Wire::Json, is_repair, cluster: None };
                self.link_up(cx, hello, to, true)
            }
        }
    }

    /// Handles a `HELLO`, which either answers this peer's or opens an inbound handshake.
    #[must_use]
    pub(crate) fn hello(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        hello: Hello,
    ) -> Option<Linked> {
        match self.connections.get(&connection) {
            Some(Purpose::Greeting(id, greeted)) => {
                let id = *id;
                let greeted = *greeted;
                self.hello_answered(cx, members, connection, (id, greeted), hello)
            }
            Some(Purpose::Link(_)) => hello_out_of_place(cx),
            None if self.greeters.get(connection).is_some() => hello_out_of_place(cx),
            None => {
                self.asked_on.remove(&connection);
                match judge(members, hello, cx.me) {
                    Judgement::Welcome(hello) => self.accept(cx, members, connection, hello),
                    Judgement::NotYet => {
                        self.hold_hello(cx, connection, hello);
                        None
                    }
                    Judgement::Refused(reason) => {
                        self.close(cx, connection, reason);
                        None
                    }
                }
            }
        }
    }

    /// Records that a connection without another purpose carries requests.
    pub(crate) fn note_question(&mut self, connection: ConnectionId) {
        if self.is_new(connection) {
            self.asked_on.insert(connection);
        }
    }

    /// Records the purpose of a dialled connection.
    fn open_for(&mut self, connection: ConnectionId, purpose: Purpose) {
        let before = self.connections.insert(connection, purpose);
        assert!(before.is_none(), "the shell reused {connection:?}, whose purpose was {before:?}");
    }

    /// Returns whether a connection has no known purpose yet.
    fn is_new(&self, connection: ConnectionId) -> bool {
        let is_known = self.connections.contains_key(&connection) || self.asked_on.contains(&connection);
        !is_known && self.greeters.get(connection).is_none()
    }

    /// Handles the answer to the `HELLO` that this peer sent to `id`.
    fn hello_answered(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        (id, greeted): (MemberId, Instant),
        hello: Hello,
    ) -> Option<Linked> {
        let is_repair = self.dials.is_repair(id.address);
        self.dials.end(id.address);
        let epoch = members.view().epoch;
        if members.view().get(id).is_none() {
            // The member ended while its answer was in flight.
            self.close(cx, connection, CloseReason::Ended(epoch));
        } else if members.is_of_another(hello.cluster) {
            // The seeds bootstrapped again, and the other peer followed them first.
            self.dials.refused(cx.now, id.address);
            self.close(cx, connection, other_cluster(members));
        } else if id != hello.id {
            // One of the two views is stale, so an immediate redial would get the same answer.
            cx.count("dials_met_another_life");
            self.dials.refused(cx.now, id.address);
            let is_newer = hello.id.incarnation.0 > epoch.0;
            self.close(
                cx,
                connection,
                if is_newer { CloseReason::Unknown } else { CloseReason::Ended(epoch) },
            );
        } else if !is_repair && !self.has_room_for(cx, id.address) {
            // Inbound links filled the capacity during the dial.
            cx.count("dials_superfluous");
            self.close(cx, connection, CloseReason::Full);
        } else {
            // A repair may exceed `max_neighbours`, because rejecting it would leave the overlay split.
            let linked = self.link_up(cx, hello, connection, true)?;
            // The handshake is the link's first round-trip sample.
            return Some(Linked { greeted: Some(greeted), is_answered: true, ..linked });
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
        let is_welcome = match hello.wire {
            Wire::Native if !hello.is_repair => self.has_room_for(cx, hello.id.address),
            Wire::Native | Wire::Json => is_linked || !self.is_full(),
        };
        if !is_welcome {
            cx.count("links_refused_full");
            self.close(cx, connection, CloseReason::Full);
            return None;
        }
        let is_native = hello.wire == Wire::Native;
        if is_native {
            // `HELLO` must be the first frame on the link.
            cx.send(connection, self::hello(members, me, false));
        }
        let linked = self.link_up(cx, hello, connection, false)?;
        // The other end answers this `HELLO` with its recent rumor IDs.
        Some(Linked { greeted: is_native.then_some(cx.now), ..linked })
    }

    /// Returns whether the hard limit on links of any kind is reached.
    fn is_full(&self) -> bool {
        self.links.len() >= LINKS_MAX
    }

    /// Returns whether `address` is already linked or fits within `max_neighbours`. This bounds the links that others
    /// can impose on a peer.
    fn has_room_for(&self, cx: &Context, address: Address) -> bool {
        self.links.contains_key(&address) || self.links.len() < cx.config.max_neighbours
    }

    /// Attaches a connection to a new or existing link. Returns `None` if the connection was closed, or is an
    /// additional connection of a JSON member.
    fn link_up(
        &mut self,
        cx: &mut Context,
        hello: Hello,
        connection: ConnectionId,
        dialled_by_us: bool,
    ) -> Option<Linked> {
        let Hello { id, life, wire, .. } = hello;
        self.dials.end(id.address);
        let linked = Linked { id, wire, connection, is_new: false, greeted: None, is_answered: false };
        let Some(old) = self.links.get_mut(&id.address) else {
            // Check the hard limit here too, because inbound links may have arrived during a dial.
            if self.is_full() {
                cx.count("links_refused_full");
                self.close(cx, connection, CloseReason::Full);
                return None;
            }
            self.links_made += 1;
            let number = LinkNumber(self.links_made);
            let link = Link { id, life, wire, number, connection, older: Vec::new(), dialled_by_us };
            self.links.insert(id.address, link);
            self.dials.welcomed();
            self.connections.insert(connection, Purpose::Link(id.address));
            cx.log(Line::new("LINK_UP").with("peer", id.address));
            return Some(Linked { is_new: true, ..linked });
        };
        // A JSON member would not know which connection to close, so keep all of them.
        if wire == Wire::Json {
            old.add(connection);
            self.connections.insert(connection, Purpose::Link(id.address));
            return None;
        }
        assert_eq!(old.id, id, "the existing link is with another incarnation of {}", id.address);
        // Both ends must keep the same connection: the one that the lower address dialled. If one side dialled both,
        // keep the newer, because the older must have broken unnoticed.
        let keep_new = dialled_by_us == old.dialled_by_us || dialled_by_us == (cx.me < id.address);
        cx.count("links_duplicate");
        if !keep_new {
            self.close(cx, connection, CloseReason::Duplicate);
            return None;
        }
        let previous = std::mem::replace(&mut old.connection, connection);
        // Gossip on the old connection may have been lost, so the link gets a new number.
        self.links_made += 1;
        old.number = LinkNumber(self.links_made);
        old.dialled_by_us = dialled_by_us;
        self.connections.insert(connection, Purpose::Link(id.address));
        self.close(cx, previous, CloseReason::Duplicate);
        Some(linked)
    }

    // ---- held HELLOs ----

    /// Holds a `HELLO` without answering it. The timeout and the connection limit bound the number of held `HELLO`s.
    fn hold_hello(&mut self, cx: &mut Context, connection: ConnectionId, hello: Hello) {
        cx.count("hellos_waited");
        self.greeters.add(cx.now, connection, hello);
    }

    /// Buffers a rumor from a held handshake until its sender becomes a neighbour.
    pub(crate) fn hold_rumor(&mut self, cx: &mut Context, connection: ConnectionId, rumor: Rumor) {
        if let Err(counted_as) = self.greeters.hear(connection, rumor) {
            cx.count(counted_as);
        }
    }

    /// Returns the connections whose held `HELLO` needs a recheck.
    pub(crate) fn hellos_to_judge(&mut self, now: Instant, members: &Membership) -> Vec<ConnectionId> {
        self.greeters.judge_again(now, (members.cluster(), members.view().epoch, members.id()))
    }

    /// Rechecks a held `HELLO`, and accepts it, rejects it or keeps holding it.
    #[must_use]
    pub(crate) fn settle_hello(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
    ) -> Option<Released> {
        // Accepting another connection of the same neighbour may have closed this one.
        let held = self.greeters.get(connection)?;
        let hello = held.hello;
        let until = held.until();
        match judge(members, hello, cx.me) {
            Judgement::Welcome(hello) if members.id().is_some() => {
                let HeldHello { rumors, .. } = self.greeters.remove(connection)?;
                let linked = self.accept(cx, members, connection, hello);
                Some(Released { linked, rumors })
            }
            // Keep waiting for the view, or for this peer's own admission.
            Judgement::Welcome(_) | Judgement::NotYet if cx.now < until => None,
            Judgement::Welcome(_) | Judgement::NotYet => {
                self.close(cx, connection, CloseReason::Unknown);
                None
            }
            Judgement::Refused(reason) => {
                self.close(cx, connection, reason);
                None
            }
        }
    }

    /// Records another peer's claim that this member has ended.
    pub(crate) fn said_to_have_ended(&mut self) {
        self.greeters.said_to_have_ended();
    }

    /// Returns whether a request for changes is due, and if so records it.
    #[must_use]
    pub(crate) fn asks_for_news(&mut self, now: Instant) -> bool {
        self.greeters.ask_for_news(now)
    }
}

/// Ignores a second `HELLO` on a connection, which could only be an impersonation.
fn hello_out_of_place(cx: &mut Context) -> Option<Linked> {
    cx.count("hellos_out_of_place");
    None
}

/// Checks a `HELLO` against the view. Incarnations and epochs are both Raft log indexes. So an unknown incarnation
/// above the view's epoch may be new, and any other has ended.
fn judge(members: &Membership, hello: Hello, me: Address) -> Judgement {
    let view = members.view();
    let present = members.view().at(hello.id.address);
    let protocol = |what: &str| Judgement::Refused(CloseReason::Protocol(what.to_owned()));
    match hello.wire {
        _ if members.is_of_another(hello.cluster) => Judgement::Refused(other_cluster(members)),
        _ if hello.id.address == me => protocol("HELLO names the receiver's own address"),
        Wire::Json => match present {
            // In a secure cluster, the run ID comes from the connection's key.
            Some(member) if hello.life != Life::NONE && hello.life != member.life => {
                protocol("HELLO names a member with another run ID")
            }
            // A JSON `HELLO` has no incarnation and may lack a run ID, so take both from the view.
            Some(member) if member.wire == Wire::Json => {
                Judgement::Welcome(Hello { id: member.id, life: member.life, ..hello })
            }
            Some(_) => protocol("that member registered with the binary protocol"),
            None => Judgement::NotYet,
        },
        Wire::Native if present.is_some_and(|m| m.id == hello.id && m.life != hello.life) => {
            protocol("HELLO names a member with another run ID")
        }
        Wire::Native if present.is_some_and(|m| m.id == hello.id && m.wire == Wire::Json) => {
            protocol("that member registered with the JSON protocol")
        }
        Wire::Native if present.is_some_and(|m| m.id == hello.id) => Judgement::Welcome(hello),
        Wire::Native if hello.id.incarnation.0 > view.epoch.0 => Judgement::NotYet,
        Wire::Native => Judgement::Refused(CloseReason::Ended(view.epoch)),
    }
}

/// Builds this peer's `HELLO`. `is_repair` is true if the seeds ordered the dial.
fn hello(members: &Membership, me: MemberId, mending: bool) -> Message {
    let MemberId { address, incarnation } = me;
    let life = members.life();
    let cluster = members.cluster();
    Message::Link(LinkMessage::Hello { address, life, incarnation, mending, cluster })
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
    fn nothing_is_kept_of_a_stranger_that_has_gone() {
        let address = |port| Address::new([127, 0, 0, 1].into(), port);
        let mut cx = Context::new(address(1), Config::default(), [1; 32]);
        let mut overlay = Overlay::default();
        let members = Membership::new(address(1), cx.draw_key(), Tags::new());
        let id = MemberId { address: address(2), incarnation: Incarnation(9) };
        let hello = Hello { id, life: Life(1), wire: Wire::Native, is_repair: false, cluster: None };
        overlay.note_question(ConnectionId(1));
        overlay.note_question(ConnectionId(2));
        for connection in [2, 3, 3] {
            assert!(overlay.hello(&mut cx, &members, ConnectionId(connection), hello).is_none());
        }
        assert_eq!(overlay.greeters.connections().count(), 2, "a HELLO may follow a request");
        assert_eq!(cx.counters.get("hellos_out_of_place"), Some(&1), "a second HELLO is ignored");
        overlay.verify();
        for connection in [ConnectionId(1), ConnectionId(3)] {
            assert_eq!(overlay.connection_ended(&mut cx, connection), None);
        }
        let refused = CloseReason::Full;
        assert_eq!(overlay.connection_closed(&mut cx, ConnectionId(2), &refused), None);
        let is_kept =
            overlay.asked_on.len() + overlay.connections.len() + overlay.greeters.connections().count();
        assert_eq!(is_kept, 0);
    }
}
