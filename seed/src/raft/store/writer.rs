//! The group commit: writes all queued requests in one durable transaction, then notifies their waiters.

use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use coterie_common::Version;
use coterie_common::base::clock::Clock;
use openraft::storage::IOFlushed;
use redb::{Database, Durability, ReadableTable};
use tokio::sync::oneshot;

use super::{LOG, META, Memory, after, format, lock};
use crate::raft::encoding::{decode_row, encode_row};
use crate::raft::{LogId, SnapshotMeta, Types};

/// The maximum number of requests in one commit.
pub(super) const COMMIT_MAX: usize = 1_024;

/// A write request, with the callback or channel for its result.
pub(super) enum Write {
    Append {
        entries: Vec<(LogId, Bytes)>,
        /// The highest cluster version of the entries.
        version: Version,
        done: IOFlushed<Types>,
    },
    Vote {
        vote: Vec<u8>,
        done: Done,
    },
    KnownDirectories {
        known: Vec<u8>,
        done: Done,
    },
    /// Deletes every entry after `last`.
    Truncate {
        last: Option<LogId>,
        done: Done,
    },
    Purge {
        upto: LogId,
        done: Done,
    },
    Snapshot {
        /// The last entry that the snapshot covers.
        last: Option<LogId>,
        /// The cluster version of the registry in `data`.
        version: Version,
        meta: Vec<u8>,
        data: Vec<u8>,
        done: Done,
    },
}

/// The channel on which the writer thread sends the result of a request.
pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// The state of the writer thread. When dropped, it persists the last commit position.
pub(super) struct BatchWriter {
    database: Arc<Database>,
    memory: Arc<Mutex<Memory>>,
    clock: Clock,
    failed: Option<String>,
}

impl BatchWriter {
    pub(super) fn new(database: Arc<Database>, memory: Arc<Mutex<Memory>>) -> Self {
        BatchWriter { database, memory, clock: Clock::start(), failed: None }
    }

    /// Writes a batch in one durable commit and notifies the waiters. A request carries Raft's commit position if that
    /// has changed since the previous request.
    pub(super) fn write(&mut self, batch: Vec<(Write, Option<LogId>)>) {
        let committed = batch.iter().filter_map(|(_, committed)| *committed).max();
        let batch: Vec<Write> = batch.into_iter().map(|(request, _)| request).collect();
        if self.failed.is_none() {
            lock(&self.memory).commits.0 += 1;
            let began = self.clock.now();
            match commit(&self.database, &batch, committed) {
                Ok(()) => record_written(&mut lock(&self.memory), &batch),
                Err(error) => self.failed = Some(error.to_string()),
            }
            let mut memory = lock(&self.memory);
            memory.commits.1 += 1;
            memory.writes.record(self.clock.now().since(began));
        }
        batch.into_iter().for_each(|request| notify_waiter(request, self.failed.as_deref()));
    }
}

impl Drop for BatchWriter {
    fn drop(&mut self) {
        // A simulated crash drops this writer with its queue, so the entries may be missing.
        let committed = {
            let memory = lock(&self.memory);
            memory.committed_unsent.filter(|last| last.index < memory.written_to())
        };
        if committed.is_some() && self.failed.is_none() {
            // This only saves work at the next start. If it fails, the seed learns the position from the other seeds.
            let _ = commit(&self.database, &[], committed);
        }
    }
}

/// Returns the last entry of the stored snapshot.
fn stored_snapshot(meta: &redb::Table<'_, &str, &[u8]>) -> Result<Option<LogId>, redb::Error> {
    let snapshot_meta =
        meta.get("snapshot_meta")?.map(|value| decode_row::<SnapshotMeta>(value.value())).transpose();
    Ok(snapshot_meta.map_err(redb::Error::Io)?.and_then(|snapshot_meta| snapshot_meta.last_log_id))
}

fn commit(database: &Database, batch: &[Write], committed: Option<LogId>) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_durability(Durability::Immediate)?;
    {
        let mut log = write.open_table(LOG)?;
        let mut meta = write.open_table(META)?;
        for request in batch {
            match request {
                Write::Append { entries, version, .. } => {
                    format::raise(&mut meta, *version)?;
                    for (id, bytes) in entries {
                        log.insert(id.index, &bytes[..])?;
                    }
                }
                Write::Vote { vote, .. } => {
                    meta.insert("vote", vote.as_slice())?;
                }
                Write::KnownDirectories { known, .. } => {
                    meta.insert("known_directories", known.as_slice())?;
                }
                Write::Truncate { last, .. } => {
                    format::delete_entries(&mut log, &mut meta, after(*last)..)?;
                }
                Write::Purge { upto, .. } => {
                    format::delete_entries(&mut log, &mut meta, ..=upto.index)?;
                    meta.insert("purged", encode_row(upto).as_slice())?;
                }
                // A locally built snapshot may finish after a newer one has arrived from the leader.
                Write::Snapshot { last, .. } if stored_snapshot(&meta)? > *last => {}
                Write::Snapshot { version, meta: snapshot_meta, data, .. } => {
                    format::raise(&mut meta, *version)?;
                    meta.insert("snapshot_meta", snapshot_meta.as_slice())?;
                    meta.insert("snapshot", data.as_slice())?;
                }
            }
        }
        if let Some(committed) = committed {
            meta.insert("committed", encode_row(&committed).as_slice())?;
        }
    }
    write.commit()?;
    Ok(())
}

fn record_written(memory: &mut Memory, batch: &[Write]) {
    for request in batch {
        match request {
            Write::Append { entries, .. } => {
                memory.written = entries.last().map(|(id, _)| *id).or(memory.written);
            }
            Write::Truncate { last, .. } if memory.written_to() > after(*last) => memory.written = *last,
            Write::Purge { upto, .. } if memory.written_to() <= upto.index => memory.written = Some(*upto),
            Write::Snapshot { last, data, .. } if *last >= memory.snapshot => {
                memory.snapshot = *last;
                memory.snapshot_size = data.len() as u64;
            }
            Write::Snapshot { .. }
            | Write::Truncate { .. }
            | Write::Purge { .. }
            | Write::Vote { .. }
            | Write::KnownDirectories { .. } => {}
        }
    }
    let written_to = memory.written_to();
    memory.log.evict(written_to);
}

fn notify_waiter(request: Write, failed: Option<&str>) {
    let result = || failed.map_or(Ok(()), |error| Err(io::Error::other(error.to_owned())));
    match request {
        Write::Append { done, .. } => done.io_completed(result()),
        Write::Vote { done, .. }
        | Write::Truncate { done, .. }
        | Write::Purge { done, .. }
        | Write::KnownDirectories { done, .. }
        | Write::Snapshot { done, .. } => {
            let _ = done.send(result());
        }
    }
}
