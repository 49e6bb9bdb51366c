//! What this directory has, and what is remembered of the others'.

use std::io;

use coterie_common::codec::to_bytes;
use coterie_common::message::DirectoryState;
use tokio::sync::oneshot;

use super::writer::Write;
use super::{Identity, META, Store, Written, disk, lock, position, read};
use crate::core::directories::KnownDirectories;

impl Store {
    /// The directory takes another seat. Only one whose log is empty may.
    pub fn take_seat(&self, identity: Identity) -> io::Result<()> {
        self.write_meta("identity", &to_bytes(&identity))
    }

    /// The identity of the directory; `fresh` is given to one that has none. While its log is empty, the seed's
    /// id is always that of `fresh`, for the list may have been corrected since the last start.
    pub fn identity(&self, fresh: Identity) -> io::Result<Identity> {
        let known: Option<Identity> = self.meta("identity")?.map(|bytes| read(&bytes)).transpose()?;
        let is_empty = {
            let memory = lock(&self.shared.memory);
            memory.last.is_none() && memory.snapshot.is_none()
        };
        let identity = match known {
            Some(known) if is_empty => Identity { id: fresh.id, ..known },
            Some(known) => known,
            None => fresh,
        };
        if known != Some(identity) {
            self.take_seat(identity)?;
        }
        Ok(identity)
    }

    /// How many times a seed has started on this directory.
    pub fn runs(&self) -> io::Result<u64> {
        Ok(self.meta("run")?.map(|bytes| read(&bytes)).transpose()?.unwrap_or(0))
    }

    /// A seed starts on this directory; returns how many have done so. On disk before anybody is told.
    pub fn begin_run(&self) -> io::Result<u64> {
        let before = self.runs()?;
        self.write_meta("run", &to_bytes(&(before + 1)))?;
        Ok(before + 1)
    }

    /// What is on disk, for the other seeds to remember.
    pub fn directory_state(&self, (run, process): (u64, u64)) -> DirectoryState {
        let memory = lock(&self.shared.memory);
        let term = memory.vote.map_or(0, |vote| vote.leader_id.term);
        // A leader may know an entry to be committed before its own disk has it.
        let last = memory.written.max(memory.snapshot);
        let committed = position(memory.committed.min(last).max(memory.snapshot));
        DirectoryState { run, process, term, committed, last: position(last) }
    }

    /// The index of the first entry that is committed, by the disks of others, and not on this one.
    pub(in crate::raft) fn first_unwritten_commit(&self) -> Option<u64> {
        let memory = lock(&self.shared.memory);
        Some(memory.written_to()).filter(|next| memory.committed.is_some_and(|last| last.index >= *next))
    }

    /// Notes that another seed has found this directory to be a copy. It stays one: who starts on it again would count
    /// one start more than the original, and pass for it.
    pub fn mark_as_copy(&self, doubt: &str) -> io::Result<()> {
        self.write_meta("copy", &to_bytes(&doubt))
    }

    /// Removes the mark, at an operator's request.
    pub fn clear_copy_mark(&self) -> io::Result<()> {
        let write = self.shared.database.begin_write().map_err(disk)?;
        write.open_table(META).map_err(disk)?.remove("copy").map_err(disk)?;
        write.commit().map_err(disk)
    }

    /// Why this directory was found to be a copy, if it was.
    pub fn copy_mark(&self) -> io::Result<Option<String>> {
        self.meta("copy")?.map(|bytes| read(&bytes)).transpose()
    }

    /// What is remembered of the other seeds' directories.
    pub fn known_directories(&self) -> io::Result<KnownDirectories> {
        self.meta("known_directories")?.map_or_else(|| Ok(KnownDirectories::default()), |bytes| read(&bytes))
    }

    /// Remembers it; whether that worked is told later. Nothing of the log waits for it: it protects from a mistake,
    /// and the last second of it may be lost.
    pub fn keep_known_directories(&self, known: &KnownDirectories) -> io::Result<Written> {
        let (done, written) = oneshot::channel();
        self.send(Write::KnownDirectories { known: to_bytes(known), done })?;
        Ok(written)
    }
}
