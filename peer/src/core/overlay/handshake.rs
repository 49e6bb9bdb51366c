//! The handshake: two ends that dialled each other, or one that dialled the other, agree on one link.
//!
//! ```text
//! dialling end                         accepting end
//!    HELLO(me, life, incarnation) -->  judges it by its view: welcome, full, of an ended life, or not known yet
//!                                 <--  HELLO(me, ..)          its own, and the link is up at that end
//!    the link is up at this end
//! ```
//!
//! A JSON program says HELLO and awaits none. Where both have dialled, both ends keep the same connection of the two.
//!
//! A HELLO is judged by the view and nothing else. A view may be behind: who is newer than it is held for a while,
//! and who is older has ended.

use coterie_common::limits::LINKS_MAX;
use coterie_common::message::{CloseReason, LinkMessage, Rumor};
use coterie_common::{Address, Instant, Life, Line, MemberId, Message, Wire};

use super::greeters::HeldHello;
use super::link::{Hello, Link, LinkNumber, Purpose};
use super::{Linked, Overlay};
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;

/// What becomes of somebody who says HELLO.
#[derive(Debug, PartialEq)]
enum Judgement {
    /// It may be linked with. The HELLO names the member that the view has there.
    Welcome(Hello),
    /// The view does not tell of it yet. It may come with the next changes: the HELLO waits.
    NotYet,
    /// Not at all. To wait would change nothing.
    Refused(CloseReason),
}

/// What became of a HELLO that was held.
#[derive(Debug)]
pub(crate) struct Released {
    /// The link that it made, if it made one.
    pub(crate) linked: Option<Linked>,
    /// What was said meanwhile, to be heard now. In the order in which it was said.
    pub(crate) rumors: Vec<Rumor>,
}

impl Overlay {
    /// A dial has led to a connection: says HELLO on it. With a JSON program, which answers none, the link is up.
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
            // Meanwhile that member has ended, or this peer, or the dial took too long.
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

    /// HELLO came on a connection: the answer to our own, or somebody who dialled us.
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

    /// A question came on a connection: if nothing else is known of it, that is what it is for.
    pub(crate) fn note_question(&mut self, connection: ConnectionId) {
        if self.is_new(connection) {
            self.asked_on.insert(connection);
        }
    }

    /// A connection that this peer dialled is there; the shell numbers each once.
    fn open_for(&mut self, connection: ConnectionId, purpose: Purpose) {
        let before = self.connections.insert(connection, purpose);
        assert!(before.is_none(), "the shell gave {connection:?} twice; it was for {before:?}");
    }

    /// Whether nothing was said on a connection that would say what it is for.
    fn is_new(&self, connection: ConnectionId) -> bool {
        let is_known = self.connections.contains_key(&connection) || self.asked_on.contains(&connection);
        !is_known && self.greeters.get(connection).is_none()
    }

