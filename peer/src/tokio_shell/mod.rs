//! Runs the peer's core on sockets and timers.
//!
//! One task (`node`) owns the core. It waits for input or the core's deadline, steps the core, and starts the resulting
//! effects. It never blocks on the network, the disk or the terminal. `console` reads stdin, `options` parses the
//! command line, `relocation` follows the host's address, and `api` serves the integrations. `programs` campaigns
//! for HTTP clients. `witnessed` and `state_dir` let another process prove this one's exit. `last_data` serves the view
//! that an earlier process has saved there.

#[cfg(feature = "cli")]
mod api;
#[cfg(feature = "cli")]
mod candidate;
mod console;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod fuzz;
#[cfg(feature = "cli")]
mod last_data;
mod metrics;
mod node;
#[cfg(feature = "cli")]
mod options;
#[cfg(feature = "cli")]
mod programs;
#[cfg(feature = "cli")]
mod registrations;
#[cfg(feature = "cli")]
mod relocation;
#[cfg(feature = "cli")]
mod services;
#[cfg(feature = "cli")]
mod state_dir;
#[cfg(feature = "cli")]
mod tags;
#[cfg(coterie_simulated)]
pub mod tap;
#[cfg(feature = "cli")]
mod view_backlog;
mod witnessed;
#[cfg(feature = "cli")]
mod wrapped;

pub use coterie_common::ServiceError;
pub use metrics::metric_catalog;
pub use node::{
    CampaignHandle, Candidacies, CandidacyHandle, CandidacyState, ChangeSource, EVENT_TARGET, Elections,
    Handle, Options, PeerEvent, PeerStatus, SeedContact, Services, ShardHandle, ShardState, TopicWatch,
    Topics, WATCHED_TOPICS_MAX, start, start_since,
};
pub use witnessed::keep_witness;
#[cfg(feature = "cli")]
pub use {
    api::start_integrations,
    candidate::ShardGroupArg,
    options::{MemberArgs, PeerArgs, PreparedPeer, main, parse_election},
    state_dir::statement_of_ended_peer,
    tags::parse_tag,
};
