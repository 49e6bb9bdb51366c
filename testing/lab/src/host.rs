//! One host of a lab.

use std::path::PathBuf;

use coterie_common::{Address, Role};
use coterie_local_cluster::Tail;

/// A host that runs one node.
#[derive(Debug)]
pub struct LabHost {
    /// The host's name, such as `seed1` or `peer3`.
    pub name: String,
    /// The role of its node.
    pub role: Role,
    /// The address at which its node listens.
    pub address: Address,
    /// The path of the node's event log on this machine.
    pub log: PathBuf,
    pub(crate) tail: Tail,
}
