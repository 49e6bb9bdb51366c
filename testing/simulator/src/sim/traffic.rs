//! The network, its connections, and the indices by which nodes find their connections.

use std::collections::{BTreeMap, VecDeque};

use coterie_peer::core::SeedSlot;

use crate::model::host::Host;
use crate::model::network::Network;
use crate::model::tcp::{Packet, TcpConnections, TcpEnd};

/// The network and its connections.
#[derive(Debug)]
pub(super) struct Traffic {
    pub(super) network: Network,
    pub(super) connections: TcpConnections,
    /// The connection of each session, by peer index and seed slot.
    sessions: BTreeMap<(usize, SeedSlot), u64>,
    /// The mesh connections, by the indices of the dialling and the accepting seed.
    mesh: BTreeMap<(usize, usize), u64>,
    /// Each node's connections with unread packets, in reading order.
    unread: BTreeMap<Host, VecDeque<u64>>,
}

impl Traffic {
    pub(super) fn new(network: Network) -> Self {
        Traffic {
            network,
            connections: TcpConnections::default(),
            sessions: BTreeMap::new(),
            mesh: BTreeMap::new(),
            unread: BTreeMap::new(),
        }
    }

    /// Returns the connection of a peer's session.
    pub(super) fn session(&self, peer: usize, slot: SeedSlot) -> Option<u64> {
        self.sessions.get(&(peer, slot)).copied()
    }

    pub(super) fn insert_session(&mut self, peer: usize, slot: SeedSlot, id: u64) {
        self.sessions.insert((peer, slot), id);
    }

    pub(super) fn remove_session(&mut self, peer: usize, slot: SeedSlot) -> Option<u64> {
        self.sessions.remove(&(peer, slot))
    }

    /// Returns the seed's end of each of a peer's sessions.
    pub(super) fn seed_ends(&self, peer: usize) -> impl Iterator<Item = TcpEnd> {
        let own = self.sessions.iter().filter(move |((of, _), _)| *of == peer);
        own.filter_map(|(_, id)| Some(self.connections.get(*id)?.ends[1]))
    }

    /// Returns the mesh connection that seed `from` dialled to seed `to`.
    pub(super) fn mesh(&self, from: usize, to: usize) -> Option<u64> {
        self.mesh.get(&(from, to)).copied()
    }

    /// Returns whether seed `from` has a mesh connection to seed `to` and the path between them works.
    pub(super) fn mesh_reaches(&self, from: usize, to: usize) -> bool {
        self.mesh(from, to).is_some()
            && self.network.connects(Host::Seed(from).address(), Host::Seed(to).address())
    }

    /// Returns the accepting seed and the ID of each mesh connection that a seed dialled.
    pub(super) fn mesh_from(&self, seed: usize) -> Vec<(usize, u64)> {
        self.mesh.range((seed, 0)..(seed + 1, 0)).map(|((_, to), id)| (*to, *id)).collect()
    }

    pub(super) fn insert_mesh(&mut self, from: usize, to: usize, id: u64) {
        self.mesh.insert((from, to), id);
    }

    pub(super) fn remove_mesh(&mut self, from: usize, to: usize) {
        self.mesh.remove(&(from, to));
    }

    /// Forgets a peer's sessions, or the mesh connections that a seed dialled.
    pub(super) fn forget_dialled(&mut self, host: Host) {
        match host {
            Host::Peer(index) => self.sessions.retain(|(peer, _), _| *peer != index),
            Host::Seed(index) => self.mesh.retain(|(from, _), _| *from != index),
        }
    }

    /// Keeps a packet until the busy node at `side` reads it.
    pub(super) fn leave_unread(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        if !connection.has_unread(side) {
            self.unread.entry(connection.ends[side].host).or_default().push_back(id);
        }
        connection.leave_unread(side, packet);
    }

    /// Takes a node's next unread packet, with its connection and side. Connections are read in round-robin order.
    pub(super) fn next_unread(&mut self, host: Host) -> Option<(u64, usize, Packet)> {
        let order = self.unread.get_mut(&host)?;
        loop {
            let id = order.pop_front()?;
            let Some(connection) = self.connections.get_mut(id) else { continue };
            let side = connection.side(host);
            let Some(packet) = connection.read_next(side) else { continue };
            if connection.has_unread(side) {
                order.push_back(id);
            }
            return Some((id, side, packet));
        }
    }

    pub(super) fn has_unread(&self) -> bool {
        self.unread.values().any(|connections| !connections.is_empty())
    }
}
