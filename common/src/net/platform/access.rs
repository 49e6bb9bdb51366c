//! The owners and modes of files. Windows leaves access control to the directory, so there the checks always pass.

use std::fs::{File, Metadata};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// The umask decides who may read a new file. An existing file keeps its mode.
    All,
    /// Only the owner may read a new file. An existing file keeps its mode, unless that gives access to all users.
    Owner,
}

/// Whether a new file can take the place of an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inherited {
    /// Everyone who should read the old file can read the new one.
    KeepsReaders,
    /// This process may not set the owner or the group, and the mode admits nobody else.
    #[cfg_attr(not(unix), allow(dead_code))]
    LocksOutReaders,
}

/// Returns the mode of a secret file if it admits more users than it should.
///
/// The group may read a file of root's. That is how Kubernetes presents a Secret and systemd a credential, and the
/// service cannot change it.
pub(in crate::net) fn exposed_mode(metadata: &Metadata) -> Option<u32> {
    #[cfg(unix)]
    return is_exposed(metadata.uid(), metadata.mode()).then_some(metadata.mode() & 0o777);
    #[cfg(not(unix))]
    {
        let _ = metadata;
        None
    }
}

#[cfg(unix)]
fn is_exposed(owner: u32, mode: u32) -> bool {
    // The execute bits give no access to a key.
    let forbidden = if owner == 0 { 0o026 } else { 0o066 };
    mode & forbidden != 0
}

/// Creates a file that only its owner may write. Fails if the file exists.
pub(super) fn public_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    options.mode(0o644);
    options.write(true).create_new(true).open(path)
}

/// Gives `new` the owner, the group and the mode of the file `old` in `directory`, as far as this process may.
#[cfg(unix)]
pub(super) fn inherit_access(
    new: &File,
    old: &Metadata,
    directory: &Path,
    readers: Readers,
) -> io::Result<Inherited> {
    let is_secret = readers == Readers::Owner;
    // In a directory such as /tmp, any user could have created the old file in order to be given the secret.
    if is_secret && directory.metadata()?.mode() & 0o002 != 0 {
        return Ok(Inherited::KeepsReaders);
    }
    let has_group = fchown(new, None, Some(old.gid())).is_ok();
    let is_narrowed = is_secret && (old.mode() & 0o007 != 0 || !has_group);
    let mode = if is_narrowed { 0o600 } else { old.mode() & 0o777 };
    // Some file systems, such as FAT and SMB shares, have one fixed mode and reject any other.
    let _ = new.set_permissions(PermissionsExt::from_mode(mode));
    let has_owner = fchown(new, Some(old.uid()), None).is_ok();
    let keeps_readers = (has_owner && (has_group || old.mode() & 0o040 == 0)) || mode & 0o004 != 0;
    Ok(if keeps_readers { Inherited::KeepsReaders } else { Inherited::LocksOutReaders })
}

/// Does nothing, because a new file inherits its directory's permissions.
#[cfg(not(unix))]
pub(super) fn inherit_access(_: &File, _: &Metadata, _: &Path, _: Readers) -> io::Result<Inherited> {
    Ok(Inherited::KeepsReaders)
}

/// Makes `file` private if all users may access it.
pub(super) fn restrict_access(file: &File) -> io::Result<()> {
    #[cfg(unix)]
    if file.metadata()?.mode() & 0o007 != 0 {
        file.set_permissions(PermissionsExt::from_mode(0o600))?;
    }
    #[cfg(not(unix))]
    let _ = file;
    Ok(())
}

/// Opens a file for appending, and creates it if necessary. Fails with `NotConnected` for a FIFO without a reader.
#[cfg(unix)]
pub(super) fn open_without_waiting(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::FileTypeExt;

    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

    // A socket cannot be opened by name, and stdout is a socket under systemd. Nor can a pipe of another user.
    match path.to_str() {
        Some("/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1") => return super::stdout_without_buffer(),
        Some("/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2") => return super::stderr_without_buffer(),
        Some(_) | None => {}
    }
    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let file = File::options().create(true).append(true).custom_flags(flags).open(path).map_err(|error| {
        let is_fifo = path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
        if is_fifo && error.raw_os_error() == Some(rustix::io::Errno::NXIO.raw_os_error()) {
            io::Error::new(io::ErrorKind::NotConnected, "no process reads this FIFO")
        } else {
            error
        }
    })?;
    fcntl_setfl(&file, fcntl_getfl(&file)? - OFlags::NONBLOCK)?;
    Ok(file)
}

/// Opens a file for appending, and creates it if necessary.
#[cfg(not(unix))]
pub(super) fn open_without_waiting(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn group_may_read_only_a_secret_of_root() {
        for (owner, mode) in [(1_000, 0o600), (1_000, 0o400), (0, 0o600), (0, 0o440), (0, 0o640), (0, 0o550)]
        {
            assert!(!is_exposed(owner, mode), "{owner} {mode:o}");
        }
        for (owner, mode) in [(1_000, 0o640), (1_000, 0o604), (0, 0o660), (0, 0o644), (0, 0o442)] {
            assert!(is_exposed(owner, mode), "{owner} {mode:o}");
        }
    }
}
