//! The size of a lab and the arguments of its nodes.

/// The nodes of a lab.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The number of seeds.
    pub seeds: usize,
    /// The number of peers.
    pub peers: usize,
    /// Extra arguments for every seed.
    pub seed_args: Vec<String>,
    /// Extra arguments for every peer.
    pub peer_args: Vec<String>,
}
