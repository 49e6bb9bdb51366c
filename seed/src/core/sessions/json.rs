//! The work that only the sessions of JSON clients need.
//!
//! Such a client understands only member lists and deaths.

use coterie_common::wire::message::{CloseReason, SessionMessage};
use coterie_common::{Change, Epoch, Event, MemberId};

use super::{Session, Sessions};
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::presence::Presence;
use crate::core::registry::Registry;

impl Sessions {
    /// Returns whether session `id` uses the JSON protocol.
    pub(crate) fn is_json(&self, id: SessionId) -> bool {
        self.all.get(&id).is_some_and(Session::is_json)
    }

    /// Records that the client has announced the extension of release 0.5.0.
    pub(crate) fn record_extension(&mut self, id: SessionId) {
        self.session(id).needs_extension = true;
    }

    /// Returns whether the client has announced that extension.
    pub(crate) fn needs_extension(&self, id: SessionId) -> bool {
        self.all.get(&id).is_some_and(|session| session.needs_extension)
    }

    /// Records the result of probing a quiet JSON member.
    pub(crate) fn record_json_probe(&mut self, member: MemberId, is_gone: bool) {
        for id in self.of(member) {
            let session = self.session(id);
            session.seems_gone = is_gone && session.is_json();
        }
    }

    /// Sends JSON sessions the difference after a snapshot, because they have no message for a whole view.
    pub(crate) fn send_json_difference(&mut self, cx: &mut Context, registry: &Registry, changes: &[Change]) {
        let epoch = registry.epoch();
        let mut sent: Vec<(SessionId, Epoch)> = Vec::new();
        for (id, session) in self.all.iter_mut().filter(|(_, session)| session.is_json()) {
            if let Some(previous) = session.sent_epoch {
                session.sent_epoch = Some(epoch);
                sent.push((*id, previous));
            }
        }
        for (id, previous) in sent {
            // Prefer the recent changes, because `changes` lacks those that were waiting behind a push.
            let changes = self.recent.since(previous).unwrap_or_else(|| changes.to_vec());
            self.send(cx, id, SessionMessage::Changes { previous, epoch, changes });
        }
    }

    /// Closes the JSON sessions of members that died or left, because a JSON client ignores its own removal.
    pub(crate) fn close_removed_json(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        changes: &[Change],
    ) {
        for change in changes {
            let (Event::Died(member, _) | Event::Left(member)) = &change.event else {
                // A client whose member is replaced closes the old connections itself.
                continue;
            };
            for id in self.of(*member) {
                if self.is_json(id) {
                    self.push_to(cx, registry, presence, &[id]);
                    self.close(cx, id, CloseReason::Ended(change.epoch));
                }
            }
        }
    }
}
