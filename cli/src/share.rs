//! `coterie share`: makes a directory writable by all users.
//!
//! The container image contains only this program. So the program itself prepares the host directory to which
//! unprivileged containers write their logs.

use std::fs;
use std::path::Path;

use coterie_common::net::Failure;

/// Creates `directory` if necessary and makes it writable by all users.
pub fn run(directory: &Path) -> Result<(), Failure> {
    let named = |e: std::io::Error| Failure::running(format!("{}: {e}", directory.display()));
    fs::create_dir_all(directory).map_err(named)?;
    open_to_everybody(directory).map_err(named)
}

#[cfg(unix)]
fn open_to_everybody(directory: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    /// Full access for all users. The sticky bit is off, so that the host's user can delete the files.
    const EVERYBODY: u32 = 0o777;
    fs::set_permissions(directory, fs::Permissions::from_mode(EVERYBODY))
}

/// Does nothing. Without Unix modes, a directory inherits its parent's permissions.
#[cfg(not(unix))]
fn open_to_everybody(_directory: &Path) -> std::io::Result<()> {
    Ok(())
}
