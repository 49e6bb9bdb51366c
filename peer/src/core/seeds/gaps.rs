//! Requests the changes of a push that this peer had to discard.
//!
//! After a rollback that the peer has not detected yet, it may have to discard every push. A request for each would
//! exceed the seed's rate limit, and the seed would close the session before the history check ends.

use std::time::Duration;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, Instant, Message};

use super::SeedSessions;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// The shortest time between two requests on one session. With its other requests for views, a peer then sends up
/// to seven per second, and a seed allows ten.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

/// The requests for discarded pushes on one session.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GapRequests {
    /// The epoch of the last push that was discarded since the last request.
    discarded: Option<Epoch>,
    /// The earliest time of the next request.
    not_before: Instant,
}

impl SeedSessions {
    /// Records that this peer has discarded the push of `seed` up to `epoch`.
    pub(crate) fn record_gap(&mut self, seed: SeedSlot, epoch: Epoch) {
        self.slots.get_mut(seed).session.gaps.discarded = Some(epoch);
        // The view now lags, so a digest would be of another epoch.
        self.history.skip_digests();
    }

    /// Sends the requests that are due. `known` is the view's epoch, and a gap up to that epoch needs no request.
    pub(crate) fn poll_gaps(&mut self, cx: &mut Context, known: Epoch) {
        if cx.now < self.gap_deadline() {
            return;
        }
        for seed in self.open().collect::<Vec<_>>() {
            let gaps = &mut self.slots.get_mut(seed).session.gaps;
            if cx.now >= gaps.not_before && gaps.discarded.take().is_some_and(|epoch| epoch > known) {
                gaps.not_before = cx.now + REQUEST_INTERVAL;
                self.send(cx, seed, Message::Session(SessionMessage::ChangesSince(known)));
            }
        }
    }

    /// Returns when the next request is due.
    pub(super) fn gap_deadline(&self) -> Instant {
        let waiting =
            self.open().map(|seed| self.slots.get(seed).session.gaps).filter(|it| it.discarded.is_some());
        waiting.map(|it| it.not_before).min().unwrap_or(Instant::NEVER)
    }
}
