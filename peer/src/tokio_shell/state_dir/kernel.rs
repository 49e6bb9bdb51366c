//! Names a lock so that a successor can check that the same kernel has kept it.
//!
//! A copy of a lock file, or a new file at its path, can be locked while the first peer runs. Either has another inode or
//! device. A network file system can lose the lock of a live process.

use std::fs::File;

/// Returns the ID of this boot, and the identity of `file`. Fails if a lock on that file proves nothing.
#[cfg(target_os = "linux")]
pub(super) fn name_lock(file: &File) -> Result<String, String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.map_err(|error| format!("cannot read the ID of this boot: {error}"))?;
    if !coterie_common::net::platform::is_on_local_file_system(file) {
        return Err("the directory is not on a local file system".to_owned());
    }
    Ok(format!("{} {}", boot.trim(), name_file(file).ok_or("cannot read the lock file's inode")?))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn name_lock(_: &File) -> Result<String, String> {
    Err("only Linux proves the exit of a process".to_owned())
}

/// Returns the device and the inode of `file`. No other file gets them while a process has it open.
#[cfg(unix)]
pub(super) fn name_file(file: &File) -> Option<String> {
    use std::os::unix::fs::MetadataExt;

    file.metadata().ok().map(|it| format!("{}:{}", it.dev(), it.ino()))
}

#[cfg(not(unix))]
pub(super) fn name_file(_: &File) -> Option<String> {
    None
}
