//! The configuration of a seed's core.
//!
//! It never changes after startup. If the cluster assigns another ID or seed list, `leadership` stores them. The
//! registry never reads the configuration, because it differs between seeds. Limits are constants in
//! `coterie_common::base::limits`.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::message::{ClusterId, SeedId};
use coterie_common::{Address, PublicKey, SeedKey, Timeouts, Timestamp, Version};

/// The parsed options of a seed.
#[derive(Clone, Debug)]
pub struct Config {
    /// The seed's ID at startup. An existing cluster may assign another.
    pub id: SeedId,
    /// The listen address. The seed includes it in pongs and rejects a joiner that claims it.
    pub address: Address,
    /// All seeds of the seed list, including this one. If this seed is the first leader, the bootstrap entry records
    /// them.
    pub seeds: BTreeMap<SeedId, String>,
    /// The random, permanent ID of the data directory. It distinguishes a seed from one that returns to the same
    /// address with an empty disk, as in Kafka's KIP-853.
    pub directory_id: u64,
    /// The cluster that the log on disk names, even if that entry is not applied yet. `None` for an empty directory.
    pub cluster: Option<ClusterId>,
    /// The starting point for request numbers. It is random for each run, so that an answer to an earlier run is not
    /// mistaken for an answer to this one.
    pub requests_from: u64,
    /// The failure-detection timeouts. They scale only the waits for a silent node.
    pub patience: Timeouts,
    /// The last index known to be committed at startup. Entries up to it are not written to the event log again.
    pub printed: u64,
    /// The wall-clock time at [`coterie_common::Instant::START`], for log lines and records.
    pub started: Timestamp,
    /// The keys of a secure cluster.
    pub keys: Keys,
    /// The longest lease that this seed grants. Zero selects the cluster's length.
    pub lease: Duration,
    /// The pause tolerance of a native member that states none. `None` selects the pause that the lease covers.
    pub pause_tolerance: Option<Duration>,
    /// The highest version that this seed supports.
    pub max_version: Version,
}

impl Config {
    /// Returns the failure-detection timeouts. Their field keeps its released name.
    pub fn timeouts(&self) -> Timeouts {
        self.patience
    }
}

/// The keys that sign and verify votes, and the admission policy. Empty in an insecure cluster.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// This seed's key.
    pub own: Option<SeedKey>,
    /// The public keys in the seed list. The leader records them at bootstrap, or when it makes an insecure cluster
    /// secure.
    pub listed: BTreeMap<SeedId, PublicKey>,
    /// Whether a peer needs a token to join.
    pub requires_tokens: bool,
}
