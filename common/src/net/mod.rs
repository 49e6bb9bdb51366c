//! The operating-system half of the crate: sockets, TLS, probes, the event log, options and process setup.

#[cfg(feature = "tls")]
mod certificate;
pub mod check;
pub mod connection;
pub mod departures;
pub mod diagnostics;
mod failure;
pub mod guard;
pub mod icmp;
pub mod journal;
pub mod key_file;
pub mod listener;
pub mod observer;
#[cfg(feature = "cli")]
pub mod options;
mod outbox;
#[cfg(feature = "tls")]
mod plain;
pub mod platform;
pub mod ports;
pub mod probe;
#[cfg(feature = "cli")]
pub mod process;
pub mod question;
pub mod resolve;
pub mod shortages;
mod sink;
pub mod stream;
#[cfg(feature = "cli")]
mod subscriber;
pub mod task;
pub mod tcp;
mod timer;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "cli")]
pub mod token_file;
pub mod visitors;

pub use connection::ConnectionEvent;
pub use failure::Failure;
pub use guard::{Guard, Whom};
pub use journal::{Journal, JournalOptions};
pub use outbox::{Outbox, Overflow};
pub use probe::Prober;
pub use stream::Stream;
pub use timer::Timer;
