//! Gossip: sends, receives, forwards and repairs broadcasts.
//!
//! A new rumor floods to every neighbour whose link it has not crossed yet. The ends of a new link exchange the IDs of
//! their recent rumors and request those they missed. That is the anti-entropy of Demers et al., *Epidemic algorithms*,
//! PODC 1987.
//!
//! This module reads the context, membership and the overlay. It does not depend on failure detection: it forwards on
//! every open link.

mod rumors;
mod sequences;

use std::collections::VecDeque;

use bytes::Bytes;
use coterie_common::limits::{
    CONTENT_BYTES_MAX, EARLY_RUMORS_MAX, HELD_BYTES_MAX, HELLO_WAIT_MAX, VIA_BYTES_MAX,
};
use coterie_common::message::{LinkMessage, Rumor, RumorId};
use coterie_common::{Address, EventLine, Instant, MemberId, Message, RunId, Wire};

use rumors::{Receipt, Rumors};

use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;
use crate::core::overlay::{Link, LinkNumber, Overlay};

/// The neighbour and the link from which a rumor arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RumorSource {
    pub(crate) neighbour: Address,
    pub(crate) link: LinkNumber,
}

/// The rumors that this peer has seen, and the sequence numbers of its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gossip {
    /// Survives a rejoin, so that no rumor is delivered twice.
    rumors: Rumors,
    /// The sequence number of this incarnation's last broadcast. Numbers start above 0, because 0 on the wire means
    /// unnumbered.
    sequence: u64,
    /// The value that `sequence` starts from in each incarnation. 0 until the epochs are reset.
    sequence_base: u64,
    /// Rumors whose origin is newer than the view, each with its arrival time and source.
    early: VecDeque<(Instant, Rumor, RumorSource)>,
}

impl Gossip {
    /// Restarts the sequence numbers for a new incarnation. Drops the early rumors, because their links are closed and
    /// new neighbours offer them again.
    pub(crate) fn reset_sequence(&mut self) {
        self.sequence = self.sequence_base;
        self.early.clear();
    }

    /// Forgets all rumors when this peer moves to another cluster, so that none leaks into it.
    pub(crate) fn clear(&mut self) {
        *self = Gossip::default();
    }

    /// Forgets the rumors of a discarded history. This peer may get an incarnation that its address had before, and
    /// others may remember that incarnation's sequence numbers. So the new numbers start from a base derived from
    /// `run_id`.
    pub(crate) fn reset_epochs(&mut self, run_id: RunId) {
        let base = (1 << 40) + (run_id.0 >> 24);
        *self = Gossip { sequence: base, sequence_base: base, ..Gossip::default() };
    }

