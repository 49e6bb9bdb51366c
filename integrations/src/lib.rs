//! Exposes a node to other programs: an HTTP API, a web page, DNS, Consul's API, generated files and shell commands.
//!
//! The integrations run in their own threads, so readers do not slow the node. The node publishes each view change once
//! to [`KnownMembers`], however many readers there are. Metrics are collected only when they are scraped.
//!
//! A slow reader blocks neither the node nor other readers. It reads the changes at its own pace, and gets the whole
//! view if it falls too far behind.
//!
//! A seed or peer implements `NodeApi`. `http::access` defines which HTTP clients may read and write.

mod candidates;
mod confirmed;
mod consul;
mod cursor;
pub mod dns;
mod files;
mod follow;
#[doc(hidden)]
pub mod fuzz;
mod history;
mod hooks;
mod http;
mod known;
mod listen_address;
mod long_lists;
mod memory;
mod message_history;
mod metrics;
mod node;
mod node_future;
#[cfg(any(feature = "consul", feature = "dns"))]
mod node_names;
mod options;
mod program;
mod registrations;
mod runtime;
mod security;
mod seed_topics;
mod steps;
mod ui;
mod versions;

// Linking this crate resets the state that the unit tests inherit.
#[cfg(test)]
use coterie_test_support as _;

pub use candidates::{
    CandidateApi, CandidateError, CandidateEvent, CandidateRequest, CandidateTarget, CandidateTimes, Holding,
    StoppedWork,
};
pub use confirmed::query_confirmation_times;
pub use consul::open_services_directory;
pub use coterie_common::health::metric::{Metric, MetricDescription};
pub use follow::follow_seed;
pub use history::{HistoryJson, parse_time};
pub use hooks::command::RunningHooks;
pub use http::deaths::EvidenceJson;
pub use http::elections::{ElectionJson, ElectionsJson};
pub use http::members::MemberJson;
pub use http::seeds::DrainJson;
pub use http::services::ServicesJson;
pub use http::shard_groups::{ShardGroupJson, ShardGroupsJson};
pub use http::shard_owners::{ShardOwnersJson, ShardSelection};
pub use known::KnownMembers;
pub use listen_address::parse_listen_address;
pub use memory::tags_memory;
pub use message_history::MessageHistory;
pub use metrics::common_metric_catalog;
pub use node::{KnownTopic, NodeApi};
pub use node_future::NodeFuture;
pub use options::IntegrationArgs;
pub use registrations::{
    ConfiguredService, InstanceHost, Registrations, RegistrationsFile, ServicesDirectory, ShortCheck,
    parse_check_time,
};
pub use runtime::Integrations;
pub use seed_topics::SeedTopics;
pub use versions::{BuildJson, NodeBuild, SurveyScope, VersionSurvey};
