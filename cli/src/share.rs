//! `coterie share`: makes a directory writable by all users.
//!
//! The container image contains only this program. So the program itself prepares the host directory to which
//! unprivileged containers write their logs.

use std::fs;
use std::path::Path;

use coterie_common::net::Failure;

/// Creates `directory` if necessary and makes it writable by all users.
pub(crate) fn run(directory: &Path) -> Result<(), Failure> {
    let named = |e: std::io::Error| Failure::running(format!("{}: {e}", directory.display()));
    fs::create_dir_all(directory).map_err(named)?;
    make_world_writable(directory).map_err(named)
}

#[cfg(unix)]
fn make_world_writable(directory: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    /// Full access for all users. The sticky bit is off, so that the host's user can delete the files.
    const WORLD_WRITABLE: u32 = 0o777;
    fs::set_permissions(directory, fs::Permissions::from_mode(WORLD_WRITABLE))
}

/// Does nothing. Without Unix modes, a directory inherits its parent's permissions.
#[cfg(not(unix))]
fn make_world_writable(_directory: &Path) -> std::io::Result<()> {
    Ok(())
}
