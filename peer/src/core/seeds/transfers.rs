//! Postpones timeouts and retries while a long message is under way on a session, and fetches an admission once.

use std::time::Duration;

use coterie_common::base::limits::TRANSFER_PAUSE_MAX;
use coterie_common::wire::message::{SessionMessage, TransferMessage};
use coterie_common::{Epoch, Instant, Message};

use super::SeedSessions;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// How long the progress of an upload suppresses resends. No event reports the end of an upload, so the time is short.
const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(2);

impl SeedSessions {
    /// Handles the progress of a transfer from or to `seed`.
    pub(crate) fn handle_progress(&mut self, now: Instant, seed: SeedSlot, is_inbound: bool) {
        let until = now + TRANSFER_PAUSE_MAX;
        let slot = self.slots.get_mut(seed);
        slot.session.transfer_until = until;
        if !is_inbound {
            slot.session.upload_until = now + UPLOAD_PAUSE_MAX;
        }
        self.registration.postpone(seed, until);
        self.history.postpone(seed, until);
    }

    /// Returns whether a long message is arriving from any seed.
    pub(crate) fn is_downloading(&self, now: Instant) -> bool {
        self.open()
            .any(|seed| now < self.slots.get(seed).session.transfer_until && !self.is_uploading(now, seed))
    }

    /// Returns whether a long message is on its way to `seed`.
    pub(crate) fn is_uploading(&self, now: Instant, seed: SeedSlot) -> bool {
        now < self.slots.get(seed).session.upload_until
    }

    /// Returns whether a seed has timed out on a registration and may still answer it.
    pub(crate) fn expects_late_admission(&self) -> bool {
        self.registration.expects_late_answer()
    }

    /// Records a seed's offer of the admission, and returns whether to fetch it.
    #[must_use]
    pub(crate) fn handle_offer(&mut self, seed: SeedSlot) -> bool {
        self.registration.handle_offer(seed)
    }

    /// Requests the admission from `seed`, with the changes after `epoch` or with the whole view.
    pub(crate) fn fetch_admission(&mut self, cx: &mut Context, seed: SeedSlot, epoch: Option<Epoch>) {
        self.registration.begin_fetch(cx.now, seed);
        self.send(cx, seed, Message::Session(SessionMessage::Transfer(TransferMessage::Fetch(epoch))));
    }
}
