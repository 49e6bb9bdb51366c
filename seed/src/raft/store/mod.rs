//! A seed's Raft log, vote and snapshot, stored in one redb file.
//!
//! One thread performs the writes. It takes all queued requests, writes them in one durable commit and then notifies
//! the waiters, so many entries share one fsync (group commit). openraft therefore does not wait for the disk on an
//! append. It does wait for votes, truncations and purges.
//!
//! An appended entry is readable from memory at once, so the leader replicates it while it is still being written.
//!
//! After a failed commit, every later write fails too. The seed then exits, because continuing would leave a hole in
//! the log.

mod directory;
mod file;
mod format;
mod initial;
mod log_index;
pub(super) mod migration;
mod successor;
mod traits;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use coterie_common::base::limits::APPEND_BYTES_MAX;
use coterie_common::wire::message::{History, LogPosition, SeedId};
use coterie_common::{Histogram, Version};
pub use file::{STORE_FILE, is_damaged};
use openraft::EntryPayload;
pub use redb::{BackendError, StorageBackend};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::encoding::{decode_row, encode_row, read};
use super::runtime::Writer;
use super::{LogEntry, LogId, SnapshotMeta, Vote};
use crate::core::bootstrap::{history_of, update_history_with};
use crate::core::registry::Registry;
use log_index::LogIndex;
use writer::{BatchWriter, COMMIT_MAX, Done, Write};

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

/// The identity of a data directory, stored beside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Identity {
    /// The ID of the seed that owns the directory.
    pub id: SeedId,
    /// The random ID that was generated when the directory was created.
    pub directory_id: u64,
}

/// A receiver for the result of a queued write.
pub type WriteReceipt = oneshot::Receiver<io::Result<()>>;

/// A shared handle to the store. Dropping the last clone closes the file.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
}

struct Shared {
    /// Declared first so that it is dropped first: queued writes finish before the file is closed.
    writer: Writer<(Write, Option<LogId>)>,
    database: Arc<Database>,
    memory: Arc<Mutex<Memory>>,
}

/// The store's in-memory state.
#[derive(Default)]
struct Memory {
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// A commit position that the writer thread has not received yet. The next write carries it, to save a wake-up.
    committed_unsent: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    log: LogIndex,
    /// The last entry on disk. All earlier entries have been written too.
    written: Option<LogId>,
    /// The last entry of the snapshot on disk. A snapshot from the leader may briefly be ahead of the log.
    snapshot: Option<LogId>,
    /// The size of that snapshot, in bytes.
    snapshot_size: u64,
    /// The cluster ID and the seed records according to the whole log.
    history: Option<History>,
    /// The index of the last membership entry, applied or not, or 0 if there is none.
    voters_at: u64,
    /// The numbers of disk commits begun and finished since the store was opened.
    commits: (u64, u64),
    /// The durations of the disk commits.
    writes: Histogram,
}

impl Memory {
    /// Returns the first index that is not on disk.
    fn written_to(&self) -> u64 {
        after(self.written)
    }
}

