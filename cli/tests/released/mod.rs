//! Compatibility guards: what the releases offered and stored still works. `released/README.md` has the map.

mod arguments;
#[cfg(feature = "dns")]
mod dns;
mod events;
mod extension;
mod features;
mod http;
mod log;
mod metrics;
mod migration;
mod paths;
mod stores;
mod tools;
mod up;
