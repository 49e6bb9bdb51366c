//! What a node tells other programs: over HTTP, in files, and by running a command.
//!
//! Threads of their own do all of it, so that no reader takes the node's time. The node tells of its members once,
//! however many listen ([`KnownMembers`]); beside that it is asked for its numbers when somebody reads them. Who reads
//! slowly misses nothing and holds up nobody: each reader takes up what is new when it has taken the last, and one
//! that was away for long is told the whole view.
//!
//! `access` says who may read and write over HTTP.

mod access;
mod agreement;
mod ask;
mod bookmark;
mod confirmed;
mod content;
mod death_checkpoint;
mod death_command;
mod deaths;
mod epochs;
mod events;
mod follow;
mod handler;
mod hook_health;
mod impatient;
mod keeper;
mod kept_file;
mod known;
mod members;
mod metrics;
mod node;
mod number;
mod options;
mod orders;
mod outlets;
mod overlay;
mod page;
mod problem;
mod seeds;
mod server;
mod template;

pub use confirmed::when_confirmed;
pub use deaths::EvidenceJson;
pub use follow::follow_seed;
pub use known::KnownMembers;
pub use members::MemberJson;
pub use metrics::common_metric_catalog;
pub use node::{AskedNode, Later};
pub use number::{MetricDescription, Number, standard_metric_name};
pub use options::OutletArgs;
pub use outlets::Outlets;
