//! The owners and modes of files. Windows leaves access control to the directory, so there the checks always pass.

use std::fs::{File, Metadata};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// A file for other programs, such as a hosts file. The umask decides who may read a new file. An existing file keeps
    /// its owner, its group and its mode.
    All,
    /// A private file. It has mode 0600, whatever mode it had before. An existing file keeps its owner.
    Owner,
    /// A key or a token. It is private too, but a file that root shares with only a service's group keeps its mode.
    Service,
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

/// Gives the private file `new` the owner, the group and the mode that `readers` takes from the file `old` in `directory`.
///
/// Fails with `PermissionDenied` if a file for all readers would lose some, because this process may not set its owner.
#[cfg(unix)]
pub(super) fn inherit_access(
    new: &File,
    old: &Metadata,
    directory: &Path,
    readers: Readers,
) -> io::Result<()> {
    // In a directory such as /tmp, any user could have created the old file in order to be given the secret.
    if readers != Readers::All && directory.metadata()?.mode() & 0o002 != 0 {
        return Ok(());
    }
    let has_group = fchown(new, None, Some(old.gid())).is_ok();
    let keeps_mode = match readers {
        Readers::All => true,
        Readers::Owner => false,
        Readers::Service => has_group && old.uid() == 0 && !is_exposed(old.uid(), old.mode()),
    };
    if keeps_mode {
        // Some file systems, such as FAT and SMB shares, have one fixed mode and reject any other.
        let _ = new.set_permissions(PermissionsExt::from_mode(old.mode() & 0o777));
    }
    let has_owner = fchown(new, Some(old.uid()), None).is_ok();
    let keeps_readers = (has_owner && (has_group || old.mode() & 0o040 == 0)) || old.mode() & 0o004 != 0;
    if readers == Readers::All && !keeps_readers {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(())
}

/// Does nothing, because a new file inherits its directory's permissions.
#[cfg(not(unix))]
pub(super) fn inherit_access(_: &File, _: &Metadata, _: &Path, _: Readers) -> io::Result<()> {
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
