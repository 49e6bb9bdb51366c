//! Opens the store's file, and verifies it.
//!
//! redb verifies checksums only after a crash by default. A seed must not trust an unverified file,
//! because it would serve another member list than the other seeds under the same epoch.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use coterie_common::net::platform::{create_private_directory, make_own_files_private, open_private};
use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError, StorageBackend, StorageError};

use super::disk_error;

/// The name of the store's file in the data directory.
pub const STORE_FILE: &str = "log.redb";

/// The files of a seed in its data directory.
const OWN_FILES: [&str; 3] = [STORE_FILE, "last-ready", "on-death"];

/// How many bytes [`rewrite`] copies at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// The size of redb's cache, whose default is 1 GiB. A seed rarely reads its file, and the kernel caches it too.
const CACHE_BYTES: usize = 1 << 20;

/// The error for a store file that fails verification. An [`io::Error`] wraps it.
#[derive(Debug)]
struct Damaged(String);

impl std::fmt::Display for Damaged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the store is damaged ({})", self.0)
    }
}

impl std::error::Error for Damaged {}

/// Whether opening a store failed because its file is damaged.
pub fn is_damaged(error: &io::Error) -> bool {
    matches!(error.get_ref(), Some(inner) if inner.is::<Damaged>())
}

fn damaged(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Damaged(cause.into()))
}

/// Opens the file in `directory`. Creates both if they do not exist. The store holds join tokens, so both become private.
pub(super) fn open(directory: &Path) -> io::Result<Database> {
    create_directory(directory)?;
    let path = directory.join(STORE_FILE);
    if !path.exists() {
        create(directory, &path)?;
    }
    make_own_files_private(directory, &OWN_FILES);
    let file = File::options().read(true).write(true).open(path)?;
    // redb would treat an empty file as a new database.
    if file.metadata()?.len() == 0 {
        return Err(damaged("log.redb is empty"));
    }
    // The clone shares redb's lock, so no other process writes during the rewrite.
    let locked = FileBackend::new(file.try_clone()?);
    let database = verified(|builder| builder.create_with_backend(FileBackend::new(file)))?;
    rewrite(&locked)?;
    Ok(database)
}

/// Opens the database on `backend`, or creates it there.
pub(super) fn open_on(backend: impl StorageBackend) -> io::Result<Database> {
    rewrite(&backend)?;
    verified(|builder| builder.create_with_backend(backend))
}

/// Opens a database and verifies the checksum of every page in use.
pub(super) fn verified(
    open: impl FnOnce(&Builder) -> Result<Database, DatabaseError>,
) -> io::Result<Database> {
    let mut builder = Database::builder();
    builder.set_check_integrity_on_open(true);
    builder.set_cache_size(CACHE_BYTES);
    // Some header fields have no checksum, and redb checks them with assertions.
    match catch_unwind(AssertUnwindSafe(|| open(&builder))) {
        Ok(opened) => opened.map_err(open_error),
        Err(_) => Err(damaged("the header of log.redb is corrupt")),
    }
}

/// Writes every byte back in place and syncs.
///
/// After a failed fsync, Linux can keep the unwritten pages in its cache and mark them clean. The next process reads
/// them, finds the checksums correct, and would acknowledge entries that are not on the disk. Writing the pages again
/// marks them dirty. This runs at every start, because the failed sync may have been the one that recorded a clean
/// shutdown. A crash in between does no harm, because no byte changes.
fn rewrite(backend: &impl StorageBackend) -> io::Result<()> {
    let length = backend.len()?;
    let mut chunk = Vec::new();
    for offset in (0..length).step_by(CHUNK_BYTES as usize) {
        chunk.resize(CHUNK_BYTES.min(length - offset) as usize, 0);
        backend.read(offset, &mut chunk)?;
        backend.write(offset, &chunk)?;
    }
    Ok(backend.sync_data()?)
}

pub(super) fn open_error(error: DatabaseError) -> io::Error {
    match error {
        DatabaseError::DatabaseAlreadyOpen => io::Error::other("in use by another process"),
        DatabaseError::Storage(StorageError::Corrupted(cause)) => damaged(cause),
        // No release wrote an older file format of redb.
        DatabaseError::UpgradeRequired(_) => damaged("the header of log.redb is corrupt"),
        DatabaseError::Storage(StorageError::Io(error))
            if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
        {
            damaged(format!("log.redb is truncated or corrupt: {error}"))
        }
        other => disk_error(other),
    }
}

/// Creates an empty database at `path`. Writes it under another name first, because a file that a full disk left half
/// written could never be opened.
fn create(directory: &Path, path: &Path) -> io::Result<()> {
    let new = directory.join("log.redb.new");
    let initialize = || Database::builder().create_with_backend(FileBackend::new(open_private(&new)?));
    match initialize() {
        Ok(database) => drop(database),
        Err(DatabaseError::DatabaseAlreadyOpen) => {
            return Err(open_error(DatabaseError::DatabaseAlreadyOpen));
        }
        Err(error) => {
            // An earlier attempt may have left the file half written. If there is no such file, `error` is the cause.
            std::fs::remove_file(&new).map_err(|_| disk_error(error))?;
            drop(initialize().map_err(disk_error)?);
        }
    }
    std::fs::rename(&new, path)?;
    sync_directory(directory)
}

/// Creates `directory` and its missing ancestors, and syncs the parent of each so that they survive a power failure.
fn create_directory(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing: Vec<&Path> = directory.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    create_private_directory(&directory)?;
    missing.into_iter().filter_map(Path::parent).try_for_each(sync_directory)
}

pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    // Other systems cannot open a directory as a file.
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}
