//! Runs a command as a child that cannot outlive this process. `coterie lead` and `peer -- COMMAND` use it.
//!
//! Three processes take part. The *wrapper* is this process. The *command* is its child, and leads a session and a process
//! group of its own. The *supervisor* is another child, which kills that group if the wrapper dies or misses a deadline.
//! The command starts as a *launcher*, which pauses until the supervisor knows the group. The command therefore never
//! runs unsupervised. The supervisor of `coterie lead` is also the wrapper's *witness*: it reports to the seeds when the
//! wrapper and all processes of its command have ended.
//!
//! The launcher and the supervisor are this program again, so its `main` function must begin with [`run_helper`].

#[cfg(unix)]
mod dispatch;
#[cfg(unix)]
#[doc(hidden)]
pub mod fuzz;
#[cfg(unix)]
mod group;
#[cfg(unix)]
mod helper;
#[cfg(unix)]
mod init;
#[cfg(unix)]
mod launcher;
#[cfg(unix)]
mod orphans;
#[cfg(unix)]
mod signals;
#[cfg(unix)]
mod supervisor;
#[cfg(unix)]
mod witness;

use std::process::ExitCode;

use coterie_common::net::Failure;
use coterie_common::net::process::exit;

#[cfg(unix)]
pub use {
    dispatch::run_helper,
    group::{Group, Progress},
    init::{Terminal, run_as_init},
    launcher::{Launcher, check_program},
    orphans::{is_init, reap_orphans},
    rustix::process::Signal,
    signals::{Request, Signals, suspend},
    supervisor::{StatementSender, Supervisor},
    witness::is_gone,
};

/// Returns `None`, because only Unix systems have helper processes.
#[cfg(not(unix))]
pub fn run_helper() -> Option<ExitCode> {
    None
}

/// Returns `false`, because only Unix systems have process groups.
#[cfg(not(unix))]
pub fn is_gone(_: u32) -> bool {
    false
}

/// Does nothing, because only Unix systems have zombies.
#[cfg(not(unix))]
pub fn reap_orphans() {}

/// The processes of a command that receive a forwarded signal or the stop signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum KillMode {
    /// Every process of the command's group
    Group,
    /// Only the command, which stops its own workers; the final SIGKILL still reaches the group
    Mixed,
}

/// Flushes the diagnostics, and returns the status or the failure's exit code. `name` precedes an error.
pub fn exit_with(name: &str, result: Result<u8, Failure>) -> ExitCode {
    let status = result.as_ref().ok().copied();
    let code = exit(name, result.map(drop));
    status.map_or(code, ExitCode::from)
}
