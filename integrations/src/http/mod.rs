//! The HTTP API.

pub(crate) mod access;
pub(crate) mod agreement;
pub(crate) mod content;
pub(crate) mod deaths;
pub(crate) mod epochs;
pub(crate) mod events;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod orders;
pub(crate) mod overlay;
pub(crate) mod problem;
pub(crate) mod seed_client;
pub(crate) mod seeds;
pub(crate) mod server;
pub(crate) mod write_timeout;
