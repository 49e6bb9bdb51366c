//! Reports this peer's health warnings to one seed, when they change.

use coterie_common::Message;
use coterie_common::base::limits::{REPORTED_WARNING_BYTES_MAX, REPORTED_WARNINGS_MAX};
use coterie_common::base::short_line::short_line;
use coterie_common::wire::message::{ProblemMessage, SessionMessage};

use super::{SeedSessions, SeedSlot};
use crate::core::context::Context;

impl SeedSessions {
    /// Sends the warnings on the first usable session, and withdraws them from the others.
    pub(crate) fn poll_warnings(&mut self, cx: &mut Context) {
        let has_sent = |seed: SeedSlot| !self.slots.get(seed).session.sent_warnings.is_empty();
        if cx.warnings.reported().next().is_none() && !self.introduced().any(has_sent) {
            return;
        }
        let reported = cx.warnings.reported().take(REPORTED_WARNINGS_MAX);
        let mut current: Vec<_> =
            reported.map(|text| short_line(&text, REPORTED_WARNING_BYTES_MAX)).collect();
        for seed in self.recipients() {
            let texts = std::mem::take(&mut current);
            if self.slots.get(seed).session.sent_warnings != texts {
                self.slots.get_mut(seed).session.sent_warnings.clone_from(&texts);
                self.send(
                    cx,
                    seed,
                    Message::Session(SessionMessage::Problems(ProblemMessage::Warnings(texts))),
                );
            }
        }
    }
}
