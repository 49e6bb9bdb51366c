//! The implementations of openraft's log storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use bytes::Bytes;
use coterie_common::base::limits::APPEND_BYTES_MAX;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};

use super::writer::Write;
use super::{Store, after, format, lock, update_history};
use crate::raft::encoding::encode_row;
use crate::raft::{LogEntry, LogId, Types, Vote};

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(range, usize::MAX)
    }

    /// Limits a batch by bytes and not by count, because entries with the evidence of many deaths must still fit in a
    /// frame.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(start..end, APPEND_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(lock(&self.shared.memory).vote)
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let memory = lock(&self.shared.memory);
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let bytes = encode_row(vote);
        self.write_and_wait(|done| Write::Vote { vote: bytes, done }).await?;
        lock(&self.shared.memory).vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut memory = lock(&self.shared.memory);
        memory.committed = committed;
        memory.committed_unsent = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(lock(&self.shared.memory).committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        let mut version = format::FIRST_VERSION;
        {
            let mut memory = lock(&self.shared.memory);
            for entry in entries {
                let row = Bytes::from(encode_row(&entry).into_boxed_slice());
                encoded.push((entry.log_id, row.clone()));
                version = version.max(format::version_of(&entry));
                update_history(&mut memory.history, &entry);
                if matches!(entry.payload, EntryPayload::Membership(_)) {
                    memory.voters_at = entry.log_id.index;
                }
                memory.last = Some(entry.log_id);
                memory.log.push(entry.log_id.index, row);
            }
        }
        self.send(Write::Append { entries: encoded, version, done: callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = after(last_log_id);
        {
            let mut memory = lock(&self.shared.memory);
            memory.log.truncate(from);
            if memory.last.is_some_and(|last| last.index >= from) {
                memory.last = last_log_id.max(memory.purged);
            }
        }
        self.write_and_wait(|done| Write::Truncate { last: last_log_id, done }).await?;
        self.refresh_history()
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        {
            let mut memory = lock(&self.shared.memory);
            memory.log.purge(log_id.index + 1);
            memory.purged = memory.purged.max(Some(log_id));
            memory.last = memory.last.max(Some(log_id));
        }
        self.write_and_wait(|done| Write::Purge { upto: log_id, done }).await
    }
}
