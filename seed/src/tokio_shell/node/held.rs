//! Holds a session whose member this seed cannot verify yet.
//!
//! A member may open a session before this seed has applied its join. If its token has expired, it has no other
//! credential. The seed therefore keeps its messages until the log has reached the claimed incarnation, and then applies
//! the access rules to them. The session reveals nothing meanwhile.

use coterie_common::wire::message::{CloseReason, SessionMessage};
use coterie_common::{Incarnation, Message, Wire};

use super::Node;

/// The number of messages that one session may have waiting. A member with more reconnects, and by then this seed has
/// usually caught up.
const HELD_MESSAGES_MAX: usize = 32;

/// The messages of one session, starting with its `Open`.
#[derive(Debug)]
pub(super) struct HeldSession {
    incarnation: Incarnation,
    messages: Vec<(Wire, Message)>,
}

impl Node {
    /// Holds the session `id`, whose message `open` claims `incarnation`.
    pub(super) fn hold_session(&mut self, id: u64, incarnation: Incarnation, wire: Wire, open: Message) {
        self.connections.held.insert(id, HeldSession { incarnation, messages: vec![(wire, open)] });
    }

    /// Returns `message`, unless it must wait behind the `Open` of session `id`.
    pub(super) fn unless_held(&mut self, id: u64, wire: Wire, message: Message) -> Option<Message> {
        let (Some(held), Message::Session(request)) = (self.connections.held.get_mut(&id), &message) else {
            return Some(message);
        };
        match request {
            // The client has given up the incarnation that it claimed.
            SessionMessage::Register(_) | SessionMessage::Open { .. } => {
                self.connections.held.remove(&id);
                Some(message)
            }
            // After a rollback the log may never reach the incarnation. With these, the member detects that and rejoins.
            SessionMessage::Authorize(_) | SessionMessage::Confirm(_) | SessionMessage::Transfer(_) => {
                Some(message)
            }
            _ if held.messages.len() < HELD_MESSAGES_MAX => {
                held.messages.push((wire, message));
                None
            }
            _ => {
                let reason = "this seed has not applied the member's join yet".to_owned();
                self.close_with_reason(id, CloseReason::Rejected(reason));
                None
            }
        }
    }

    /// Handles the messages of the sessions whose incarnation the log has reached.
    pub(super) fn release_held_sessions(&mut self) {
        let applied = self.core.registry().applied();
        let due: Vec<_> =
            self.connections.held.extract_if(.., |_, held| held.incarnation.0 <= applied).collect();
        for (id, held) in due {
            for (wire, message) in held.messages {
                if self.connections.get(id).is_some() && !self.shutdown.has_begun() {
                    self.handle_session_message(id, wire, message);
                }
            }
        }
    }
}
