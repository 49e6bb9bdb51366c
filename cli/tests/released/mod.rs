//! Compatibility guards: what the last release offered still works. `testing/released/README.md` has the map.

mod arguments;
mod broadcasts;
mod candidates;
#[cfg(feature = "dns")]
mod dns;
mod events;
mod failures;
mod features;
mod http;
mod log;
mod metrics;
mod problems;
mod team;
mod transcript;
mod up;
