//! Keeps a session open while a long message is under way, and names the members whose links are too slow.

use std::time::Duration;

use coterie_common::base::limits::{TRANSFER_PAUSE_MAX, TRANSFER_RATE_MIN};
use coterie_common::health::warnings::MEMBER_LINK_TOO_SLOW;
use coterie_common::wire::transfer::{PROGRESS_NONCE, Progress};
use coterie_common::{Message, Wire};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};

/// The maximum number of addresses in the warning.
const SLOW_LINKS_MAX: usize = 8;

/// How long the warning names an address. It covers the member's attempts at the other seeds.
const SLOW_LINK_KEPT_FOR: Duration = Duration::from_secs(60);

impl Sessions {
    /// Counts the progress of a transfer as a received frame.
    pub(crate) fn handle_progress(&mut self, cx: &mut Context, id: SessionId, progress: Progress) {
        let Some(session) = self.all.get_mut(&id) else { return };
        session.last_frame_at = cx.now;
        session.transfer_until = cx.now + TRANSFER_PAUSE_MAX;
        session.seems_gone = false;
        if progress.is_inbound && session.wire == Wire::Native {
            cx.emit(Effect::Send { to: id, message: Message::Ping { nonce: PROGRESS_NONCE } });
        }
        if let Some(member) = session.member.filter(|_| progress.is_slow)
            && (self.slow_links.len() < SLOW_LINKS_MAX || self.slow_links.contains_key(&member.address))
        {
            self.slow_links.insert(member.address, cx.now);
        }
    }

    /// Sets or clears the warning about slow links.
    pub(crate) fn poll_slow_links(&mut self, cx: &mut Context) {
        self.slow_links.retain(|_, at| cx.now.since(*at) < SLOW_LINK_KEPT_FOR);
        let reason = (!self.slow_links.is_empty()).then(|| {
            let addresses: Vec<String> = self.slow_links.keys().map(ToString::to_string).collect();
            format!(
                "transfers with {} stalled or ran below {TRANSFER_RATE_MIN} bytes per second; check the bandwidth and \
                 the packet loss",
                addresses.join(", ")
            )
        });
        cx.set_warning(&MEMBER_LINK_TOO_SLOW, reason);
    }
}
