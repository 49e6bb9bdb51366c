//! The seed on sockets, timers and a disk.
//!
//! One task owns the core: it waits for what arrives and for the core's deadline, steps the core, and starts what the
//! core wants done. It never waits for network or terminal, and for the disk only where a new seed takes its seat,
//! before its log begins, and where its directory is found to be a copy, before it ends. `node` is that task, `mesh`
//! the way to the other seeds, `replication` what their logs say to each other, `options` what was typed, `asked` what
//! is answered over HTTP, `successor` going on without a lost majority.

#[cfg(feature = "cli")]
mod asked;
mod mesh;
#[cfg(feature = "cli")]
mod metrics;
mod node;
#[cfg(feature = "cli")]
mod options;
mod replication;
mod successor;
#[cfg(coterie_simulated)]
pub mod tap;

#[cfg(feature = "cli")]
pub use metrics::metric_catalog;
pub use node::{ChangesFrom, Handle, Options, ProbeMode, run, start, start_on};
#[cfg(feature = "cli")]
pub use options::{SeedArgs, main};
