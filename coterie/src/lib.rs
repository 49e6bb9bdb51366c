#![doc = include_str!("../README.md")]

mod changes;
mod death_cursor;
mod deaths;
#[cfg(feature = "tower")]
mod discover_endpoints;
mod election;
mod error;
pub mod evidence;
mod feed;
mod instances;
mod join;
mod member;
mod messages;
mod node_config;
#[cfg(feature = "seed")]
mod seed;
mod services;
mod shard_group;
mod shards;
#[cfg(all(feature = "testing", coterie_simulated))]
mod simulated;
#[cfg(feature = "testing")]
pub mod testing;
mod thread;

pub use changes::{Changes, ViewChange, ViewEvent};
pub use coterie_common::detection::presets::NetworkKind;
pub use coterie_common::health::metric::{Metrics, Sample};
pub use coterie_common::state::rendezvous::{Assignment, InvalidShardCount, Shards};
pub use coterie_common::state::service::{
    Advertisement, Catalog, Endpoint, Health, InvalidServiceName, Service, ServiceInstance,
    check_service_name,
};
pub use coterie_common::wire::message::ClusterId;
pub use coterie_common::{
    Address, Certainty, Epoch, Incarnation, Member, MemberId, Program, RunId, Tags, View, Wire,
};
pub use coterie_peer::core::{LossReason, MissCause, Missed};
pub use coterie_peer::tokio_shell::ChangeSource;
pub use deaths::{DeathEvent, Deaths};
#[cfg(feature = "tower")]
pub use discover_endpoints::DiscoverEndpoints;
pub use election::{Election, Leader, LeaderChanges, Leadership};
pub use error::Error;
pub use join::{Join, join};
pub use member::LocalMember;
pub use messages::{Delivery, Messages};
#[cfg(feature = "seed")]
pub use seed::{LocalSeed, StartSeed, seed};
pub use services::CatalogChanges;
pub use shard_group::{Candidacy, OwnerChanges, Shard, ShardGroup, ShardOwner, ShardOwners};
pub use shards::{ShardEvent, ShardEvents};