/// Returns the index that follows `last`, or 0 for `None`.
pub(super) fn after(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn disk_error(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

/// Decodes a snapshot and checks that its registry is consistent.
pub(super) fn read_registry(snapshot: &[u8]) -> io::Result<Registry> {
    let registry: Registry = read(snapshot)?;
    registry.check().map_err(|reason| invalid(format!("inconsistent snapshot: {reason}")))?;
    Ok(registry)
}

pub(super) fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl Store {
    /// Opens the store in `directory`, creating it if necessary. Rejects a damaged file; see [`is_damaged`].
    /// Migrates a store of release b7a2f8a first.
    pub fn open(directory: &Path) -> io::Result<Self> {
        migration::run(directory)?;
        Self::start(file::open(directory)?)
    }

    /// Opens the store on a custom backend, such as a simulated disk with injected faults.
    pub fn open_on(backend: impl StorageBackend) -> io::Result<Self> {
        Self::start(file::open_on(backend)?)
    }

    fn start(database: Database) -> io::Result<Self> {
        format::check(&database)?;
        let database = Arc::new(database);
        let memory = Arc::new(Mutex::new(load(&database)?));
        let mut batches = BatchWriter::new(Arc::clone(&database), Arc::clone(&memory));
        let writer = Writer::start(COMMIT_MAX, move |batch| batches.write(batch))?;
        let store = Store { shared: Arc::new(Shared { writer, database, memory }) };
        store.refresh_history()?;
        Ok(store)
    }

    /// Writes a metadata row synchronously. Use it only before Raft starts, or just before the seed exits.
    fn write_meta(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        let write = self.shared.database.begin_write().map_err(disk_error)?;
        write.open_table(META).map_err(disk_error)?.insert(key, bytes).map_err(disk_error)?;
        write.commit().map_err(disk_error)
    }

    /// Returns the cluster ID and the seed records according to the whole log, including uncommitted entries.
    pub fn history(&self) -> Option<History> {
        lock(&self.shared.memory).history.clone()
    }

    /// Whether the log's history differs from `known`.
    pub fn has_other_history(&self, known: Option<&History>) -> bool {
        lock(&self.shared.memory).history.as_ref() != known
    }

    /// Returns the index of the last membership entry, applied or not, or 0 if there is none.
    pub fn voters_at(&self) -> u64 {
        lock(&self.shared.memory).voters_at
    }

    /// Updates the history from a snapshot that was just installed.
    pub(super) fn record_snapshot(&self, registry: &Registry) {
        if let Some(history) = history_of(registry) {
            lock(&self.shared.memory).history = Some(history);
        }
    }

    /// Returns the numbers of disk commits begun and finished since the store was opened.
    pub fn commits(&self) -> (u64, u64) {
        lock(&self.shared.memory).commits
    }

    /// Returns a histogram of the durations of disk commits.
    pub fn writes(&self) -> Histogram {
        lock(&self.shared.memory).writes.clone()
    }

    /// Returns the index of the last entry that is known to be committed.
    pub fn committed_index(&self) -> u64 {
        let memory = lock(&self.shared.memory);
        memory.committed.max(memory.snapshot).map_or(0, |last| last.index)
    }

    /// Returns the last committed entry, if the leader of `term` must have it. A deposed leader need not, and a log
    /// without a cluster ID may belong to an abandoned bootstrap. Each seed writes the entry of term 0 itself.
    pub(super) fn required_of_leader(&self, term: u64) -> Option<LogId> {
        let memory = lock(&self.shared.memory);
        let is_current =
            memory.history.is_some() && memory.vote.is_none_or(|vote| vote.leader_id.term <= term);
        memory
            .committed
            .max(memory.snapshot)
            .filter(|last| is_current && (1..=term).contains(&last.leader_id.term))
    }

    /// Returns the entry at `index`, if the log has it and it can be read.
    pub(super) fn entry(&self, index: u64) -> Option<LogEntry> {
        self.entries(index..=index, usize::MAX).ok()?.pop()
    }

    /// Returns the index of the last entry.
    pub fn last_index(&self) -> u64 {
        let memory = lock(&self.shared.memory);
        memory.last.max(memory.snapshot).map_or(0, |last| last.index)
    }

    /// Returns the size of the entries of `range`, in bytes.
    pub(super) fn log_bytes(&self, range: Range<u64>) -> u64 {
        lock(&self.shared.memory).log.bytes(range)
    }

    /// Returns the last entry to purge, so that at most `bytes` remain before the index `end`.
    pub(super) fn last_entry_beyond(&self, end: u64, bytes: u64) -> Option<u64> {
        lock(&self.shared.memory).log.last_beyond(end, bytes)
    }

    /// Returns the size of the stored snapshot, in bytes.
    pub(super) fn snapshot_size(&self) -> u64 {
        lock(&self.shared.memory).snapshot_size
    }

    /// Loads the registry from the stored snapshot, if there is one.
    pub fn snapshot(&self) -> io::Result<Option<Registry>> {
        self.meta("snapshot")?.map(|data| read_registry(&data)).transpose()
    }

    pub(super) fn snapshot_bytes(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        // Read both rows in one transaction, because the writer may replace them concurrently.
        let transaction = self.shared.database.begin_read().map_err(disk_error)?;
        let table = transaction.open_table(META).map_err(disk_error)?;
        let get = |key| table.get(key).map_err(disk_error);
        let (Some(meta), Some(data)) = (get("snapshot_meta")?, get("snapshot")?) else { return Ok(None) };
        Ok(Some((decode_row(meta.value())?, data.value().to_vec())))
    }

    /// Stores a snapshot, which `data` encodes from a registry at cluster `version`.
    pub(super) async fn save_snapshot(
        &self,
        meta: &SnapshotMeta,
        version: Version,
        data: Vec<u8>,
    ) -> io::Result<()> {
        let last = meta.last_log_id;
        let meta = encode_row(meta);
        self.write_and_wait(|done| Write::Snapshot { last, version, meta, data, done }).await
    }

    fn meta(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        let read = self.shared.database.begin_read().map_err(disk_error)?;
        let meta = read.open_table(META).map_err(disk_error)?;
        Ok(meta.get(key).map_err(disk_error)?.map(|value| value.value().to_vec()))
    }

    /// Reads and decodes the metadata row `key`, if it exists.
    fn read_meta<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        self.meta(key)?.map(|bytes| read(&bytes)).transpose()
    }

    async fn write_and_wait(&self, request: impl FnOnce(Done) -> Write) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.send(request(done))?;
        answer.await.map_err(|_| io::Error::other("the log writer has stopped"))?
    }

    fn send(&self, request: Write) -> io::Result<()> {
        let committed = lock(&self.shared.memory).committed_unsent.take();
        if self.shared.writer.send((request, committed)) {
            Ok(())
        } else {
            Err(io::Error::other("the log writer has stopped"))
        }
    }

    /// Rebuilds the history and `voters_at` from the snapshot and the whole log.
    fn refresh_history(&self) -> io::Result<()> {
        let snapshot = self.snapshot()?;
        let mut history = snapshot.as_ref().and_then(history_of);
        let mut voters_at = 0;
        self.visit_entries(0, |entry| {
            update_history(&mut history, &entry);
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                voters_at = entry.log_id.index;
            }
        })?;
        // Publish only the finished result. Another thread that read a partial one would take this seed for empty.
        let mut memory = lock(&self.shared.memory);
        memory.history = history;
        memory.voters_at = voters_at;
        Ok(())
    }

    /// Calls `visit` with each entry from `start` on. It reads in batches, because an older release's log can be large.
    fn visit_entries(&self, mut start: u64, mut visit: impl FnMut(LogEntry)) -> io::Result<()> {
        loop {
            let batch = self.entries(start.., APPEND_BYTES_MAX)?;
            let Some(last) = batch.last() else { return Ok(()) };
            start = last.log_id.index + 1;
            batch.into_iter().for_each(&mut visit);
        }
    }

    fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        let start = match range.start_bound() {
            Bound::Included(&start) => start,
            Bound::Excluded(&start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&end) => end.saturating_add(1),
            Bound::Excluded(&end) => end,
            Bound::Unbounded => u64::MAX,
        };
        if start >= end {
            return Ok(Vec::new());
        }
        let (tail_start, tail) = self.tail(start, end);
        let mut entries = Vec::new();
        let mut bytes = 0;
        if start < tail_start {
            let transaction = self.shared.database.begin_read().map_err(disk_error)?;
            let log = transaction.open_table(LOG).map_err(disk_error)?;
            for row in log.range(start..end.min(tail_start)).map_err(disk_error)? {
                let (_, value) = row.map_err(disk_error)?;
                bytes += value.value().len();
                if bytes > bytes_max && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(decode_row(value.value())?);
            }
        }
        for encoded in tail {
            bytes += encoded.len();
            if bytes > bytes_max && !entries.is_empty() {
                return Ok(entries);
            }
            entries.push(decode_row(&encoded)?);
        }
        Ok(entries)
    }

    /// Returns the first index held in memory, and the entries of `start..end` that are in memory.
    fn tail(&self, start: u64, end: u64) -> (u64, Vec<Bytes>) {
        let memory = lock(&self.shared.memory);
        let tail_start = memory.log.first_cached().unwrap_or(memory.written_to());
        let from = start.max(tail_start).min(end);
        (tail_start, memory.log.cached(from..end))
    }
}

