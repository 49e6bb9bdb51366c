//! Messages for everybody: said here, heard, passed on, caught up with.
//!
//! What is new floods: to every neighbour but those whose link it has crossed already. A neighbour that is linked
//! anew is told what was heard lately, and asks for what it missed. (Demers et al., *Epidemic algorithms*, PODC 1987:
//! the second is their anti-entropy.)
//!
//! *Owns.* What was said and heard, and the numbers of this peer's own messages.
//!
//! *May read.* The context, membership (in whose name to speak), and the overlay (whom to pass it on to).
//!
//! *Never.* Asks whether anybody lives. A neighbour that is linked is told; who is not, is not.

mod numbers;
mod rumors;

use std::collections::VecDeque;

use bytes::Bytes;
use coterie_common::limits::{
    CONTENT_BYTES_MAX, EARLY_RUMORS_MAX, HELD_BYTES_MAX, HELLO_WAITS, VIA_BYTES_MAX,
};
use coterie_common::message::{LinkMessage, Rumor, RumorId};
use coterie_common::{Address, Instant, Life, Line, MemberId, Message, Wire};

use rumors::{Heard, Rumors};

use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::{LinkNumber, Overlay};

/// What was said and heard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gossip {
    /// Kept when this peer becomes another incarnation: what it heard it has heard.
    rumors: Rumors,
    /// The number of the last message of this incarnation. 0 before the first, for 0 on the wire means a message
    /// without a number.
    sequence: u64,
    /// The value that `sequence` starts from in each incarnation. 0 until the epochs are reset.
    sequence_base: u64,
    /// What was heard of somebody who has joined since this peer was told of the members: when, from whom, and on which
    /// link.
    early: VecDeque<(Instant, Rumor, (Address, LinkNumber))>,
}

impl Gossip {
    /// This peer is another incarnation from now on: its messages are counted anew. Messages that wait for their
    /// origin to be known are dropped with the links that they came on. New neighbours offer them again.
    pub(crate) fn begin_anew(&mut self) {
        self.sequence = self.sequence_base;
        self.early.clear();
    }

    /// This peer is of another cluster from now on: nothing that was said in the former one is told in this.
    pub(crate) fn forget_everything(&mut self) {
        *self = Gossip::default();
    }

    /// Forgets the messages of a discarded history. This peer may get an incarnation that its address had before, and
    /// others may remember that incarnation's numbers. So it numbers its messages from a base that its new `life` sets.
    pub(crate) fn reset_epochs(&mut self, life: Life) {
        let base = (1 << 40) + (life.0 >> 24);
        *self = Gossip { sequence: base, sequence_base: base, ..Gossip::default() };
    }

    /// Says something to everybody, of its own or on behalf of an observer. It is delivered to everybody but this
    /// peer. What cannot be said is not kept for later: the operator is told, or it is counted.
    pub(crate) fn say(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        content: Bytes,
        via: Option<String>,
    ) {
        let Some(me) = members.id() else {
            return cx.warn("cannot broadcast: this peer is not a member yet".to_owned());
        };
        if content.len() > CONTENT_BYTES_MAX {
            let bytes = content.len();
            return cx
                .warn(format!("cannot broadcast {bytes} bytes; the limit is {CONTENT_BYTES_MAX} bytes"));
        }
        if via.as_ref().is_some_and(|via| via.len() > VIA_BYTES_MAX) {
            // An observer chose the name; no operator could do anything about it.
            return cx.count("messages_unfit");
        }
        // The same words said twice are two messages, by their numbers.
        self.sequence += 1;
        let origin = me.address;
        let incarnation = me.incarnation;
        let sequence = self.sequence;
        let id = RumorId::of(origin, incarnation, sequence, &content);
        let rumor = Rumor { id, origin, incarnation, sequence, via, content, proof: None };
        let rumor = if cx.config.signs { rumor.signed(members.key()) } else { rumor };
        let line = Line::new("GOSSIP_SENT").content(&rumor.content);
        cx.log(with_via(line.with("origin", origin).with("from", origin), &rumor));
        // Somebody may have used this number in our name: then it counts as a replay everywhere, and goes to
        // nobody.
        self.rumors.hear(cx.now, &rumor, None);
        self.pass_on(cx, overlay, rumor);
    }

