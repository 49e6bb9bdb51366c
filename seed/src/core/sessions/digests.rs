//! The digest by which a peer checks its view and catalog without downloading them.

use coterie_common::wire::message::{ContentDigest, SessionMessage, TransferMessage};
use coterie_common::{MemberInstances, Wire};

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
        let digest = self.digest_for(registry, id);
        self.send(cx, id, SessionMessage::Transfer(TransferMessage::Digest(digest)));
    }

    /// Returns the digest of what a session would download. It is computed once per epoch and wire format.
    pub(super) fn digest_for(&mut self, registry: &Registry, id: SessionId) -> ContentDigest {
        let wire = self.session(id).wire;
        let compute = || {
            let mut catalog = registry.whole_catalog().unwrap_or_default();
            // The JSON form of an instance lacks some fields of version 6.
            if wire == Wire::Json {
                catalog.instances =
                    catalog.instances.iter().map(MemberInstances::for_fifth_version).collect();
            }
            ContentDigest::of_whole(&registry.view(), &catalog)
        };
        self.digests.retain(|_, digest| digest.epoch == registry.epoch());
        self.digests.entry(wire).or_insert_with(compute).clone()
    }
}