/// Converts a log ID to its term and index, or to the default position for `None`.
pub(super) fn position(id: Option<LogId>) -> LogPosition {
    id.map_or_else(LogPosition::default, |id| LogPosition { term: id.leader_id.term, index: id.index })
}

fn update_history(history: &mut Option<History>, entry: &LogEntry) {
    if let EntryPayload::Normal(normal) = &entry.payload {
        update_history_with(history, entry.log_id.index, normal);
    }
}

fn load(database: &Database) -> io::Result<Memory> {
    let transaction = database.begin_read().map_err(disk_error)?;
    let meta = transaction.open_table(META).map_err(disk_error)?;
    let get = |key: &'static str| meta.get(key).map_err(disk_error);
    let vote = get("vote")?.map(|row| decode_row(row.value())).transpose()?;
    let committed = get("committed")?.map(|row| decode_row(row.value())).transpose()?;
    let purged: Option<LogId> = get("purged")?.map(|row| decode_row(row.value())).transpose()?;
    let log = transaction.open_table(LOG).map_err(disk_error)?;
    let last = match log.last().map_err(disk_error)? {
        Some((_, value)) => Some(decode_row::<LogEntry>(value.value())?.log_id),
        None => purged,
    };
    let snapshot_meta =
        get("snapshot_meta")?.map(|row| decode_row::<SnapshotMeta>(row.value())).transpose()?;
    let snapshot = snapshot_meta.and_then(|snapshot_meta| snapshot_meta.last_log_id);
    let snapshot_size = get("snapshot")?.map_or(0, |row| row.value().len() as u64);
    let mut memory =
        Memory { vote, committed, purged, last, written: last, snapshot, snapshot_size, ..Memory::default() };
    for row in log.iter().map_err(disk_error)? {
        let (index, encoded) = row.map_err(disk_error)?;
        memory.log.push_size(index.value(), encoded.value().len());
    }
    Ok(memory)
}
