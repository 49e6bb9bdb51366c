//! What a node tells other programs: over HTTP, in files, and by running a command.
//!
//! Threads of their own do all of it, so that no reader takes the node's time. The node tells of its members once,
//! however many listen ([`KnownMembers`]); beside that it is asked for its numbers when somebody reads them. Who reads
//! slowly misses nothing and holds up nobody: each reader takes up what is new when it has taken the last, and one
//! that was away for long is told the whole view.
//!
//! `access` says who may read and write over HTTP.

mod confirmed;
mod cursor;
mod files;
mod follow;
mod hooks;
mod http;
mod known;
mod metric;
mod node;
mod options;
mod runtime;
mod ui;

pub use confirmed::when_confirmed;
pub use follow::follow_seed;
pub use http::deaths::EvidenceJson;
pub use http::members::MemberJson;
pub use http::metrics::common_metric_catalog;
pub use known::KnownMembers;
pub use metric::{MetricDescription, Number, standard_metric_name};
pub use node::{AskedNode, Later};
pub use options::OutletArgs;
pub use runtime::Outlets;
