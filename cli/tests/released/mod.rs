//! Compatibility guards: what the releases offered and stored still works. `released/README.md` has the map.

mod arguments;
mod broadcasts;
mod candidates;
#[cfg(feature = "dns")]
mod dns;
mod events;
mod extension;
mod failures;
mod features;
mod http;
mod log;
mod metrics;
mod migration;
mod paths;
mod registrations;
mod stores;
mod team;
mod tools;
mod transcript;
mod up;