    /// A message came over a link. The link is what counts as crossed, whoever said it first.
    pub(crate) fn heard(
        &mut self,
        cx: &mut Context,
        (members, overlay): (&Membership, &Overlay),
        rumor: Rumor,
        (from, link): (Address, LinkNumber),
    ) {
        // Mostly it was heard by another way; to look it up costs less than to hash a long one.
        if self.rumors.is_known(cx.now, &rumor, link) {
            return cx.count("gossip_duplicates");
        }
        if !rumor.is_sound() || !rumor.fits() {
            // One whose identity is not that of its words could take the place of the true one.
            return cx.count("gossip_unsound");
        }
        if cx.config.signs {
            let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
            let known = members.life_of(origin);
            if known.is_none() && origin.incarnation.0 > members.view().epoch.0 {
                return self.keep_early(cx, rumor, (from, link));
            }
            // Whose life has ended before this peer came, nobody can tell it what that one has said.
            if known.is_none() || rumor.teller() != known {
                return cx.count("gossip_forged");
            }
        }
        match self.rumors.hear(cx.now, &rumor, Some(link)) {
            Heard::Duplicate => return cx.count("gossip_duplicates"),
            Heard::Replay => return cx.count("gossip_replays"),
            Heard::New => cx.count("gossip_heard"),
        }
        let line = Line::new("GOSSIP").content(&rumor.content);
        cx.log(with_via(line.with("origin", rumor.origin).with("from", from), &rumor));
        cx.want(Effect::Deliver(rumor.clone()));
        self.pass_on(cx, overlay, rumor);
    }

    /// Only what somebody has signed, for a while, and little of each neighbour: who that is may never be known.
    fn keep_early(&mut self, cx: &mut Context, rumor: Rumor, (from, link): (Address, LinkNumber)) {
        self.early.retain(|(at, ..)| cx.now.since(*at) < HELLO_WAITS.get());
        let of_neighbour = self.early.iter().filter(|(.., (neighbour, _))| *neighbour == from).count();
        let bytes: usize = self.early.iter().map(|(_, rumor, _)| rumor.bytes()).sum();
        let is_too_much = self.early.len() >= EARLY_RUMORS_MAX || of_neighbour >= EARLY_RUMORS_MAX / 8;
        if is_too_much || bytes + rumor.bytes() > HELD_BYTES_MAX.get() || rumor.teller().is_none() {
            return cx.count("gossip_early_over_limit");
        }
        self.early.push_back((cx.now, rumor, (from, link)));
    }

    /// The members are others now: who was not known may be.
    pub(crate) fn look_again(&mut self, cx: &mut Context, rooms: (&Membership, &Overlay)) {
        for (_, rumor, from) in std::mem::take(&mut self.early) {
            self.heard(cx, rooms, rumor, from);
        }
    }

    /// Floods: to every neighbour whose link the message has not crossed. A JSON program can only be told text. It
    /// counts as having crossed the link when it is sent, though it may be lost with the connection: a link made anew
    /// has another number, and its ends catch up.
    fn pass_on(&mut self, cx: &mut Context, overlay: &Overlay, rumor: Rumor) {
        let is_text = || std::str::from_utf8(&rumor.content).is_ok();
        let mut to: Vec<ConnectionId> = Vec::new();
        for link in overlay.links() {
            if (link.wire == Wire::Native || is_text()) && self.rumors.cross(rumor.id, link.number) {
                to.push(link.connection);
            }
        }
        if !to.is_empty() {
            cx.want(Effect::SendMany { to, message: Message::Link(LinkMessage::Gossip(rumor)) });
        }
    }

    // ---- catching up ----

    /// Tells a neighbour that is linked anew what was heard lately. Both ends do, so each asks for its own.
    pub(crate) fn tell_recent(&mut self, cx: &mut Context, to: ConnectionId) {
        let recent = self.rumors.recent(cx.now);
        cx.send(to, Message::Link(LinkMessage::Recent(recent)));
    }

    /// A new neighbour tells what it heard lately: it is asked for what is missing here. An identity that was heard
    /// and forgotten is asked for once more; its number, if it has one, then tells that it is a replay.
    pub(crate) fn recent(&self, cx: &mut Context, ids: Vec<RumorId>, to: ConnectionId) {
        let missing = self.rumors.missing(ids);
        if !missing.is_empty() {
            cx.send(to, Message::Link(LinkMessage::Want(missing)));
        }
    }

    /// A new neighbour asks for what it missed. What has crossed the link by flooding meanwhile is not sent again.
    pub(crate) fn want(
        &mut self,
        cx: &mut Context,
        ids: Vec<RumorId>,
        (to, link): (ConnectionId, LinkNumber),
    ) {
        for id in ids {
            // What the neighbour asks for may be forgotten by now: it was told of it a while ago.
            let Some(rumor) = self.rumors.get(cx.now, id).cloned() else { continue };
            if self.rumors.cross(id, link) {
                cx.count("gossip_repaired");
                cx.send(to, Message::Link(LinkMessage::Gossip(rumor)));
            }
        }
    }

    /// Checks what must hold between steps.
    ///
    /// # Panics
    /// If it does not.
    pub(crate) fn verify(&self) {
        self.rumors.verify();
        let early = self.early.len();
        assert!(
            early <= EARLY_RUMORS_MAX,
            "{early} messages of nobody known, {EARLY_RUMORS_MAX} are the most"
        );
    }
}

/// On whose behalf it was said, where that is somebody.
fn with_via(line: Line, rumor: &Rumor) -> Line {
    match &rumor.via {
        Some(via) => line.with("via", via.as_str()),
        None => line,
    }
}
