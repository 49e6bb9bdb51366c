//! Connects this peer's pause tolerance to the membership and the sessions.

use coterie_common::Instant;
use coterie_common::detection::lease::covered_pause;
use coterie_common::history::Claims;

use crate::core::Peer;

impl Peer {
    /// Sends the tolerance if that is due.
    pub(super) fn poll_tolerance(&mut self) {
        if self.cx.now >= self.tolerance.sender.deadline()
            && let Some(me) = self.sending_member()
            && let Some(seeds) = self.recipients()
            && let Some((attempt, update)) = self.tolerance.poll_update(self.cx.now, me)
        {
            self.send_own_request(&seeds, attempt, update, Claims::default());
        }
    }

    /// Returns when the tolerance must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn tolerance_deadline(&self) -> Instant {
        self.deadline_of_update(self.tolerance.sender.deadline())
    }

    /// Warns if this peer's own pause explains its removal.
    pub(super) fn explain_own_removal(&mut self) {
        let covered = covered_pause(self.seeds.lease().unwrap_or_default()).max(self.tolerance.accepted());
        let harmless = self.cx.config.timeouts().probe_timeout().max(covered);
        if let Some(warning) = std::mem::take(&mut self.own_pause).explain_removal(self.cx.now, harmless) {
            self.cx.warn(warning);
        }
    }
}
