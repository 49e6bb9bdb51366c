//! Runs health checks: those of registrations, and those that `--health-check` writes.
//!
//! - `probe` is what a check tests, and gives each result its health.
//! - `network` is every check that connects to a target. `url` parses the target. `http`, `grpc` and `https` are its clients.
//! - `command` runs a shell command or a script. `survivors` delays a command whose earlier runs have left processes.
//! - `schedule` repeats a check, and `damping` turns the results into a health state that changes rarely.

mod command;
mod damping;
mod excerpt;
mod failure;
pub mod fuzz;
mod grpc;
mod http;
mod https;
mod network;
mod probe;
mod schedule;
mod survivors;
mod url;

use std::io;

use tokio::runtime::{Builder, Handle};

pub use failure::{CheckFailure, FailureKind};
pub use https::TlsOptions;
pub use network::{HttpRequest, NetworkCheck};
pub use probe::Target;
pub use schedule::{Outcome, Schedule, Scheduler};

/// Starts the thread for health checks, which runs until the process exits.
///
/// Starting a command can block, which on the node's thread would get the member removed. The thread
/// keeps the normal priority, so that a busy host does not make checks time out.
pub fn spawn_checks_thread() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("health-checks".to_owned());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}
