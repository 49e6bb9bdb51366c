//! Sends the leaders of the elections to the sessions that follow the view.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::base::limits::GUARANTEED_CANDIDATES;
use coterie_common::state::election::LeaderChanges;
use coterie_common::wire::message::{ProgramMessage, SessionMessage};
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
        let sessions: Vec<SessionId> = first.iter().chain(others.map(|(id, _)| id)).copied().collect();
        self.send_leaders_since(cx, registry, sessions, Some(&previous));
        Some(previous)
    }

    /// Sends the leaders on the native ones of `sessions`. Both ends start without any.
    pub(super) fn send_leaders(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        sessions: impl IntoIterator<Item = SessionId>,
    ) {
        self.send_leaders_since(cx, registry, sessions, None);
    }

    /// Like `send_leaders`, but a session that has the `previous` leaders may get only the changes.
    fn send_leaders_since(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        sessions: impl IntoIterator<Item = SessionId>,
        previous: Option<&Leaders>,
    ) {
        let leaders = Arc::clone(&self.leaders);
        if leaders.epoch == Epoch(0) {
            return;
        }
        let needs_changes = registry.names_holders()
            && (!leaders.programs.is_empty() || leaders.elections.len() > GUARANTEED_CANDIDATES);
        let (mut plain, mut whole, mut changed) = (Vec::new(), Vec::new(), Vec::new());
        for id in self.native(sessions) {
            let session = self.session(id);
            let sent = session.sent_leaders.replace(leaders.epoch);
            if !needs_changes || !session.has_ninth_version(cx) {
                plain.push(id);
            } else if previous.is_some_and(|it| Some(it.epoch) == sent) {
                changed.push(id);
            } else {
                whole.push(id);
            }
        }
        for (to, since) in [(changed, previous), (whole, None)].into_iter().filter(|(to, _)| !to.is_empty()) {
            let changes = ProgramMessage::Leaders(Arc::new(LeaderChanges::between(since, &leaders)));
            Self::send_shared(cx, to, SessionMessage::Program(changes));
        }
        let needs_lease = !registry.offered_lease(cx.config.lease).is_zero();
        Self::send_shared(cx, plain, SessionMessage::Leaders { leaders, needs_lease });
    }
}
