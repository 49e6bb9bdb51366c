//! Keeps a node's stores, state and logs from the other users of its host.
//!
//! Windows leaves access control to the parent directory, so there these functions only create.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::path::Path;

/// The mode of a file that only its owner may read and write.
pub const PRIVATE_MODE: u32 = 0o600;

/// Creates the directory `path` with mode 0700, unless it exists. Missing ancestors get the usual mode, because they may
/// hold the directories of other users' nodes.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Opens a file for reading and writing. Creates it with mode 0600 if it does not exist.
pub fn open_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, PRIVATE_MODE);
    options.read(true).write(true).create(true).truncate(false).open(path)
}

/// Whether `name` is one of the node's `files`, or that of a file which the node keeps beside one of them.
pub(super) fn is_own_name(name: &str, files: &[&str]) -> bool {
    let is_own_suffix = |it: &str| ["", ".lock", ".new", ".time"].contains(&it) || it.starts_with(".edited-");
    files.iter().filter_map(|file| name.strip_prefix(file)).any(is_own_suffix)
}

/// Takes a node's `files` in `directory` away from other users.
///
/// The directory itself becomes private only if it has no other entry, because an operator may name one that other
/// programs use too.
pub fn make_own_files_private(directory: &Path, files: &[&str]) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let is_own = |entry: &fs::DirEntry| is_own_name(&entry.file_name().to_string_lossy(), files);
    let (own, foreign): (Vec<_>, Vec<_>) = entries.flatten().partition(is_own);
    own.iter().for_each(|entry| limit_mode(&entry.path(), PRIVATE_MODE));
    #[cfg(unix)]
    if foreign.is_empty() {
        // The root of a volume often belongs to another user. The modes of the files protect them there.
        let _ = narrow(directory, 0o700);
    }
    #[cfg(not(unix))]
    let _ = foreign;
}

/// Reduces the permissions of the regular file at `path` to `mode`, if it gives all users more. Warns if that fails.
///
/// A file that only its group shares stays as it is, because an operator has chosen that.
pub fn limit_mode(path: &Path, mode: u32) {
    #[cfg(unix)]
    if path.is_file()
        && let Err(error) = narrow(path, mode)
    {
        tracing::warn!("other users can access {}, and its mode cannot be changed: {error}", path.display());
    }
    #[cfg(not(unix))]
    let _ = (path, mode);
}

#[cfg(unix)]
fn narrow(path: &Path, mode: u32) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    /// The bit that marks a directory of all users, such as /tmp.
    const STICKY: u32 = 0o1000;
    let present = path.metadata()?.permissions().mode();
    if present & !mode & 0o007 == 0 || present & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(path, PermissionsExt::from_mode(present & mode))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o7777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    }

    #[test]
    fn file_loses_only_the_access_of_all_users() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (before, limit, after) in
            [(0o644, 0o600, 0o600), (0o640, 0o600, 0o640), (0o664, 0o640, 0o640), (0o644, 0o644, 0o644)]
        {
            set_mode(file.path(), before);
            limit_mode(file.path(), limit);
            assert_eq!(mode(file.path()), after, "{before:o} {limit:o}");
        }
    }

    #[test]
    fn shared_directory_and_foreign_file_keep_their_modes() {
        for (before, names, after) in
            [(0o755, &["own"][..], 0o700), (0o755, &["own", "own.sh"], 0o755), (0o1777, &["own"], 0o1777)]
        {
            let directory = tempfile::tempdir().unwrap();
            set_mode(directory.path(), before);
            for name in names {
                fs::write(directory.path().join(name), "").unwrap();
                set_mode(&directory.path().join(name), 0o644);
            }
            make_own_files_private(directory.path(), &["own"]);
            let modes = Vec::from_iter(names.iter().map(|name| mode(&directory.path().join(name))));
            assert_eq!((mode(directory.path()), &modes[..]), (after, &[0o600, 0o644][..names.len()]));
        }
    }
}
