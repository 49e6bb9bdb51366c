//! Sends the leaders of the elections to the sessions that follow the view.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, Leaders};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Pushes the leaders if they have changed, and returns the previous ones in that case.
    pub(crate) fn push_leaders(&mut self, cx: &mut Context, registry: &Registry) -> Option<Arc<Leaders>> {
        if self.leaders.epoch == registry.leaders_epoch() {
            return None;
        }
        let previous = std::mem::replace(&mut self.leaders, Arc::new(registry.leaders()));
        // The new leaders go first, because a takeover waits only for them.
        let elected = previous.changes(&self.leaders).filter_map(|(_, leader)| leader);
        let first: BTreeSet<SessionId> =
            elected.flat_map(|leader| self.by_member.of(leader.member)).collect();
        let others =
            self.all.iter().filter(|(id, session)| session.sent_epoch.is_some() && !first.contains(id));
        self.send_leaders(cx, registry, first.iter().chain(others.map(|(id, _)| id)).copied());
        Some(previous)
    }

    /// Sends the leaders on the native ones of `sessions`. Both ends start without any.
    pub(super) fn send_leaders(
        &self,
        cx: &mut Context,
        registry: &Registry,
        sessions: impl IntoIterator<Item = SessionId>,
    ) {
        let needs_lease = !registry.offered_lease(cx.config.lease).is_zero();
        let message = SessionMessage::Leaders { leaders: Arc::clone(&self.leaders), needs_lease };
        if self.leaders.epoch > Epoch(0) {
            Self::send_shared(cx, self.native(sessions), message);
        }
    }
}
