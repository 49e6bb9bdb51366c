//! The operating-system half of the crate: sockets, TLS, probes, the event log, options and process setup.
//!
//! The source has three groups. `transport` uses neither of the others, and `client` uses only `transport`. `program` uses
//! both. Their modules are exported here.

mod client;
mod exit;
pub mod platform;
mod program;
pub mod task;
mod timer;
mod transport;
#[cfg(unix)]
pub mod witness;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use client::{
    check, departures, exit_report, failover, observer, own_host, problems, request, seed_failure,
    seed_source, snapshot,
};
#[cfg(feature = "cli")]
pub use program::{arguments, options, process};
pub use program::{
    cpu_watch, diagnostics, event_log, key_file, notify, own_address, resources, startup, storage_watch,
    switch, terminal, token_file, variables,
};
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use transport::fuzz;
pub use transport::{
    auth, connection, dial, fork, icmp, limiter, listener, ports, probe, resolve, stream, tcp,
};

pub use auth::{Authenticator, Identity};
pub use event_log::{EventLog, EventLogOptions};
pub use exit::Failure;
pub use probe::Prober;
pub use stream::Stream;
pub use timer::Timer;
pub use transport::outbox::{ConnectionEvent, Outbox, Overflow};
pub use transport::violation::Violation;

/// Locks `mutex`, even if a thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
