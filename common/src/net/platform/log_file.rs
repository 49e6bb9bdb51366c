//! Opens a log file, and keeps the default one within its size limit.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::access::open_without_waiting;

/// The start of the name of the default log files. Only these have a size limit, because operators do not configure
/// log rotation for files that they did not request.
const BOUNDED_PREFIX: &str = "outputfile_";

/// The size at which a default log file is rotated, in bytes.
const BOUNDED_BYTES_MAX: u64 = 64 << 20;

/// Opens a log file for appending, and creates it if necessary.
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
