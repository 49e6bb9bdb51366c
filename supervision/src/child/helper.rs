//! Starts this program again as a launcher or a supervisor.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use coterie_common::net::notify;
use coterie_common::net::process::DIES_WITH;

/// The first argument of each helper. It has the form of a flag, because a plain word could be a peer's host name.
pub(super) const LAUNCHER: &str = "--as-launcher";
pub(super) const SUPERVISOR: &str = "--as-supervisor";

/// Returns a command that runs this program.
pub(super) fn own_program() -> io::Result<Command> {
    // Linux's link still works after an upgrade has replaced the program's file.
    let link = PathBuf::from("/proc/self/exe");
    let mut command = Command::new(if link.exists() { link } else { std::env::current_exe()? });
    command.arg0("coterie").env_remove(DIES_WITH);
    Ok(command)
}

/// Returns a command that runs the helper that `flag` selects.
pub(super) fn helper(flag: &str) -> io::Result<Command> {
    let mut command = own_program()?;
    notify::hide_from(command.arg(flag));
    Ok(command)
}
