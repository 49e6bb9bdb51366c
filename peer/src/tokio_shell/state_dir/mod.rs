//! The state directory, in which a peer leaves its exit statement, its view and its other state for its successor.
//!
//! A peer holds an exclusive lock on `peer.lock` until its process ends. A successor that gets this lock therefore knows
//! that the peer has ended. It reports that, or presents the peer's bequest to inherit its work. The record changes only with
//! the membership, so no grant waits for the disk.

mod address_file;
mod command;
mod kernel;
mod place;
pub(super) mod record;
mod tag_file;
pub(super) mod view_file;

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coterie_common::health::warnings::{STATE_DIR_LOST, STATE_DIR_UNWRITABLE};
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::Failure;
use coterie_common::net::options::HostPort;
use coterie_common::net::platform::{
    create_private_directory, make_own_files_private, open_private, remove_temporary_files,
};
use coterie_common::net::storage_watch::StorageWatch;
use coterie_common::wire::message::{ExitReport, ExitStatement, Witness};
use coterie_common::{Address, Scope, Tags};
use coterie_integrations::{Integrations, RegistrationsFile};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::node::Handle;
use address_file::AddressFile;
use kernel::name_lock;
use record::{HEADER, Record};
use tag_file::TagFile;
pub(super) use view_file::ViewFile;

const ADDRESS_FILE: &str = "address";
const LOCK_FILE: &str = "peer.lock";
const COMMAND_LOCK_FILE: &str = "command.lock";
const REGISTRATIONS_FILE: &str = "registrations.json";
const TAG_FILE: &str = "tags.bin";
const VIEW_FILE: &str = "view.bin";

/// The files of a peer in its directory.
const OWN_FILES: [&str; 7] = [
    ADDRESS_FILE,
    LOCK_FILE,
    COMMAND_LOCK_FILE,
    REGISTRATIONS_FILE,
    TAG_FILE,
    VIEW_FILE,
    Integrations::CHECKPOINT_FILE,
];

/// The directory in which peers and seeds have their default directories.
const DEFAULT_PARENT: &str = "data";

/// How long a starting peer waits for a killed predecessor to end, and then for its command.
const ENDING_TIME_MAX: Duration = Duration::from_secs(1);

/// The interval between the checks in that time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A locked state directory.
#[derive(Clone, Debug)]
pub(super) struct StateDir(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    /// Why the peer cannot write to the directory. It then only reads what is there.
    unwritable: Option<String>,
    /// The lock file, or `None` if it is read-only or its lock proves nothing. A thread holds this mutex while it writes.
    file: Option<Mutex<File>>,
    state: Mutex<State>,
    /// The watch of the lock file, until the peer runs.
    watch: Mutex<Option<StorageWatch>>,
}

