//! The HTTP API, which seeds and peers both serve.
//!
//! `connections` accepts connections and enforces the limits. `phase` answers while the node is starting, and then
//! passes each request to the router that `server` builds. The OpenAPI document is generated from the same routes, so
//! the doc comments of handlers and `*Json` types are public text. So are their names,
//! unless `#[schema(as = ...)]` gives a type its released schema name.
//!
//! Every API request passes the checks in `access`. A handler answers from the node's own view in `KnownMembers`, or
//! queries the seeds through `seed_client` for history, evidence and status. Errors use the RFC 9457 format of
//! `problem`.
//!
//! A slow client cannot block the node. The server runs in its own threads (`priority`), limits its connections, and applies timeouts
//! to reads (`body`) and writes (`connections`).

pub(crate) mod access;
pub(crate) mod agreement;
pub(crate) mod attachments;
pub(crate) mod body;
pub(crate) mod candidates;
pub(crate) mod certificate;
mod client;
pub(crate) mod connections;
pub(crate) mod deaths;
pub(crate) mod elections;
pub(crate) mod epochs;
pub(crate) mod events;
pub(crate) mod fuzz;
mod history;
pub(crate) mod instances;
mod login;
pub(crate) mod long_poll;
mod long_reads;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod metrics;
mod named_reader;
pub(crate) mod orders;
pub(crate) mod overlay;
pub(crate) mod own_state;
pub(crate) mod phase;
pub(crate) mod priority;
pub(crate) mod problem;
mod problems;
pub(crate) mod prometheus;
pub(crate) mod proxies;
pub(crate) mod recent_topics;
mod refusals;
pub(crate) mod registrations;
pub(crate) mod reload;
pub(crate) mod seed_client;
pub(crate) mod seeds;
pub(crate) mod server;
pub(crate) mod services;
pub(crate) mod shard_groups;
pub(crate) mod shard_owners;
pub(crate) mod state;
pub(crate) mod tls;
pub(crate) mod versions;
