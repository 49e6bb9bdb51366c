//! Connects the token file of a running member to the sessions.

use coterie_common::wire::message::{Renewal, RenewalMessage, SessionMessage};
use coterie_common::{Instant, Message};

use crate::core::{Counter, Peer};

impl Peer {
    /// Records why the token file exists but yields no token, or that it has no such problem. Call this before each
    /// [`Input::TokenRead`](crate::core::Input::TokenRead).
    pub fn note_token_file_error(&mut self, error: Option<String>) {
        self.token.note_file_error(&mut self.cx, error);
    }

    /// Reads a member's token file periodically, and presents a new token to one seed after another.
    pub(super) fn poll_token(&mut self) {
        let Some(member) = self.membership.id().filter(|_| self.membership.is_member()) else { return };
        if self.cx.now >= self.token.next_read(&self.cx) {
            self.token.refresh(&mut self.cx);
        }
        // Without TLS, the token would be sent unencrypted.
        if self.cx.now < self.token.renewal.deadline() || !self.cx.config.signs {
            return;
        }
        let seeds = self.seeds.recipients();
        let Some(token) = self.token.current().filter(|_| !seeds.is_empty()) else { return };
        let (sequence, attempt) = self.token.renewal.begin_attempt(&mut self.cx);
        let renewal = Renewal::new(self.membership.key(), member, sequence, token);
        let message = SessionMessage::Renewal(RenewalMessage::Present(Box::new(renewal)));
        self.seeds.send(&mut self.cx, seeds[attempt % seeds.len()], Message::Session(message));
    }

    /// Returns when `poll_token` next has work to do.
    pub(in crate::core) fn token_deadline(&self) -> Instant {
        let renewal = if self.cx.config.signs { self.token.renewal.deadline() } else { Instant::NEVER };
        let read = if self.membership.is_member() { self.token.next_read(&self.cx) } else { Instant::NEVER };
        read.min(self.deadline_of_update(renewal))
    }

    pub(super) fn handle_renewal_message(&mut self, message: RenewalMessage) {
        match message {
            RenewalMessage::Answer { sequence, result } => {
                self.token.renewal.handle_answer(&mut self.cx, sequence, result);
            }
            RenewalMessage::Present(_) | RenewalMessage::Summaries(_) => {
                self.cx.count(Counter::SessionFramesOutOfPlace);
            }
        }
    }
}