#[derive(Debug, Default)]
struct State {
    /// The record without the current run. Its exits are proved, so they stay valid if this peer crashes too.
    record: Record,
    own: Option<ExitStatement>,
    /// The own statement in the file.
    saved: Option<ExitStatement>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Polls `condition` for at most `ENDING_TIME_MAX`, and returns its first result.
async fn wait_for<T>(mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let found = async {
        loop {
            match condition() {
                Some(result) => return result,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    timeout(ENDING_TIME_MAX, found).await.ok()
}

/// Creates the directory and its lock files, unless they exist. Returns the file `LOCK_FILE`.
fn create(path: &Path) -> io::Result<File> {
    create_private_directory(path)?;
    let file = open_private(&path.join(LOCK_FILE))?;
    check_locking(&file)?;
    open_private(&path.join(REGISTRATIONS_FILE).with_added_extension("lock"))?;
    make_own_files_private(path, &OWN_FILES);
    Ok(file)
}

/// Fails if the file system cannot lock `file`. It takes the lock if that is free.
fn check_locking(file: &File) -> io::Result<()> {
    match file.try_lock() {
        Ok(()) | Err(TryLockError::WouldBlock) => Ok(()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Whether `error` comes from a directory that is read-only or full.
fn is_unwritable(error: &io::Error) -> bool {
    use ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};

    [PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull].contains(&error.kind())
}

/// Locks a directory's `file`, and returns its text. Returns `None` if another peer holds the lock.
async fn lock_directory(file: &File) -> Result<Option<String>, String> {
    let unusable = |error: io::Error| format!("cannot use {LOCK_FILE}: {error}");
    let locked = wait_for(|| match file.try_lock() {
        Err(TryLockError::WouldBlock) => None,
        result => Some(result.map_err(io::Error::from)),
    });
    let Some(locked) = locked.await else { return Ok(None) };
    locked.map_err(unusable)?;
    let mut bytes = Vec::new();
    file.take(8 << 10).read_to_end(&mut bytes).map_err(unusable)?;
    // A power failure can leave zeros.
    if !bytes.starts_with(HEADER.as_bytes()) && bytes.iter().any(|byte| *byte != 0) {
        return Err(format!("will not overwrite {LOCK_FILE}, because Coterie did not write it"));
    }
    Ok(Some(String::from_utf8_lossy_owned(bytes)))
}

/// Returns the exits in the record of a predecessor that has held the lock `own`, if that proves them.
async fn proved_exits(path: &Path, text: &str, own: &str) -> Vec<ExitStatement> {
    let Some(record) = Record::parse(text).filter(|it| it.lock == own) else { return Vec::new() };
    let Some(name) = &record.command else { return record.exits };
    if let Ok(file) = File::open(path.join(COMMAND_LOCK_FILE))
        && command::name(&file).as_ref() == Some(name)
    {
        match wait_for(|| command::has_ended(&file)).await {
            Some(true) => return record.exits,
            Some(false) => {}
            None => drop(tokio::spawn(command::warn_while_running(file))),
        }
    }
    tracing::warn!("the previous peer's command may still run, so this peer waits for that peer's lease");
    Vec::new()
}

/// Returns the exit statement of the peer that has just ended on the directory at `path`.
pub async fn statement_of_ended_peer(path: &Path) -> Option<ExitStatement> {
    let file = File::open(path.join(LOCK_FILE)).ok()?;
    let text = lock_directory(&file).await.ok()??;
    let statement = proved_exits(path, &text, &name_lock(&file).ok()?).await.pop()?;
    // A child that is being started may share the lock, so closing is not enough.
    let _ = file.unlock();
    Some(statement)
}

impl StateDir {
    /// Opens the directory that `--state-dir` names, or else the default one of the peer at `place`.
    pub(super) async fn choose(option: Option<&Path>, place: &HostPort) -> Result<Option<Self>, Failure> {
        match option {
            Some(path) if path.as_os_str() == "none" => Ok(None),
            Some(path) => Self::open(path.to_owned(), false).await.map(Some),
            None => {
                Self::open(place::default_directory(DEFAULT_PARENT.as_ref(), place), true).await.map(Some)
            }
        }
    }

    /// Creates and locks the directory at `path`, and reads what the predecessor has left.
    async fn open(path: PathBuf, is_default: bool) -> Result<Self, Failure> {
        let failure = |problem| Failure::usage(format!("--state-dir {}: {problem}", path.display()));
        let (file, unwritable) = match create(&path) {
            Ok(file) => (Some(file), None),
            // A host must not lose its DNS and its socket because of its disk.
            Err(error) if is_default || is_unwritable(&error) => {
                let cause = format!("{}: {error}", path.display());
                tracing::warn!("this peer cannot write its state directory, so it saves nothing: {cause}");
                (File::open(path.join(LOCK_FILE)).ok().filter(|it| check_locking(it).is_ok()), Some(cause))
            }
            Err(error) => return Err(failure(format!("cannot create the directory or its files: {error}"))),
        };
        let (mut state, mut proving_file, mut watch) = (State::default(), None, None);
        if let Some(file) = file {
            let Some(text) = lock_directory(&file).await.map_err(failure)? else {
                return Err(if is_default {
                    Failure::running(format!(
                        "the state directory {} is already in use by a peer with this port; stop that peer, or give \
                         this one another port or its own --state-dir",
                        path.display()
                    ))
                } else {
                    failure("another peer uses this directory; give each peer its own".to_owned())
                });
            };
            remove_temporary_files(&path, &OWN_FILES);
            // The lock must last until this process has ended, however the peer stops.
            std::mem::forget(file.try_clone()?);
            match name_lock(&file) {
                Ok(name) => {
                    state.record.exits = proved_exits(&path, &text, &name).await;
                    state.record.lock = name;
                    proving_file = unwritable.is_none().then(|| Mutex::new(file));
                }
                Err(_) if is_default => {}
                Err(cause) => tracing::warn!(
                    "--state-dir: after a crash, a restarted peer will wait for its lease: {cause}"
                ),
            }
            let opened = StorageWatch::open(&path.join(LOCK_FILE));
            watch = Some(opened.map_err(|error| failure(format!("cannot use {LOCK_FILE}: {error}")))?);
        }
        let (state, watch) = (Mutex::new(state), Mutex::new(watch));
        let shared = Shared { path: path.clone(), unwritable, file: proving_file, state, watch };
        let directory = StateDir(Arc::new(shared));
        directory.save().await.map_err(|error| failure(format!("cannot write {LOCK_FILE}: {error}")))?;
        Ok(directory)
    }

    /// Whether the peer could write to the directory at its start.
    pub(super) fn is_writable(&self) -> bool {
        self.0.unwritable.is_none()
    }

    /// Returns the path of the file `name`, unless the peer can neither write nor read it.
    fn usable(&self, name: &str) -> Option<PathBuf> {
        Some(self.0.path.join(name)).filter(|path| self.is_writable() || File::open(path).is_ok())
    }

    /// Opens the default of `--registrations-file`.
    pub(super) fn registrations_file(&self) -> Result<Option<RegistrationsFile>, Failure> {
        let open = if self.is_writable() { RegistrationsFile::open } else { RegistrationsFile::read_only };
        self.usable(REGISTRATIONS_FILE).as_deref().map(open).transpose()
    }

    /// Returns the default of `--on-death-file`.
    pub(super) fn checkpoint_file(&self) -> Option<PathBuf> {
        self.usable(Integrations::CHECKPOINT_FILE)
    }

    /// Applies the operators' saved edits to the configured `tags`. Returns their file, if the peer can write it.
    pub(super) fn load_tags(&self, tags: &mut Tags, scope: Option<&Scope>) -> Option<TagFile> {
        let file = TagFile::load(self.usable(TAG_FILE)?, tags, scope);
        self.is_writable().then_some(file)
    }

    /// Reads the address that `auto` last stood for.
    pub(super) fn address_file(&self) -> Option<AddressFile> {
        self.usable(ADDRESS_FILE).map(AddressFile::load)
    }

    /// Returns the file for the view of a peer that starts with these `seeds`.
    pub(super) fn view_file(&self, seeds: &[SeedEntry]) -> Option<ViewFile> {
        Some(ViewFile::new(self.usable(VIEW_FILE)?, seeds))
    }

    /// Returns the bequest of the predecessor at `address`, if that peer has left one.
    pub(super) fn bequest(&self, address: Address) -> Option<ExitStatement> {
        lock(&self.0.state)
            .record
            .exits
            .iter()
            .find(|it| it.member.address == address && it.is_bequest())
            .cloned()
    }

    /// Returns whether a successor would find the statement of the current membership of `peer`.
    pub(super) fn has_saved_statement(&self, peer: &Handle) -> bool {
        lock(&self.0.state)
            .saved
            .as_ref()
            .is_some_and(|saved| peer.exit_statement().borrow().as_ref() == Some(saved))
    }

    /// Reports the predecessors' exits through `peer`, and keeps that peer's own statement in the directory. Warns while
    /// the directory is gone or unwritable.
    pub(super) async fn serve(&self, peer: &Handle) {
        peer.set_warning(&STATE_DIR_UNWRITABLE, self.0.unwritable.clone()).await;
        let (warned, watch) = (peer.clone(), lock(&self.0.watch).take());
        tokio::spawn(async move {
            let Some(mut watch) = watch else { return };
            loop {
                warned.set_warning(&STATE_DIR_LOST, watch.next_change().await).await;
            }
        });
        let exits = lock(&self.0.state).record.exits.clone();
        // The registration carries this one.
        let (address, bequest) = (peer.member_address(), self.bequest(peer.member_address()));
        for statement in exits.into_iter().filter(|it| Some(it) != bequest.as_ref()) {
            peer.report_exit(ExitReport::new(statement, Witness::Successor(address))).await;
        }
        let (directory, mut statements) = (self.clone(), peer.exit_statement());
        tokio::spawn(async move {
            while statements.changed().await.is_ok() {
                lock(&directory.0.state).own = statements.borrow_and_update().clone();
                // A record that stays outdated only names a run that has ended already.
                let _ = directory.save().await;
            }
        });
    }

    /// Records that a command starts. Returns a new locked file for its supervisor, unless the disk refuses one.
    #[cfg(unix)]
    pub(super) async fn start_command(&self) -> io::Result<Option<File>> {
        let path = self.0.path.join(COMMAND_LOCK_FILE);
        let file = command::create(&path).inspect_err(|error| {
            tracing::warn!("cannot create {}, so a crash costs a lease: {error}", path.display());
        });
        // No file has the name `none`, so a successor then finds no proof.
        let name = file.as_ref().ok().and_then(command::name).unwrap_or_else(|| "none".to_owned());
        lock(&self.0.state).record.command = Some(name);
        self.save().await.map(|()| file.ok())
    }

    /// Writes the latest state, or else empties the file. Fails if the file may still have an earlier record.
    ///
    /// It needs no sync, because only a successor under the same kernel uses the record.
    async fn save(&self) -> io::Result<()> {
        let shared = Arc::clone(&self.0);
        let write = move || {
            let Some(mut file) = shared.file.as_ref().map(lock) else { return Ok(()) };
            let (text, own) = {
                let state = lock(&shared.state);
                (state.whole_record().to_string(), state.own.clone())
            };
            let written = file.rewind().and_then(|()| file.write_all(text.as_bytes()));
            lock(&shared.state).saved = own.filter(|_| written.is_ok());
            written.or_else(|error| {
                let path = shared.path.display();
                tracing::warn!(
                    "--state-dir {path}: cannot write {LOCK_FILE}, so a crash costs a lease: {error}"
                );
                file.set_len(0)
            })
        };
        spawn_blocking(write).await?
    }
}

impl State {
    fn whole_record(&self) -> Record {
        let mut record = self.record.clone();
        self.own.iter().for_each(|own| record.push(own.clone()));
        record
    }
}
