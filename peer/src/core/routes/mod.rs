//! Which input goes where, and what follows from what.
//!
//! A peer's rooms do not know of each other's consequences: that a broken link becomes a suspicion, that a new view
//! ends links, that a neighbour is told what it missed. All of that stands here, and nowhere else, in the order in
//! which it happens; and only here are two of them changed in one breath.
//!
//! Weighed and left out: events between rooms. They would hide who hears of what, and in which order; the order
//! of effects is what the scripts compare.

mod history;
mod membership;
mod neighbours;
mod seeds;

use bytes::Bytes;
use coterie_common::message::{Cause, CloseReason, SessionMessage};
use coterie_common::{Line, MemberId};

use neighbours::Channel;

use super::Peer;
use super::console::{self, Typed};
use super::effect::{Effect, Input};
use super::failure::{Asker, ForSeeds, Raised};

impl Peer {
    /// Hands one input to those whom it concerns. What falls due by it is left to [`settle`](Self::settle), so that
    /// it is done once, however it came about.
    pub(super) fn take(&mut self, input: Input) {
        match input {
            // What is due is done in every step.
            Input::Start | Input::Wake => {}
            Input::Dialled { address, connection } => {
                let linked = self.overlay.dialled(&mut self.cx, &self.membership, address, connection);
                self.on_linked(linked);
            }
            Input::DialFailed { address, failure } => self.on_dial_failed(address, failure),
            Input::Frame { connection, wire, message } => self.on_frame(connection, wire, message),
            Input::Ended { connection } => {
                if let Some(id) = self.overlay.connection_ended(&mut self.cx, connection) {
                    // Before the suspicion: its probe is to know that a connection broke, and give another one less
                    // time to open.
                    self.failure.link_broke(self.cx.now, id);
                    self.suspect(id, Cause::ConnectionLost);
                }
            }
            Input::CutOff { connection } => {
                let reason = CloseReason::Protocol(
                    "send queue overflowed because the receiver reads too slowly".to_owned(),
                );
                if let Some(id) = self.overlay.turn_away(&mut self.cx, connection, &reason) {
                    self.failure.link_gone(id);
                }
            }
            Input::CaughtUp { connection } => {
                if self.overlay.count_anew(connection) {
                    self.gossip.tell_recent(&mut self.cx, connection);
                }
            }
            Input::SessionUp { seed } => self.seeds.opened(&self.cx, seed),
            Input::SessionDown { seed, why } => self.seeds.lost(&mut self.cx, seed, why),
            Input::Session { seed, message } => self.on_session(seed, message),
            Input::Probed { target, finding, host } => {
                let has_seed = self.seeds.may_report(self.cx.now);
                let found = (finding, host);
                if self.failure.probed(&mut self.cx, &self.membership, has_seed, target, found) {
                    // It was left alone, for others reached it; now it is proved dead.
                    self.suspect(target, Cause::ConnectRefused);
                }
            }
            Input::Answered { juror, message } => self.on_link_message(Channel::Asked(juror), message),
            Input::Console(line) => match console::read(self, &line) {
                Typed::Show(lines) => lines.into_iter().for_each(|line| self.cx.want(Effect::Print(line))),
                Typed::Say(content) => self.say(content, None),
            },
            Input::Broadcast(content) => self.say(content, None),
            Input::Complain { of, why } => {
                if self.membership.id() != Some(of) && self.membership.view().get(of).is_some() {
                    self.cx.log(Line::new("COMPLAINT").with("of", of.address).with("why", why));
                    self.suspect(of, Cause::Complaint);
                }
            }
            Input::Carry(tags) => self.membership.carry(self.cx.now, tags),
            Input::Stop => {
                // Who is no member has nobody to ask. A registration that is under way may still be decided; then the
                // seeds find that member absent.
                if self.membership.leave(self.cx.now) {
                    self.finish();
                }
            }
        }
    }

    /// Does everything that has fallen due. It stands behind each input. Membership comes first, for it says whether
    /// there is anything left to do for the others.
    pub(super) fn settle(&mut self) {
        self.settle_membership();
        if self.membership.is_stopped() {
            // Everything else belongs to somebody who takes part.
            return;
        }
        // A suspicion that is dropped may leave a link to be replaced; a link that is silent starts a suspicion.
        self.settle_suspicions();
        self.settle_links();
        self.settle_suspicions();
        if self.membership.is_member()
            && let Some(content) = self.demo.due(&self.cx)
        {
            self.say(content, None);
        }
    }

    // ---- suspects ----

    /// All ways to a suspicion lead through here: a broken connection, a refused dial, pings that were missed.
    fn suspect(&mut self, id: MemberId, cause: Cause) {
        let asker = match self.failure.suspect(&mut self.cx, &self.membership, id, cause) {
            Raised::Nothing => return,
            Raised::Suspicion => Asker::Oneself,
            Raised::Question => Asker::Proof,
        };
        // Where it cannot begin, a suspicion tries again by itself.
        let _ = self.failure.probe(&mut self.cx, &self.membership, &self.overlay, (id, cause), asker);
    }

    /// Whether a seed can be told is checked only once: no suspicion changes that.
    fn settle_suspicions(&mut self) {
        let may_report = self.seeds.may_report(self.cx.now);
        for id in self.failure.suspects(self.cx.now) {
            let members = &self.membership;
            let overlay = &self.overlay;
            while let Some(told) = self.failure.pursue(&mut self.cx, members, overlay, may_report, id) {
                match told {
                    ForSeeds::Hint(cause) => {
                        self.seeds.tell_all(&mut self.cx, &SessionMessage::Hint { suspect: id, cause });
                    }
                    ForSeeds::Report { turn, report } => {
                        self.seeds.tell_in_turn(&mut self.cx, turn, SessionMessage::Report(report));
                    }
                }
            }
        }
    }

    // ---- words ----

    /// On behalf of an observer, if `via` names one.
    fn say(&mut self, content: Bytes, via: Option<String>) {
        self.gossip.say(&mut self.cx, &self.membership, &self.overlay, content, via);
    }
}
