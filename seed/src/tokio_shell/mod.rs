//! The seed's shell, which connects the core to sockets, timers and the disk.
//!
//! One task owns the core. It waits for an input or the core's deadline, steps the core and starts the resulting
//! effects. It never blocks on the network or the terminal. It blocks on the disk in two cases: a new seed stores its
//! ID and its first epoch before Raft starts, and a rejected seed marks its directory as a copy before it exits.
//!
//! - `node` is that task.
//! - `mesh` holds the connections to the other seeds, and `replication` holds Raft's connections. Both use `dial`.
//! - `config` defines a seed's configuration, and `options` builds it from the command line.
//! - `api` and `metrics` serve the HTTP API and the hooks.
//! - `successor` implements `--force-new-cluster`.

#[cfg(feature = "cli")]
mod api;
mod config;
mod dial;
mod mesh;
mod metrics;
mod node;
#[cfg(feature = "cli")]
mod options;
mod replication;
mod successor;
#[cfg(coterie_simulated)]
pub mod tap;
pub mod token_use;

pub use config::{ChangesFrom, Options, ProbeMode};
pub use metrics::metric_catalog;
pub use node::{Handle, run, start, start_listening, start_on};
#[cfg(feature = "cli")]
pub use options::{SeedArgs, main};
#[doc(hidden)]
pub use successor::{QUORUM_CHECK_TIME, find_ready_seed};
