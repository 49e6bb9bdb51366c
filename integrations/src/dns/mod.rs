//! An authoritative DNS server for the names of services, members and leaders.
//!
//! `listener` receives packets and `responder` answers each one from the node's current state. hickory decodes the
//! requests and encodes the records. Its `Server` is not used, because it has no limit on TCP connections.
//!
//! The options and the counters exist without the feature `dns`, so that every build has the same flags and metrics.

#[cfg(feature = "dns")]
mod addresses;
#[cfg(feature = "dns")]
mod client;
mod counters;
#[cfg(feature = "dns")]
pub(crate) mod fuzz;
#[cfg(feature = "dns")]
mod listener;
#[cfg(feature = "dns")]
mod names;
mod options;
mod preference;
#[cfg(feature = "dns")]
mod responder;
#[cfg(feature = "dns")]
mod response;
#[cfg(feature = "dns")]
mod services;
#[cfg(test)]
#[cfg(feature = "dns")]
mod tests;
#[cfg(feature = "dns")]
mod truncation;
#[cfg(feature = "dns")]
mod udp;
#[cfg(feature = "dns")]
mod zones;

#[cfg(feature = "dns")]
pub use client::{service_ports, service_query};
pub(crate) use counters::DnsCounters;
#[cfg(feature = "dns")]
pub(crate) use listener::DnsServer;
pub(crate) use options::DnsArgs;
#[cfg(not(feature = "dns"))]
pub(crate) use options::DnsServer;
#[cfg(feature = "dns")]
pub use responder::{Responder, Transport};
