//! Compatibility guards: what release ca2e877 offered and stored still works. `released/README.md` has the map.

mod arguments;
mod events;
mod http;
mod log;
mod metrics;
mod migration;
mod paths;
mod stores;
mod tools;
mod up;
