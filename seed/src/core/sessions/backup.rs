//! Sends the registry to an operator, for a backup.

use bytes::Bytes;
use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::SessionMessage;

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

/// The size of one part. A whole registry may exceed the size limit of a message.
const PART_BYTES: usize = 256 << 10;

impl Sessions {
    /// Sends a snapshot of the registry in parts, followed by an empty part.
    pub(crate) fn send_backup(&self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let snapshot = Bytes::from(to_bytes(registry));
        for part in snapshot.chunks(PART_BYTES).chain([[].as_slice()]) {
            self.send(cx, id, SessionMessage::Backup(Ok(snapshot.slice_ref(part))));
        }
    }
}
