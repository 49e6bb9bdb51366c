//! Decides when a digest of the view is due on one session.

use coterie_common::{Epoch, Instant, RunId};

/// Identifies one of this peer's views. Epochs can repeat after a rollback, but the peer then has a new run ID.
pub(super) type ViewId = (RunId, Epoch);

/// The progress of digest reports on one session.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DigestProgress {
    /// The time of the latest ping, and the view at that time.
    last_ping: Option<(Instant, ViewId)>,
    /// The view whose digest the seed has.
    sent: Option<ViewId>,
}

impl DigestProgress {
    /// Records that the view was `id` at the ping of `now`. Returns whether its digest is due, and if so counts it as
    /// sent. Several steps can have the same time, so only the first call for a ping counts.
    pub(super) fn poll(&mut self, now: Instant, id: ViewId, has_pong: bool) -> bool {
        if self.last_ping.is_some_and(|(at, _)| at == now) {
            return false;
        }
        let is_unchanged = self.last_ping.replace((now, id)).is_some_and(|(_, earlier)| earlier == id);
        has_pong && is_unchanged && self.sent.replace(id) != Some(id)
    }
}
