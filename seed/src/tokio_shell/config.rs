//! A seed's configuration, and the core's configuration that is derived from it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::{Authenticator, EventLogOptions};
use coterie_common::wire::message::SeedId;
use coterie_common::{Address, Epoch, PublicKey, SeedKey, Timeouts, Version};

use crate::core::{Config, Keys};
use crate::raft::store::Identity;
use crate::raft::{self, Store};

/// The way in which a seed probes members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeMode {
    /// Probes over the network.
    Sockets,
    /// Assumes that every member is alive, so that a test needs no members.
    Assumed,
}

/// The hosts from which a seed accepts seed changes and revocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum ChangesFrom {
    /// No client; use this if a proxy on the seed's host makes remote clients look local
    Nowhere,
    /// Clients on the seed's own host
    Host,
    /// Clients on any host
    Anywhere,
}

/// The configuration of a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// This seed's entry in the seed list.
    pub own: SeedEntry,
    /// The address at which other nodes reach this seed.
    pub address: Address,
    /// The seed list.
    pub list: Vec<SeedEntry>,
    /// The name of the seed list's file, for the `LISTENING` event.
    pub config: String,
    /// The address of the HTTP server, for the `LISTENING` event.
    pub http: Option<SocketAddr>,
    /// The address of the monitoring port, for the `LISTENING` event.
    pub http_monitor: Option<SocketAddr>,
    /// The address of the DNS server, for the `LISTENING` line.
    pub dns: Option<SocketAddr>,
    /// The address of `--consul`, for the `LISTENING` event.
    pub consul: Option<SocketAddr>,
    /// The data directory.
    pub data: PathBuf,
    /// The settings of the event log.
    pub journal: EventLogOptions,
    /// The failure-detection timeouts.
    pub patience: Timeouts,
    /// The longest lease that this seed grants. Zero selects the cluster's length.
    pub lease: Duration,
    /// The pause tolerance of a native member that states none. `None` selects the pause that the lease covers.
    pub pause_tolerance: Option<Duration>,
    /// The highest version that this seed states and accepts.
    pub max_version: Version,
    /// The epoch above which a new cluster starts (`--first-epoch`). `None` selects the time in microseconds.
    pub first_epoch: Option<Epoch>,
    /// The Raft settings.
    pub raft: raft::Options,
    /// The way in which this seed probes members.
    pub probe_mode: ProbeMode,
    /// The listed seeds that the bootstrap does not wait for (`--bootstrap-without`).
    pub bootstrap_without: Vec<SeedEntry>,
    /// The IDs of the directories that may bootstrap without those seeds (`--directories`).
    pub directories: Vec<u64>,
    /// The cluster to recover from this seed alone (`--force-new-cluster`).
    pub force_new_cluster: Option<String>,
    /// The hosts from which this seed accepts seed changes and revocations.
    pub changes_from: ChangesFrom,
    /// Whether a peer needs a token to join a secure cluster.
    pub requires_tokens: bool,
    /// This seed's key, in a secure cluster.
    pub key: Option<SeedKey>,
    /// The authenticator for all connections.
    pub auth: Authenticator,
}

impl Options {
    /// Creates the options of a seed without a key, and with the default timeouts.
    pub fn new(
        own: SeedEntry,
        address: Address,
        list: Vec<SeedEntry>,
        data: PathBuf,
        journal: EventLogOptions,
    ) -> Self {
        Options {
            own,
            address,
            list,
            data,
            journal,
            config: String::new(),
            http: None,
            http_monitor: None,
            dns: None,
            consul: None,
            patience: Timeouts::default(),
            lease: Duration::ZERO,
            pause_tolerance: None,
            max_version: Version::LATEST,
            first_epoch: None,
            raft: raft::Options::default(),
            probe_mode: ProbeMode::Sockets,
            bootstrap_without: Vec::new(),
            directories: Vec::new(),
            force_new_cluster: None,
            changes_from: ChangesFrom::Host,
            requires_tokens: true,
            key: None,
            auth: Authenticator::default(),
        }
    }
}

/// Builds the core's configuration from the options and the store. Request IDs start at `requests_from`.
pub(super) fn core_config(
    options: &Options,
    identity: Identity,
    seeds: &BTreeMap<SeedId, SeedEntry>,
    store: &Store,
    requests_from: u64,
) -> Config {
    Config {
        id: identity.id,
        address: options.address,
        seeds: seeds.iter().map(|(id, seed)| (*id, seed.to_string())).collect(),
        directory_id: identity.directory_id,
        cluster: store.history().map(|history| history.cluster),
        requests_from,
        patience: options.patience,
        lease: options.lease,
        pause_tolerance: options.pause_tolerance,
        max_version: options.max_version,
        printed: store.committed_index(),
        started: wall(),
        keys: Keys {
            own: options.key.clone(),
            listed: seeds.iter().filter_map(|(id, seed)| Some((*id, key_in(&options.list, seed)?))).collect(),
            requires_tokens: options.requires_tokens,
        },
    }
}

/// Returns the key that the seed list has for the address of `seed`.
fn key_in(list: &[SeedEntry], seed: &SeedEntry) -> Option<PublicKey> {
    list.iter().find(|listed| listed.to_string() == seed.to_string())?.key
}
