//! Logs the requests of operators, and the requests that the access rules refuse.

use coterie_common::denials::Denial;
use coterie_common::message::{CloseReason, SeedChange, SessionMessage};
use coterie_common::{EventLine, Message, Rejection, Token};

use super::Node;
use crate::core::Counter;

/// Returns the name of a request that only an operator may send.
fn privileged_action(message: &Message) -> Option<&'static str> {
    let Message::Session(message) = message else { return None };
    Some(match message {
        SessionMessage::ChangeSeeds(SeedChange::Add { .. }) => "add_seed",
        SessionMessage::ChangeSeeds(SeedChange::Remove(_)) => "remove_seed",
        SessionMessage::ChangeSeeds(_) => "change_seed",
        SessionMessage::Revoke(_) => "revoke",
        SessionMessage::Upgrade(_) => "upgrade",
        SessionMessage::EnableLargeViews => "enable_large_views",
        SessionMessage::BackupRequest { .. } => "backup",
        _ => return None,
    })
}

impl Node {
    /// Logs the sender of an allowed `message`, if only an operator may send it.
    pub(super) fn log_if_privileged(&self, id: u64, message: &Message) {
        let Some(action) = privileged_action(message) else { return };
        let Some(connection) = self.connections.get(id) else { return };
        let mut line = EventLine::new("OPERATOR_REQUEST")
            .with("action", action)
            .with("from", connection.outbox.remote());
        if let Some(key) = connection.key {
            line = line.show("key", key);
        }
        self.event_log.log(&line);
    }

    /// Records that the session `id` may not send `message`.
    pub(super) fn record_denied_message(&mut self, id: u64, message: &Message, reason: &str) {
        let action = privileged_action(message).unwrap_or(match message {
            Message::Session(SessionMessage::Broadcast { .. }) => "broadcast",
            Message::Session(SessionMessage::Open { .. }) => "open_session",
            _ => "read",
        });
        self.record_denied_action(id, action, reason);
    }

    /// Closes the session `id`, whose credential has expired or was revoked.
    pub(super) fn end_access(&mut self, id: u64, rejection: &Rejection) {
        self.record_denied_action(id, "read", &rejection.to_string());
        self.close_with_reason(id, CloseReason::Rejected(rejection.to_string()));
    }

    fn record_denied_action(&mut self, id: u64, action: &str, reason: &str) {
        let Some(connection) = self.connections.get(id) else { return };
        self.record_denial(Denial {
            from: connection.outbox.remote(),
            action: action.to_owned(),
            reason: reason.to_owned(),
            token: connection.pass.token.as_ref().map(Token::id),
        });
    }

    pub(super) fn record_denial(&mut self, denial: Denial) {
        self.core.count(Counter::AccessDenied);
        self.denials.record(self.clock.now(), denial).iter().for_each(|line| self.event_log.log(line));
    }
}
