//! The digest by which a peer checks its view and catalog without downloading them.

use coterie_common::wire::message::{ContentDigest, SessionMessage, TransferMessage};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::presence::Presence;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the pending changes, and then the digest.
    pub(crate) fn send_digest(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        id: SessionId,
    ) {
        self.push_to(cx, registry, presence, &[id]);
        let digest = self.digest(registry);
        self.send(cx, id, SessionMessage::Transfer(TransferMessage::Digest(digest)));
    }

    /// Returns the digest of what a session would download. It is computed once per epoch.
    pub(super) fn digest(&mut self, registry: &Registry) -> ContentDigest {
        let compute =
            || ContentDigest::of_whole(&registry.view(), &registry.whole_catalog().unwrap_or_default());
        self.digest.take_if(|digest| digest.epoch != registry.epoch());
        self.digest.get_or_insert_with(compute).clone()
    }
}
