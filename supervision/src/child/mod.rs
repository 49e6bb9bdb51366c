//! Runs a command so that none of its processes outlives this one. `coterie lead`, `peer -- COMMAND` and health checks use it.
//!
//! The *wrapper* is this process. Its child is the *supervisor*, whose child is the *command*. The command leads a session
//! and a process group of its own. On Linux, the supervisor adopts the command's orphans, so every descendant stays below
//! it. It kills them all on the wrapper's order, at the wrapper's deadline, and when the wrapper dies. If the supervisor
//! dies, the wrapper adopts and kills them.
//!
//! The supervisor of `coterie lead` is also the wrapper's *witness*: it reports to the seeds when the wrapper and all
//! those processes have ended.
//!
//! The supervisor is this program again, so its `main` function must begin with [`run_helper`].

#[cfg(unix)]
mod descendants;
#[cfg(unix)]
mod dispatch;
#[cfg(unix)]
#[doc(hidden)]
pub mod fuzz;
#[cfg(unix)]
mod helper;
#[cfg(unix)]
mod init;
#[cfg(unix)]
mod launcher;
#[cfg(unix)]
mod link;
#[cfg(unix)]
mod orphans;
#[cfg(not(unix))]
mod plain_script;
#[cfg(unix)]
mod protocol;
#[cfg(unix)]
mod reaper;
#[cfg(unix)]
mod script;
#[cfg(unix)]
mod signals;
#[cfg(unix)]
mod supervisor;
#[cfg(unix)]
mod tree;
mod unkillable;
#[cfg(unix)]
mod witness;

use std::process::ExitCode;

use coterie_common::net::Failure;
use coterie_common::net::process::exit;

#[cfg(not(unix))]
pub(crate) use plain_script::Script;
#[cfg(unix)]
pub(crate) use script::Script;
pub use unkillable::{Unkillable, watch_unkillable};
#[cfg(unix)]
pub use {
    dispatch::run_helper,
    init::{Terminal, run_as_init},
    launcher::{Launcher, check_program},
    orphans::{is_init, reap_orphans},
    reaper::shell_status,
    rustix::process::Signal,
    signals::{Request, Signals, suspend},
    tree::{Outcome, StatementSender, Tree},
};

/// What a supervisor writes into a peer's file when all processes of the command have ended.
pub const ENDED_MARK: &[u8] = b"coterie command ended\n";

/// Returns `None`, because only Unix systems have helper processes.
#[cfg(not(unix))]
pub fn run_helper() -> Option<ExitCode> {
    None
}

/// Does nothing, because only Unix systems have zombies.
#[cfg(not(unix))]
pub fn reap_orphans() {}

/// The processes of a command that receive a forwarded signal or the stop signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum KillMode {
    /// All the command's processes get the stop signal, and its process group gets the other signals
    Group,
    /// Only the command, which stops its own workers; the final SIGKILL still reaches all processes
    Mixed,
}

/// Flushes the diagnostics, and returns the status or the failure's exit code. `name` precedes an error.
pub fn exit_with(name: &str, result: Result<u8, Failure>) -> ExitCode {
    let status = result.as_ref().ok().copied();
    let code = exit(name, result.map(drop));
    status.map_or(code, ExitCode::from)
}
