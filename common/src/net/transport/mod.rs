//! Connections between nodes: sockets, TLS, authentication, queues and probes.

pub mod auth;
#[cfg(feature = "tls")]
mod certificate;
pub mod connection;
pub mod dial;
pub mod fork;
#[cfg(feature = "tls")]
pub mod fuzz;
pub mod icmp;
pub mod limiter;
pub mod listener;
pub(super) mod marks;
mod meter;
pub(super) mod outbox;
#[cfg(feature = "tls")]
mod plain;
pub mod ports;
pub mod probe;
pub mod resolve;
pub mod stream;
pub mod tcp;
#[cfg(feature = "tls")]
mod tls;
pub(super) mod violation;
