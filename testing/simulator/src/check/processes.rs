//! A borrowed view of all processes, for checks of the whole cluster.

use bytes::Bytes;
use coterie_common::Address;
use coterie_common::wire::message::SeedId;
use coterie_peer::core::Peer;
use coterie_seed::core::Seed;

/// The state of all processes at one moment.
#[derive(Debug)]
pub struct Processes<'a> {
    /// The address of each peer's host, with its core if a process runs there.
    pub peers: Vec<(Address, Option<&'a Peer>)>,
    /// The seeds that participate in Raft.
    pub seeds: Vec<(SeedId, &'a Seed)>,
    /// The origin and content of the broadcasts that were sent after convergence. Every peer must receive them.
    pub final_broadcasts: &'a [(Address, Bytes)],
    /// The maximum number of links per peer.
    pub max_neighbours: usize,
}
