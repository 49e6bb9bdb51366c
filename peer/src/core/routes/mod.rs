//! Dispatches inputs and connects the peer's modules.
//!
//! The modules do not know each other's consequences: a broken link raises a suspicion, a new view closes links, and a
//! new link triggers gossip repair. Only this module applies those consequences and changes more than one module.
//!
//! It uses direct calls instead of events, so the order of effects is visible in the code. The golden scripts compare
//! that order.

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
    /// Dispatches one input. Work that becomes due is left to [`poll`](Self::poll), so that it runs once whatever
    /// caused it.
    pub(super) fn take(&mut self, input: Input) {
        match input {
            // Every step polls, so these need no handler.
            Input::Start | Input::Wake => {}
            Input::Dialled { address, connection } => {
                let linked = self.overlay.dialled(&mut self.cx, &self.membership, address, connection);
                self.on_linked(linked);
            }
            Input::DialFailed { address, failure } => self.on_dial_failed(address, failure),
            Input::Frame { connection, wire, message } => self.on_frame(connection, wire, message),
            Input::Ended { connection } => {
                if let Some(id) = self.overlay.connection_ended(&mut self.cx, connection) {
                    // Record the break first, because it shortens the connect timeout of the suspicion's probe.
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
                    // The member was cooling down, but this probe proves that it is dead.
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
                // A joining peer exits immediately. If its registration still commits, the seeds later find the member
                // absent.
                if self.membership.leave(self.cx.now) {
                    self.finish();
                }
            }
        }
    }

    /// Does all due work. Runs after every input. Membership goes first because it may stop the peer.
    pub(super) fn settle(&mut self) {
        self.settle_membership();
        if self.membership.is_stopped() {
            return;
        }
        // Poll suspicions twice: dropping one may allow a dial, and a silent link raises a new one.
        self.settle_suspicions();
        self.settle_links();
        self.settle_suspicions();
        if self.membership.is_member()
            && let Some(content) = self.demo.due(&self.cx)
        {
            self.say(content, None);
        }
    }

    // ---- suspicions ----

    /// Raises a suspicion and starts this peer's probe. Every cause of a suspicion passes through here.
    fn suspect(&mut self, id: MemberId, cause: Cause) {
        let asker = match self.failure.suspect(&mut self.cx, &self.membership, id, cause) {
            Raised::Nothing => return,
            Raised::Suspicion => Asker::Oneself,
            Raised::Question => Asker::Proof,
        };
        // If the probe cannot start, the suspicion retries it.
        let _ = self.failure.probe(&mut self.cx, &self.membership, &self.overlay, (id, cause), asker);
    }

    /// Advances every suspicion and sends its hints and reports to the seeds.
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

    // ---- broadcasts ----

    /// Broadcasts `content`, on behalf of an observer if `via` names one.
    fn say(&mut self, content: Bytes, via: Option<String>) {
        self.gossip.say(&mut self.cx, &self.membership, &self.overlay, content, via);
    }
}
