//! The outbound connections to the other seeds.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use coterie_common::net::Outbox;
use coterie_common::wire::message::{MeshMessage, SeedId};
use coterie_common::{Address, Message, Wire};
use tokio::sync::oneshot;

use super::replication::RaftClient;
use crate::raft::network::Transport;

/// The connections that this seed has dialled.
///
/// openraft's tasks share it and send requests without passing through the core. It holds no protocol state.
#[derive(Debug)]
pub(super) struct Mesh {
    me: Address,
    links: Mutex<BTreeMap<SeedId, SeedLink>>,
}

#[derive(Debug)]
struct SeedLink {
    /// The connection ID.
    id: u64,
    outbox: Outbox,
    /// The Raft connection to the same seed. It is closed with this link.
    raft: RaftClient,
    /// Whether Raft may send to this seed. If the local log belongs to a cluster, it must record the seed's directory
    /// ID.
    accepts_raft: bool,
}

impl Mesh {
    pub(super) fn new(me: Address) -> Self {
        Mesh { me, links: Mutex::default() }
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<SeedId, SeedLink>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers connection `id` after the dialled seed has sent its hello. A repeated hello changes nothing.
    pub(super) fn connect(&self, seed: SeedId, id: u64, outbox: &Outbox, raft: impl FnOnce() -> RaftClient) {
        let mut links = self.links();
        if links.get(&seed).is_none_or(|link| link.id != id) {
            links.insert(seed, SeedLink { id, outbox: outbox.clone(), raft: raft(), accepts_raft: false });
        }
    }

    /// Sets whether Raft may send to `seed`.
    pub(super) fn set_accepts_raft(&self, seed: SeedId, accepts_raft: bool) {
        if let Some(link) = self.links().get_mut(&seed) {
            link.accepts_raft = accepts_raft;
        }
    }

    /// Removes the link to `seed`. Pending Raft requests to it fail.
    pub(super) fn disconnect(&self, seed: SeedId) {
        self.links().remove(&seed);
    }

    /// Sends a message to a seed, if it is connected.
    pub(super) fn send(&self, to: SeedId, message: MeshMessage) {
        if let Some(link) = self.links().get(&to)
            && link.outbox.send_message(&Message::Mesh(message), Wire::Native, self.me).is_err()
        {
            link.outbox.abort();
        }
    }

    /// Sends a message to every connected seed.
    pub(super) fn send_to_all(&self, message: &MeshMessage) {
        let seeds: Vec<SeedId> = self.links().keys().copied().collect();
        seeds.into_iter().for_each(|seed| self.send(seed, message.clone()));
    }

    /// Describes the seeds that have a mesh connection but no Raft connection, if there are any.
    pub(super) fn raft_connection_warning(&self) -> Option<String> {
        let warnings: Vec<String> = self.links().values().filter_map(|link| link.raft.warning()).collect();
        (!warnings.is_empty()).then(|| warnings.join(", "))
    }
}

impl Transport for Mesh {
    fn call(&self, to: SeedId, request: Bytes) -> oneshot::Receiver<Bytes> {
        let (reply, answer) = oneshot::channel();
        if let Some(link) = self.links().get(&to).filter(|link| link.accepts_raft) {
            link.raft.call(request, reply);
        }
        answer
    }
}