    /// The other end answered our HELLO, which went out to `id` at that time.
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
            // That life has ended while its answer was on its way.
            self.close(cx, connection, CloseReason::Ended(epoch));
        } else if members.is_of_another(hello.cluster) {
            // Its seeds have begun anew, and it follows them sooner than this peer.
            self.dials.refused(cx.now, id.address);
            self.close(cx, connection, other_cluster(members));
        } else if id != hello.id {
            // One of the two views is behind. To dial again at once would meet the same.
            cx.count("dials_met_another_life");
            self.dials.refused(cx.now, id.address);
            let is_newer = hello.id.incarnation.0 > epoch.0;
            self.close(
                cx,
                connection,
                if is_newer { CloseReason::Unknown } else { CloseReason::Ended(epoch) },
            );
        } else if !is_repair && !self.has_room_for(cx, id.address) {
            // Others have dialled this peer while it was dialling.
            cx.count("dials_superfluous");
            self.close(cx, connection, CloseReason::Full);
        } else {
            // A repair goes over the cap: one that refuses it would keep the overlay in pieces.
            let linked = self.link_up(cx, hello, connection, true)?;
            // HELLO and its answer are a round trip too: the first that this link teaches.
            return Some(Linked { greeted: Some(greeted), is_answered: true, ..linked });
        }
        None
    }

    /// Lets in who said HELLO, if there is room.
    fn accept(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
        hello: Hello,
    ) -> Option<Linked> {
        let Some(me) = members.id() else {
            // No member yet: there is no name in which to answer.
            self.hold_hello(cx, connection, hello);
            return None;
        };
        let is_linked = self.links.contains_key(&hello.id.address);
        // JSON programs dial as they like, and a repair is not to fail: for both the larger limit counts. One more
        // connection of a link is no further link.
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
            // Before anything else is said on the link: HELLO is its first frame.
            cx.send(connection, self::hello(members, me, false));
        }
        let linked = self.link_up(cx, hello, connection, false)?;
        // The other end answers our HELLO with what it heard lately.
        Some(Linked { greeted: is_native.then_some(cx.now), ..linked })
    }

    /// Whether there are as many links as a peer can hold, for whatever reason each was made.
    fn is_full(&self) -> bool {
        self.links.len() >= LINKS_MAX
    }

    /// Whether there is a link with `address` already, or room for one more. It bounds the links that others can
    /// force on a peer.
    fn has_room_for(&self, cx: &Context, address: Address) -> bool {
        self.links.contains_key(&address) || self.links.len() < cx.config.max_neighbours
    }

    /// The connection is that of a link from now on, unless both ends keep another one. None if nothing is to be said
    /// on it: it is one more of a JSON program, or was closed as a duplicate.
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
            // Whoever dialled, and for whatever reason: while a dial is under way others may have dialled this peer.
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
        // Such a program does not know which one to close, so all are kept.
        if wire == Wire::Json {
            old.add(connection);
            self.connections.insert(connection, Purpose::Link(id.address));
            return None;
        }
        assert_eq!(old.id, id, "a link is there with another life of {}", id.address);
        // Both ends must keep the same one of two: that dialled by the lower address; of two dialled from one side the
        // newer, for the older can only be one that broke unnoticed.
        let keep_new = dialled_by_us == old.dialled_by_us || dialled_by_us == (cx.me < id.address);
        cx.count("links_duplicate");
        if !keep_new {
            // The other end keeps the same one, by the same rule.
            self.close(cx, connection, CloseReason::Duplicate);
            return None;
        }
        let previous = std::mem::replace(&mut old.connection, connection);
        // What was said on the other one may not have been heard: this is a new link.
        self.links_made += 1;
        old.number = LinkNumber(self.links_made);
        old.dialled_by_us = dialled_by_us;
        self.connections.insert(connection, Purpose::Link(id.address));
        self.close(cx, previous, CloseReason::Duplicate);
        Some(linked)
    }

    // ---- HELLOs that wait for the view ----

    /// It is not answered meanwhile. The time bounds how many wait, together with the limit of connections.
    fn hold_hello(&mut self, cx: &mut Context, connection: ConnectionId, hello: Hello) {
        cx.count("hellos_waited");
        self.greeters.add(cx.now, connection, hello);
    }

    /// A greeter that is not known yet may talk on: what it says is heard when it has become a neighbour.
    pub(crate) fn hold_rumor(&mut self, cx: &mut Context, connection: ConnectionId, rumor: Rumor) {
        if let Err(counted_as) = self.greeters.hear(connection, rumor) {
            cx.count(counted_as);
        }
    }

    /// The connections on which a HELLO waits that is to be judged again.
    pub(crate) fn hellos_to_judge(&mut self, now: Instant, members: &Membership) -> Vec<ConnectionId> {
        self.greeters.judge_again(now, (members.cluster(), members.view().epoch, members.id()))
    }

    /// Looks again at a HELLO that waits: lets it in, or gives it up, or lets it wait on.
    #[must_use]
    pub(crate) fn settle_hello(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        connection: ConnectionId,
    ) -> Option<Released> {
        // Letting another one in may have ended this one: both were of one neighbour.
        let held = self.greeters.get(connection)?;
        let hello = held.hello;
        let until = held.until();
        match judge(members, hello, cx.me) {
            Judgement::Welcome(hello) if members.id().is_some() => {
                let HeldHello { rumors, .. } = self.greeters.remove(connection)?;
                let linked = self.accept(cx, members, connection, hello);
                Some(Released { linked, rumors })
            }
            // It waits on: for the view, or until this peer is a member itself and has a name in which to answer.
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

    /// Somebody says that this peer's life has ended.
    pub(crate) fn said_to_have_ended(&mut self) {
        self.greeters.said_to_have_ended();
    }

    /// Whether a seed is to be asked for news now, for the sake of those that wait.
    #[must_use]
    pub(crate) fn asks_for_news(&mut self, now: Instant) -> bool {
        self.greeters.ask_for_news(now)
    }
}

/// A link has one HELLO from each end: another could only take somebody else's name.
fn hello_out_of_place(cx: &mut Context) -> Option<Linked> {
    cx.count("hellos_out_of_place");
    None
}

/// Whether somebody who says HELLO may be linked with, by this peer's view. An incarnation is the index of an entry,
/// and an epoch too: one above the view's epoch cannot be known yet, one below it that is not there has ended.
fn judge(members: &Membership, hello: Hello, me: Address) -> Judgement {
    let view = members.view();
    let present = members.view().at(hello.id.address);
    let protocol = |what: &str| Judgement::Refused(CloseReason::Protocol(what.to_owned()));
    match hello.wire {
        _ if members.is_of_another(hello.cluster) => Judgement::Refused(other_cluster(members)),
        _ if hello.id.address == me => protocol("HELLO names the receiver's own address"),
        Wire::Json => match present {
            // In a closed cluster its key tells.
            Some(member) if hello.life != Life::NONE && hello.life != member.life => {
                protocol("HELLO names a member with another run ID")
            }
            // It names no incarnation, and no life but there: both are taken from the view.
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

/// Our own HELLO. `mending`: the seeds have told this peer to dial.
fn hello(members: &Membership, me: MemberId, mending: bool) -> Message {
    let MemberId { address, incarnation } = me;
    let life = members.life();
    let cluster = members.cluster();
    Message::Link(LinkMessage::Hello { address, life, incarnation, mending, cluster })
}

/// Why somebody of another cluster is turned away.
fn other_cluster(members: &Membership) -> CloseReason {
    members.cluster().map_or(CloseReason::Unknown, CloseReason::OtherCluster)
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, Tags};

    use super::*;
    use crate::core::config::Config;

    /// Thousands come, ask whether this peer lives, and go.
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
        assert_eq!(overlay.greeters.connections().count(), 2, "who has asked may still greet");
        assert_eq!(cx.counters.get("hellos_out_of_place"), Some(&1), "and once");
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
