//! What a running program needs: options, its own address, key files, logs, signals and systemd's notifications.

#[cfg(feature = "cli")]
pub mod arguments;
pub mod cpu_watch;
pub mod diagnostics;
#[cfg(feature = "cli")]
mod duration;
pub mod event_log;
pub mod key_file;
pub mod notify;
#[cfg(feature = "cli")]
pub mod options;
pub mod own_address;
#[cfg(feature = "cli")]
pub mod process;
pub mod resources;
mod sink;
pub mod startup;
pub mod storage_watch;
#[cfg(feature = "cli")]
mod subscriber;
pub mod switch;
pub mod terminal;
pub mod token_file;
pub mod variables;