    /// Broadcasts `content` to all other members, on behalf of an observer if `via` names one. A message that cannot be
    /// sent is dropped, with a warning or a counter.
    pub(crate) fn broadcast(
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
            // An observer chose the name, so a warning would not help the operator.
            return cx.count(Counter::MessagesUnfit);
        }
        // The sequence number distinguishes repeated content. Other peers would drop a number that they have seen. A
        // process of a discarded history can have used it under the same member ID, and so can a forger.
        let MemberId { address: origin, incarnation } = me;
        self.sequence = self.rumors.first_unseen(origin, incarnation, self.sequence + 1);
        let sequence = self.sequence;
        let id = RumorId::of(origin, incarnation, sequence, &content);
        let rumor = Rumor { id, origin, incarnation, sequence, via, content, proof: None };
        let rumor = if cx.config.signs { rumor.signed(members.key()) } else { rumor };
        let line = EventLine::new("GOSSIP_SENT").content(&rumor.content);
        cx.log(with_via(line.with("origin", origin).with("from", origin), &rumor));
        self.rumors.insert(cx.now, &rumor, None);
        self.forward(cx, overlay, rumor);
    }

    /// Handles a rumor received on a link. If it is valid and new, delivers and forwards it.
    pub(crate) fn handle_rumor(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        overlay: &Overlay,
        rumor: Rumor,
        source: RumorSource,
    ) {
        // Most rumors are duplicates, and a lookup is cheaper than hashing the content.
        if self.rumors.mark_if_known(cx.now, &rumor, source.link) {
            return cx.count(Counter::GossipDuplicates);
        }
        if !rumor.has_valid_id() || !rumor.fits() {
            // A rumor whose ID does not match its content could displace the real one.
            return cx.count(Counter::GossipUnsound);
        }
        if cx.config.signs {
            let origin = MemberId { address: rumor.origin, incarnation: rumor.incarnation };
            let known = members.run_id_of(origin);
            if known.is_none() && origin.incarnation.0 > members.view().epoch.0 {
                return self.hold_early(cx, rumor, source);
            }
            // If the origin ended before this peer joined, its signature cannot be verified.
            if known.is_none() || rumor.signer() != known {
                return cx.count(Counter::GossipForged);
            }
        }
        match self.rumors.insert(cx.now, &rumor, Some(source.link)) {
            Receipt::Duplicate => return cx.count(Counter::GossipDuplicates),
            Receipt::Replay => return cx.count(Counter::GossipReplays),
            Receipt::New => cx.count(Counter::GossipReceived),
        }
        let line = EventLine::new("GOSSIP").content(&rumor.content);
        cx.log(with_via(line.with("origin", rumor.origin).with("from", source.neighbour), &rumor));
        cx.emit(Effect::Deliver(rumor.clone()));
        self.forward(cx, overlay, rumor);
    }

    /// Holds a signed rumor whose origin is not in the view yet. Time and space per neighbour are bounded, because the
    /// origin may never appear.
    fn hold_early(&mut self, cx: &mut Context, rumor: Rumor, source: RumorSource) {
        self.early.retain(|(at, ..)| cx.now.since(*at) < HELLO_WAIT_MAX.get());
        let of_neighbour = self.early.iter().filter(|(.., held)| held.neighbour == source.neighbour).count();
        let bytes: usize = self.early.iter().map(|(_, rumor, _)| rumor.bytes()).sum();
        let is_too_much = self.early.len() >= EARLY_RUMORS_MAX || of_neighbour >= EARLY_RUMORS_MAX / 8;
        if is_too_much || bytes + rumor.bytes() > HELD_BYTES_MAX.get() || rumor.signer().is_none() {
            return cx.count(Counter::GossipEarlyOverLimit);
        }
        self.early.push_back((cx.now, rumor, source));
    }

    /// Retries the rumors that were held because their origin was not in the view. Call it after the view changed.
    pub(crate) fn retry_early(&mut self, cx: &mut Context, members: &Membership, overlay: &Overlay) {
        for (_, rumor, source) in std::mem::take(&mut self.early) {
            self.handle_rumor(cx, members, overlay, rumor, source);
        }
    }

    /// Sends a rumor on every link that it has not crossed. JSON members receive only UTF-8 content.
    ///
    /// A rumor counts as crossed when it is sent. If the connection loses it, the next link has a new number and
    /// repairs the loss.
    fn forward(&mut self, cx: &mut Context, overlay: &Overlay, rumor: Rumor) {
        let is_text = || std::str::from_utf8(&rumor.content).is_ok();
        let mut to: Vec<ConnectionId> = Vec::new();
        for link in overlay.links() {
            if (link.wire == Wire::Native || is_text()) && self.rumors.mark_crossed(rumor.id, link.number) {
                to.push(link.connection);
            }
        }
        if !to.is_empty() {
            cx.emit(Effect::SendMany { to, message: Message::Link(LinkMessage::Gossip(rumor)) });
        }
    }

    // ---- repair ----

    /// Sends a neighbour the IDs of the recent rumors. Both ends of a new link do this.
    pub(crate) fn send_recent(&mut self, cx: &mut Context, to: ConnectionId) {
        let recent = self.rumors.recent(cx.now);
        cx.send(to, Message::Link(LinkMessage::Recent(recent)));
    }

    /// Requests the rumors in a neighbour's list that this peer lacks. A forgotten rumor is requested once more, and
    /// its sequence number then marks it as a replay.
    pub(crate) fn handle_recent(&self, cx: &mut Context, ids: Vec<RumorId>, to: ConnectionId) {
        let missing = self.rumors.missing(ids);
        if !missing.is_empty() {
            cx.send(to, Message::Link(LinkMessage::Want(missing)));
        }
    }

    /// Sends the rumors that a neighbour requested, except those that have crossed the link since.
    pub(crate) fn handle_want(&mut self, cx: &mut Context, ids: Vec<RumorId>, link: &Link) {
        for id in ids {
            // The rumor may have been evicted since it was offered.
            let Some(rumor) = self.rumors.get(cx.now, id).cloned() else { continue };
            if self.rumors.mark_crossed(id, link.number) {
                cx.count(Counter::GossipRepaired);
                cx.send(link.connection, Message::Link(LinkMessage::Gossip(rumor)));
            }
        }
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(crate) fn verify(&self) {
        self.rumors.verify();
        let early = self.early.len();
        assert!(early <= EARLY_RUMORS_MAX, "{early} early rumors; the limit is {EARLY_RUMORS_MAX}");
    }
}

/// Adds the observer's name to a log line, if the rumor has one.
fn with_via(line: EventLine, rumor: &Rumor) -> EventLine {
    match &rumor.via {
        Some(via) => line.with("via", via.as_str()),
        None => line,
    }
}
