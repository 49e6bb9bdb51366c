//! Connects Raft nodes within one process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use coterie_common::wire::message::{OwnAction, OwnRequest, SeedId};
use coterie_common::{Address, Incarnation, MemberId, SecretKey};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;
use coterie_seed::raft::Consensus;
use coterie_seed::raft::network::Transport;
use tokio::sync::oneshot;

/// The Raft nodes that are connected.
pub(crate) type Connected = Arc<Mutex<BTreeMap<SeedId, Consensus>>>;

/// Delivers Raft calls without delay to the connected nodes. If it names a sender, that must be connected too.
pub(crate) struct LocalCarrier(pub(crate) Option<SeedId>, pub(crate) Connected);

impl Transport for LocalCarrier {
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes> {
        let (reply, answer) = oneshot::channel();
        let connected = self.1.lock().unwrap();
        if let (Some(other), true) =
            (connected.get(&to).cloned(), self.0.is_none_or(|me| connected.contains_key(&me)))
        {
            tokio::spawn(async move { reply.send(other.handle_request(request).await) });
        }
        answer
    }
}

/// Returns an arbitrary entry.
pub(crate) fn any_entry() -> Entry {
    let member = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
    Entry::new(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Leave(member))))
}
