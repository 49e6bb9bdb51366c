//! A peer of a Coterie cluster.
//!
//! [`core`] is a deterministic state machine that turns inputs into effects. [`tokio_shell`], behind the feature `net`,
//! performs those effects with sockets and timers.

pub mod core;
#[cfg(feature = "net")]
pub mod tokio_shell;
