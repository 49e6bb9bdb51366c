//! The identity of a cluster, which views and messages carry.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::log_event::hex;

/// A cluster's ID, derived from the random directory IDs of its initial seeds.
///
/// Different clusters therefore have different IDs, and the ID does not depend on which seed leads first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// Returns the ID of the cluster that these seeds bootstrap, given their directory IDs by address.
    pub fn of(initial_seeds: &BTreeMap<&str, u64>) -> Self {
        let mut hash = Sha256::new();
        for (address, directory_id) in initial_seeds {
            hash.update((address.len() as u64).to_be_bytes());
            hash.update(address);
            hash.update(directory_id.to_be_bytes());
        }
        let digest = hash.finalize();
        ClusterId(std::array::from_fn(|index| digest[index]))
    }

    /// Returns the ID of the cluster that the seed with `directory_id` recovers from the cluster `former`.
    pub fn successor(former: ClusterId, directory_id: u64) -> Self {
        let digest = Sha256::new().chain_update(former.0).chain_update(directory_id.to_be_bytes()).finalize();
        ClusterId(std::array::from_fn(|index| digest[index]))
    }

    /// Returns the whole ID as 32 hexadecimal digits. `Display` shows only the first four.
    pub fn to_hex(self) -> String {
        hex(&self.0)
    }
}

impl fmt::Display for ClusterId {
    /// Formats the first four hexadecimal digits, which are enough for an operator to distinguish clusters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0[..2]))
    }
}
