//! Replaces the content of a file that someone else may have set up.
//!
//! The usual way is atomic: write a temporary file, sync it and rename it. The new file gets the owner and the mode of
//! the old one, and symbolic links stay links. Where a rename is impossible or would lock out the file's readers, the
//! file is overwritten in place. A pipe or a character device is written to, and never replaced.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use super::access::{Inherited, Readers, inherit_access, open_without_waiting, restrict_access};
use super::private_file;
use crate::base::clock::entropy;
use crate::base::log_event::hex;

/// The maximum length of a chain of symbolic links. It equals the limit of Linux.
const LINKS_MAX: usize = 40;

/// Replaces the content of `path` with `content`, or creates the file. An error does not name the file.
pub fn replace_file(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let Some(target) = regular_target(path)? else {
        #[cfg(unix)]
        if fs::metadata(path).is_ok_and(|it| std::os::unix::fs::FileTypeExt::is_block_device(&it.file_type()))
        {
            return Err(io::Error::other("will not overwrite a block device; name a file"));
        }
        return open_without_waiting(path)?.write_all(content);
    };
    let old = fs::metadata(&target).ok();
    let temporary = target.with_file_name(format!(".coterie-{}.new", hex(&entropy()[..8])));
    let renamed = write_and_rename(&temporary, &target, content, old.as_ref(), readers);
    // The temporary file is gone after a rename, and may never have been created.
    let _ = fs::remove_file(&temporary);
    match renamed {
        // The directory is read-only, or the file is a mount point.
        Err(error) if old.is_some() && forbids_rename(&error) => overwrite(&target, content, readers),
        result => result,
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

fn write_and_rename(
    temporary: &Path,
    target: &Path,
    content: &[u8],
    old: Option<&Metadata>,
    readers: Readers,
) -> io::Result<()> {
    let directory = target.parent().unwrap_or(target);
    let mut file = match (old, readers) {
        (None, Readers::All) => super::access::public_file(temporary)?,
        (Some(_), _) | (None, Readers::Owner) => private_file(temporary)?,
    };
    if let Some(old) = old
        && inherit_access(&file, old, directory, readers)? == Inherited::LocksOutReaders
        && overwrite(target, content, readers).is_ok()
    {
        return Ok(());
    }
    file.write_all(content)?;
    // Sync before the rename. Otherwise a power failure could leave an empty file.
    file.sync_all()?;
    drop(file);
    fs::rename(temporary, target)?;
    // Some systems and file systems cannot sync a directory.
    let _ = File::open(directory).and_then(|directory| directory.sync_all());
    Ok(())
}

fn forbids_rename(error: &io::Error) -> bool {
    [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem, ErrorKind::ResourceBusy]
        .contains(&error.kind())
}

/// Overwrites a file in place. It is truncated last, so that a reader never finds it empty.
fn overwrite(target: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let mut file = File::options().write(true).open(target)?;
    if readers == Readers::Owner {
        restrict_access(&file)?;
    }
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}
