//! Simulated hosts and their addresses.

use std::fmt;
use std::net::Ipv4Addr;

use coterie_common::Address;
use serde::{Deserialize, Serialize};

/// A host, which runs at most one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Host {
    /// The host of a peer.
    Peer(usize),
    /// The host of a seed.
    Seed(usize),
}

/// The port on which every node listens.
const PORT: u16 = 7_000;

impl Host {
    /// Returns the host's address. [`Host::at`] is the inverse.
    pub fn address(self) -> Address {
        let (block, index) = match self {
            Host::Seed(index) => (10, index),
            Host::Peer(index) => (11, index),
        };
        let [_, _, high, low] = (index as u32 + 1).to_be_bytes();
        Address::new(Ipv4Addr::new(block, 0, high, low).into(), PORT)
    }

    /// Returns the host at `address`.
    pub fn at(address: Address) -> Option<Host> {
        let std::net::IpAddr::V4(ip) = address.ip() else { return None };
        let [block, _, high, low] = ip.octets();
        let index = usize::from(u16::from_be_bytes([high, low])).checked_sub(1)?;
        match block {
            10 => Some(Host::Seed(index)),
            11 => Some(Host::Peer(index)),
            _ => None,
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Peer(index) => write!(f, "peer {index}"),
            Host::Seed(index) => write!(f, "seed {index}"),
        }
    }
}

impl From<Host> for String {
    fn from(host: Host) -> String {
        host.to_string()
    }
}

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(text: String) -> Result<Host, String> {
        match text.split_once(' ').map(|(kind, index)| (kind, index.parse())) {
            Some(("peer", Ok(index))) => Ok(Host::Peer(index)),
            Some(("seed", Ok(index))) => Ok(Host::Seed(index)),
            _ => Err(format!("{text:?} is not a host; write \"peer 0\" or \"seed 0\"")),
        }
    }
}

/// Identifies a process by its host and its start number on that host.
pub(crate) type ProcessId = (Host, u64);
