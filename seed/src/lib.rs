//! A seed of a Coterie cluster.
//!
//! [`core`] is the deterministic state machine, which takes inputs and returns effects. [`raft`] replicates the log,
//! and [`tokio_shell`] performs the effects with sockets and timers. Both need the feature `net`.

pub mod core;
#[cfg(feature = "net")]
pub mod raft;
#[cfg(feature = "net")]
pub mod tokio_shell;
