//! Migrates a store that release b7a2f8a wrote to format 5, cluster version 1.
//!
//! Each row is translated alone, and every entry keeps its term and index. Seeds that migrate independently therefore
//! still have logs that match wherever they matched before, and Raft resolves the differences as after any restart.
//!
//! The old file is never written. A new file replaces it by a rename, once that file is verified and durable.

mod entries;
pub(in crate::raft) mod fuzz;
mod old;
mod rows;
mod snapshot;

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Bound;
use std::path::Path;

use coterie_common::net::platform::open_private;
use redb::backends::{FileBackend, InMemoryBackend};
use redb::{BackendError, Database, DatabaseError, StorageBackend, StorageError};

use super::file::{open_error, sync_directory, verified};
use super::{disk_error, invalid};
use rows::Rows;

const STORE_FILE: &str = "log.redb";

/// The name of the new file until it replaces the old one.
const NEW_FILE: &str = "log.redb.migrating";

/// A step of the migration that changes the directory or its durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Created,
    Written,
    Synced,
    Renamed,
}

/// Migrates the store in `directory` if b7a2f8a wrote it. Changes no other store.
pub(super) fn run(directory: &Path) -> io::Result<()> {
    run_observed(directory, |_| Ok(()))
}

/// Like [`run`], but calls `after` when each step is complete, and stops if that fails.
fn run_observed(directory: &Path, mut after: impl FnMut(Step) -> io::Result<()>) -> io::Result<()> {
    let path = directory.join(STORE_FILE);
    // Opening the store creates a missing file, and rejects an empty one.
    if !fs::metadata(&path).is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0) {
        return Ok(());
    }
    let file = File::options().read(true).write(true).open(&path)?;
    let _lock = Lock::take(&file, &path)?;
    let copy = open_copy(&file)?;
    if Rows::need_migration(&copy).map_err(disk_error)? {
        let rows = Rows::read(&copy).and_then(rows::translate).map_err(|cause| {
            invalid(format!(
                "the store has no format version, and cannot be migrated as one of release b7a2f8a: {cause}; \
                 the store is unchanged"
            ))
        })?;
        let new = directory.join(NEW_FILE);
        write_new_file(&new, &rows, &mut after).map_err(|error| {
            // The disk may be full. If the removal fails, the next start repeats it.
            let _ = fs::remove_file(&new);
            io::Error::other(format!("cannot write {NEW_FILE}: {error}; the store is unchanged"))
        })?;
        fs::rename(&new, &path)?;
        after(Step::Renamed)?;
        tracing::warn!(
            "data directory {}: migrated the store of release b7a2f8a, which can no longer open it",
            directory.display()
        );
    }
    // Every start syncs, because an earlier process may have crashed just after its rename. A power failure would then
    // bring the old file back, without the entries that this process acknowledges.
    sync_directory(directory)
}

/// An exclusive lock on the store's file. It conflicts with the lock of a running seed of any release.
struct Lock(FileBackend);

impl Lock {
    fn take(file: &File, path: &Path) -> io::Result<Self> {
        let lock = Lock(FileBackend::new(file.try_clone()?));
        let is_free = match lock.0.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
            Ok(is_free) => is_free,
            // redb also runs without a lock on such a file system.
            Err(BackendError::Unsupported) => true,
            Err(error) => return Err(disk_error(error)),
        };
        // Another process may have migrated the store since `file` was opened, and may now run on the new file.
        if is_free && is_at(file, path)? {
            Ok(lock)
        } else {
            Err(open_error(DatabaseError::DatabaseAlreadyOpen))
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock.
        let _ = self.0.close();
    }
}

/// Returns whether `path` still names `file`.
#[cfg(unix)]
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt;
    Ok(file.metadata()?.ino() == fs::metadata(path)?.ino())
}

/// Returns whether `path` still names `file`.
#[cfg(not(unix))]
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    Ok(file.metadata()?.modified()? == fs::metadata(path)?.modified()?)
}

/// Opens and verifies a copy of `file` in memory, because redb writes to every file that it verifies or repairs.
fn open_copy(mut file: &File) -> io::Result<Database> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let copy = InMemoryBackend::new();
    copy.set_len(bytes.len() as u64)?;
    copy.write(0, &bytes)?;
    // An access to memory fails only beyond the end, so the file is truncated.
    let as_truncated = |error| match error {
        DatabaseError::Storage(StorageError::Io(error)) => {
            StorageError::Io(io::Error::new(io::ErrorKind::UnexpectedEof, error)).into()
        }
        other => other,
    };
    verified(|builder| builder.create_with_backend(copy).map_err(as_truncated))
}

/// Writes `rows` to a private file at `path`. Syncs the file and reads it back.
fn write_new_file(
    path: &Path,
    rows: &Rows,
    after: &mut impl FnMut(Step) -> io::Result<()>,
) -> io::Result<()> {
    // A crash may have left a half-written file.
    if path.exists() {
        fs::remove_file(path)?;
    }
    let file = open_private(path)?;
    let database = Database::create(path).map_err(open_error)?;
    after(Step::Created)?;
    rows.write(&database).map_err(disk_error)?;
    after(Step::Written)?;
    drop(database);
    file.sync_all()?;
    if Rows::read(&open_copy(&file)?).map_err(invalid)? != *rows {
        return Err(invalid("it reads back with other content".to_owned()));
    }
    after(Step::Synced)
}

#[cfg(test)]
mod tests;
