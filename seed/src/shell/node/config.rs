//! Builds the core's configuration.

use std::collections::BTreeMap;

use coterie_common::clock::wall;
use coterie_common::message::SeedId;
use coterie_common::seed_list::SeedEntry;

use super::Options;
use super::seed_set::key_in;
use crate::core::{Config, Keys};
use crate::raft::Store;
use crate::raft::store::Identity;

/// Builds the core's configuration from the options and the store. Request IDs start at `requests_from`.
pub(super) fn core_config(
    options: &Options,
    identity: Identity,
    seeds: &BTreeMap<SeedId, SeedEntry>,
    (store, requests_from): (&Store, u64),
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
        printed: store.committed_index(),
        started: wall(),
        keys: Keys {
            own: options.key.clone(),
            listed: seeds.iter().filter_map(|(id, seed)| Some((*id, key_in(&options.list, seed)?))).collect(),
            requires_tokens: options.requires_tokens,
        },
    }
}
