//! Opens a log file, keeps it from other users, and keeps the default one within its size limit.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use super::access::open_without_waiting;
use super::private::{PRIVATE_MODE, limit_mode};
use super::replace::regular_target;

/// The start of the name of the default log files. Only these have a size limit, because operators do not configure
/// log rotation for files that they did not request.
const BOUNDED_PREFIX: &str = "outputfile_";

/// The size at which a default log file is rotated, in bytes.
const BOUNDED_BYTES_MAX: u64 = 64 << 20;

/// The mode of this process's log files.
static MODE: AtomicU32 = AtomicU32::new(PRIVATE_MODE);

/// Sets the mode of the log files that this process creates from now on. The default is 0600.
pub fn set_log_mode(mode: u32) {
    MODE.store(mode, Ordering::Relaxed);
}

/// Opens a log file for appending, and creates it if necessary. All users lose the access that the mode does not give them.
pub(in crate::net) fn open_log(path: &Path) -> io::Result<File> {
    // As a reader of its own FIFO, the node can start before the collector and outlast the collector's restarts.
    #[cfg(unix)]
    if fs::canonicalize(path)
        .and_then(fs::metadata)
        .is_ok_and(|metadata| std::os::unix::fs::FileTypeExt::is_fifo(&metadata.file_type()))
        && let Ok(fifo) = File::options().read(true).write(true).open(path)
    {
        return Ok(fifo);
    }
    if let Ok(Some(target)) = regular_target(path) {
        let mode = MODE.load(Ordering::Relaxed);
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        // The file usually exists. The next call reports any other error.
        let created = options.write(true).create_new(true).open(&target);
        // The umask must not reduce a mode that the operator has chosen.
        #[cfg(unix)]
        let created =
            created.and_then(|file| file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode)));
        drop(created);
        limit_mode(&target, mode);
        limit_mode(&older_log(path), mode);
    }
    open_without_waiting(path)
}

/// Returns whether two descriptors lead to the same file, pipe or terminal. On Windows it returns `false`.
pub(in crate::net) fn is_same_file(one: &File, other: &File) -> bool {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let identity = |file: &File| file.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
        identity(one).is_some_and(|one| Some(one) == identity(other))
    }
    #[cfg(not(unix))]
    {
        let _ = (one, other);
        false
    }
}

/// Returns the file that keeps the older lines of the default log file `path`.
pub fn older_log(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".1");
    name.into()
}

/// If `file` is a default log file and has reached its limit, moves its lines to [`older_log`].
///
/// The file is copied and truncated, because `tail -f` would keep following a renamed file. It is truncated even if
/// the copy fails, as on a full disk.
pub(in crate::net) fn rotate_if_full(file: &File, path: &Path) -> io::Result<()> {
    let is_bounded = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(BOUNDED_PREFIX));
    if !is_bounded || file.metadata()?.len() < BOUNDED_BYTES_MAX {
        return Ok(());
    }
    // If another program has renamed the file, the lines are that program's to keep.
    let Ok(named) = File::options().write(true).open(path) else { return Ok(()) };
    if named.metadata()?.len() < BOUNDED_BYTES_MAX {
        return Ok(());
    }
    let _ = fs::remove_file(older_log(path));
    let copied = fs::copy(path, older_log(path));
    named.set_len(0)?;
    copied.map(drop)
}
