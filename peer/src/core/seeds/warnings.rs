//! Reports this peer's health warnings to one seed, when they change.

use coterie_common::base::limits::{REPORTED_WARNING_BYTES_MAX, REPORTED_WARNINGS_MAX};
use coterie_common::base::short_line::short_line;
use coterie_common::health::warnings::without_hook_command;
use coterie_common::wire::message::{ProblemMessage, SessionMessage};
use coterie_common::{Feature, Message};

use super::{SeedSessions, SeedSlot};
use crate::core::context::Context;

/// The warnings whose reason only names an election or a shard group.
const WITH_REASON: [&str; 2] = ["a leader keeps failing", "a worker of a shard group keeps failing"];

/// Returns the part of a warning that every reader may see. A reason may quote a file, and a hook's command a secret.
fn public_text((subject, reason): (&str, &str)) -> String {
    let text = match without_hook_command(subject) {
        Some(text) => text,
        _ if WITH_REASON.contains(&subject) => format!("{subject}: {reason}"),
        _ if subject.starts_with("an edit of --services-dir") => format!("{subject}, so a restart may fail"),
        _ => subject.to_owned(),
    };
    short_line(&text, REPORTED_WARNING_BYTES_MAX)
}

impl SeedSessions {
    /// Sends the warnings on the first suitable session, and withdraws them from the others.
    pub(crate) fn poll_warnings(&mut self, cx: &mut Context) {
        let has_sent = |seed: SeedSlot| !self.slots.get(seed).sent_warnings.is_empty();
        if cx.warnings.logged().next().is_none() && !self.introduced().any(has_sent) {
            return;
        }
        let mut current: Vec<_> = cx.warnings.logged().take(REPORTED_WARNINGS_MAX).map(public_text).collect();
        for seed in self.supporting(Feature::Problems) {
            let texts = std::mem::take(&mut current);
            if self.slots.get(seed).sent_warnings != texts {
                self.slots.get_mut(seed).sent_warnings.clone_from(&texts);
                self.send(
                    cx,
                    seed,
                    Message::Session(SessionMessage::Problems(ProblemMessage::Warnings(texts))),
                );
            }
        }
    }
}
