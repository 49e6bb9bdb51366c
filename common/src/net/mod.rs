//! The operating-system half of the crate: sockets, TLS, probes, the event log, options and process setup.

#[cfg(feature = "cli")]
pub mod arguments;
pub mod auth;
#[cfg(feature = "tls")]
mod certificate;
pub mod check;
pub mod connection;
pub mod departures;
pub mod diagnostics;
pub mod dial;
pub mod event_log;
mod exit;
pub mod icmp;
pub mod key_file;
pub mod limiter;
pub mod listener;
pub mod notify;
pub mod observer;
#[cfg(feature = "cli")]
pub mod options;
mod outbox;
pub mod own_address;
#[cfg(feature = "tls")]
mod plain;
pub mod platform;
pub mod ports;
pub mod probe;
#[cfg(feature = "cli")]
pub mod process;
pub mod request;
pub mod resolve;
pub mod resources;
pub mod seed_source;
mod sink;
pub mod startup;
pub mod stream;
#[cfg(feature = "cli")]
mod subscriber;
pub mod task;
pub mod tcp;
pub mod terminal;
mod timer;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "cli")]
pub mod token_file;
pub mod variables;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use auth::{Authenticator, Identity};
pub use event_log::{EventLog, EventLogOptions};
pub use exit::Failure;
pub use outbox::{ConnectionEvent, Outbox, Overflow};
pub use probe::Prober;
pub use stream::Stream;
pub use timer::Timer;

/// The earlier name of [`event_log`].
#[deprecated = "use `event_log`"]
pub mod journal {
    pub use super::event_log::{EventLogOptions as JournalOptions, Events, Format};
}

/// The earlier path of [`Failure`]. The rest of this module needs the feature `cli`.
#[cfg(not(feature = "cli"))]
pub mod process {
    pub use super::Failure;
}

/// The earlier name of [`EventLogOptions`].
#[deprecated = "use `EventLogOptions`"]
pub type JournalOptions = EventLogOptions;

/// Locks `mutex`, even if a thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
