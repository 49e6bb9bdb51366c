//! Starts this program again as a supervisor.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use coterie_common::net::notify;
use coterie_common::net::process::DIES_WITH;

/// The supervisor's first argument. It has the form of a flag, because a plain word could be a peer's host name.
pub(super) const SUPERVISOR: &str = "--as-supervisor";

/// Whether this program's `main` function looks for that argument. Any other program would run a second time.
pub(super) static CAN_SUPERVISE: AtomicBool = AtomicBool::new(false);

/// Returns a command that runs this program, with `name` at the start of its command line.
pub(super) fn own_program(name: &str) -> io::Result<Command> {
    // Linux's link still works after an upgrade has replaced the program's file.
    let link = PathBuf::from("/proc/self/exe");
    let mut command = Command::new(if link.exists() { link } else { std::env::current_exe()? });
    command.arg0(name).env_remove(DIES_WITH);
    Ok(command)
}

/// Returns a command that runs a supervisor with the process name `name`.
pub(super) fn supervisor(name: &str) -> io::Result<Command> {
    if !CAN_SUPERVISE.load(Ordering::Relaxed) {
        return Err(io::Error::other(
            "this program cannot run commands; call `run_helper` first in its `main`",
        ));
    }
    let mut command = own_program(name)?;
    // In a group of its own, the supervisor is out of reach of signals for the wrapper's group.
    notify::hide_from(command.args([SUPERVISOR, name]).process_group(0));
    Ok(command)
}
