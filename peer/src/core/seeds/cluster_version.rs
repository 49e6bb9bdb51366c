//! Keeps this peer out of a cluster whose version is below [`Version::OLDEST`].
//!
//! A session is *usable* once its seed has stated at least that version. The peer registers, and sends its records, only
//! on such a session. A version never falls within a log, so every log that has this member has the rules that it needs.
//!
//! A seed states the version when it answers a ping. It states none before the bootstrap, and a seed of the previous
//! release states none at version 1. A seed that is not ready may still be replaying or raising an old log, so the peer
//! waits for it. The peer closes the session only if a ready seed has a lower version.

use coterie_common::Version;
use coterie_common::health::warnings::CLUSTER_TOO_OLD;

use super::SeedSessions;
use super::session::SessionState;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

impl SeedSessions {
    /// Returns whether `seed` has stated a cluster version that this peer supports, on its current or last session.
    pub(crate) fn is_usable(&self, seed: SeedSlot) -> bool {
        self.slots.get(seed).session.cluster_version >= Some(Version::OLDEST)
    }

    /// Returns whether this peer and the cluster, as `seed` has stated it, are at version 9 or later.
    pub(crate) fn is_ninth(&self, cx: &Context, seed: SeedSlot) -> bool {
        self.slots.get(seed).session.cluster_version.min(Some(cx.config.max_version)) >= Some(Version::NINTH)
    }

    /// Records the cluster version that a seed has stated.
    pub(crate) fn set_cluster_version(&mut self, cx: &mut Context, seed: SeedSlot, version: Version) {
        self.slots.get_mut(seed).session.cluster_version = Some(version);
        let stated = self.open().filter_map(|seed| self.slots.get(seed).session.cluster_version);
        cx.cluster_version = stated.max().min(Some(cx.config.max_version));
        if self.is_usable(seed) {
            self.slots.get_mut(seed).is_too_old = false;
            self.handle_frame(cx, seed);
            self.request_lease(cx, seed);
            cx.set_warning(&CLUSTER_TOO_OLD, None);
        }
    }

    /// Makes a ping due if `seed` has answered the last one before it had a cluster, and so has stated no version.
    pub(super) fn request_cluster_version(&mut self, seed: SeedSlot) {
        let slot = self.slots.get_mut(seed);
        if let SessionState::Up { pinged, .. } = &mut slot.state
            && slot.session.cluster_version.is_none()
            && slot.session.has_pong
            && !slot.session.is_ready
        {
            *pinged = None;
        }
    }

    /// Closes the session with a seed that has reported itself ready, if its cluster is too old. Returns whether it has.
    #[must_use]
    pub(crate) fn close_if_too_old(&mut self, cx: &mut Context, seed: SeedSlot) -> bool {
        let stated = self.slots.get(seed).session.cluster_version;
        // A pong can overtake the statement behind a long push. A seed pushes only to a member that it knows.
        if self.is_usable(seed) || (stated.is_none() && self.introduced().any(|known| known == seed)) {
            return false;
        }
        let reason = format!(
            "is at cluster version {}, but this peer needs version {}; run `coterie upgrade` with the seeds' program",
            stated.unwrap_or_default(),
            Version::OLDEST
        );
        self.slots.get_mut(seed).is_too_old = true;
        self.close(cx, seed, &reason);
        // Beside a usable session, this seed only lags.
        if !self.open().any(|other| self.is_usable(other)) {
            cx.set_warning(&CLUSTER_TOO_OLD, Some(format!("{} {reason}", self.name_of(seed))));
            // No poll emits the warnings of a joiner.
            cx.emit_warnings();
        }
        true
    }
}
