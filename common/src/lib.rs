//! The types, wire formats, limits and networking that seeds and peers share.
//!
//! The modules form layers, listed here from the lowest:
//!
//! 1. [`base`]: addresses, time, limits, versions and encodings.
//! 2. [`identity`]: members, seeds, clusters and their keys.
//! 3. [`detection`]: probes, round trips and timeouts.
//! 4. [`state`]: views, services, elections and shard groups.
//! 5. [`access`]: tokens and scopes.
//! 6. [`wire`]: the messages and their encodings.
//! 7. [`health`]: warnings, problems and metrics.
//! 8. `net`: sockets, TLS, the event log, command-line options and signals. Only the shells and tools use it.
//!
//! Only `net` does I/O, so the deterministic cores can use the others. Everything that touches the operating system,
//! including the system clock in `base::clock`, requires the `net` feature.

pub mod access;
pub mod base;
pub mod detection;
pub mod health;
pub mod identity;
#[cfg(feature = "net")]
pub mod net;
pub mod state;
pub mod wire;

// Linking this crate resets the state that the unit tests inherit.
#[cfg(test)]
use coterie_test_support as _;

pub use access::scope::{Amounts, Pattern, Quota, Scope};
pub use access::token::{
    OperatorRights, Restriction, Rights, Token, TokenId, TokenRecord, TokenRenewals, TokenSummary,
};
pub use base::address::Address;
pub use base::backoff::Backoff;
pub use base::clock::{Instant, Timestamp, WallClock};
pub use base::extensions::Extensions;
pub use base::histogram::Histogram;
pub use base::log_event::{EventLine, Role, Value};
pub use base::majority::majority;
pub use base::rng::SeededRng;
pub use base::version::{Build, Version, VersionRange};
pub use detection::budget::Allowance;
pub use detection::confirmed::ConfirmedDeaths;
pub use detection::finding::{Certainty, Finding, HostEvidence};
pub use detection::local_health::LocalHealth;
pub use detection::probe::{Effort, PROBE_CONNECTIONS, PendingProbe, ProbeOrder, ProbeTarget};
pub use detection::probe_table::{ProbeTable, RunningProbe};
pub use detection::timeouts::{ProbeConditions, Timeouts};
pub use health::warnings::Warnings;
pub use identity::key::{PublicKey, SecretKey, Signature};
pub use identity::key_change::{KeyChange, SeedKey};
pub use identity::member::{Epoch, Incarnation, Member, MemberId, RunId, Tags, Wire, format_tags, tag_bytes};
pub use identity::proof::Proof;
pub use state::election::{Campaign, CampaignUpdate, KnownLeaders, Leaders};
pub use state::program::Program;
pub use state::rejection::{RejectReason, Rejection};
pub use state::service::{
    Advertisement, Availability, Catalog, CatalogUpdate, ConsulFields, Endpoint, Health, HealthReasons,
    InstanceChanges, InvalidServiceName, MemberInstanceChanges, MemberInstances, PendingCatalog, Service,
    ServiceError, ServiceInstance, ServiceUpdate, TaggedAddress, check_catalog_name, check_instance_totals,
    check_instances, check_service_name, differing_ids, differing_instances, find_instance, health_reason,
};
pub use state::view::{Change, Ended, Ending, Event, Past, Tally, View};
pub use wire::message::Message;
pub use wire::message::history;
