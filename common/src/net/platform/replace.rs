//! Replaces the content of a file that someone else may have set up.
//!
//! `atomic-write-file` writes a temporary file, syncs it and renames it. Symbolic links stay links. A pipe or a character
//! device is written to, and never replaced.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use atomic_write_file::AtomicWriteFile;

use super::access::{Readers, inherit_access, open_without_waiting};

/// The maximum length of a chain of symbolic links. It equals the limit of Linux.
const LINKS_MAX: usize = 40;

/// Replaces the content of `path` with `content`, or creates the file. An error does not name the file.
///
/// A private file is replaced atomically or not at all. One for [`Readers::All`] is overwritten in place if it is mounted
/// on its own, if its directory is not writable, or if a new file would lock out its readers.
pub fn replace_file(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let Some(target) = regular_target(path)? else {
        #[cfg(unix)]
        if fs::metadata(path).is_ok_and(|it| std::os::unix::fs::FileTypeExt::is_block_device(&it.file_type()))
        {
            return Err(io::Error::other("will not overwrite a block device; name a file"));
        }
        return open_without_waiting(path)?.write_all(content);
    };
    let replaced = open_replacement(&target, readers).and_then(|mut file| {
        file.write_all(content)?;
        file.commit()
    });
    match replaced {
        Err(error) if forbids_rename(&error) && target.exists() => match readers {
            Readers::All => overwrite(&target, content),
            Readers::Owner | Readers::Service => Err(io::Error::new(
                error.kind(),
                format!("{error}; make its directory writable, and do not mount the file on its own"),
            )),
        },
        result => result,
    }
}

/// Opens the readable and writable file that replaces the regular file `target` when it is committed.
///
/// On most file systems of Linux, the new file has no name before the commit, so a kill rarely leaves it behind.
pub fn open_replacement(target: &Path, readers: Readers) -> io::Result<AtomicWriteFile> {
    let target = std::path::absolute(target)?;
    let old = fs::metadata(&target).ok();
    let mut options = AtomicWriteFile::options();
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;

        use atomic_write_file::unix::OpenOptionsExt as _;

        // The library would keep a mode that exposes a secret, and would drop the group if it may not set the owner.
        options.preserve_mode(false).preserve_owner(false);
        options.mode(if old.is_none() && readers == Readers::All { 0o644 } else { 0o600 });
    }
    let file = options.read(true).open(&target)?;
    if let Some(old) = old {
        inherit_access(&file, &old, target.parent().unwrap_or(&target), readers)?;
    }
    Ok(file)
}

/// Removes the temporary files that killed writers have left in `directory`, for the node's `own` files.
/// The caller must hold the directory's lock.
pub fn remove_temporary_files(directory: &Path, own: &[&str]) {
    let is_temporary = |name: &str| {
        let Some((target, suffix)) = name.strip_prefix('.').and_then(|it| it.rsplit_once('.')) else {
            return false;
        };
        let is_random = suffix.len() == 6 && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric());
        // The second form is that of release 0.5.0.
        (is_random && super::private::is_own_name(target, own))
            || (target.starts_with("coterie-") && suffix == "new")
    };
    let entries = directory.read_dir().into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_str().is_some_and(is_temporary)) {
        // A file that stays only takes up space.
        let _ = fs::remove_file(entry.path());
    }
}

/// Follows the symbolic links at `path` to a regular file, which need not exist.
///
/// Returns `None` for anything else, and for the name of an open descriptor such as `/dev/stdout`.
pub fn regular_target(path: &Path) -> io::Result<Option<PathBuf>> {
    // The system follows the links first, because it may forbid a link that another user has put into /tmp.
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_file() => return Ok(None),
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        Ok(_) | Err(_) => {}
    }
    let mut target = std::path::absolute(path)?;
    for _ in 0..=LINKS_MAX {
        let directory = target.parent().unwrap_or(&target);
        if directory.ends_with("fd") && (directory.starts_with("/dev") || directory.starts_with("/proc")) {
            return Ok(None);
        }
        match fs::read_link(&target) {
            Ok(next) => target = directory.join(next),
            Err(_) => return Ok(Some(target)),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

fn forbids_rename(error: &io::Error) -> bool {
    [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem, ErrorKind::ResourceBusy]
        .contains(&error.kind())
}

/// Overwrites a file in place. It is truncated last, so that a reader never finds it empty.
fn overwrite(target: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).open(target)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}
