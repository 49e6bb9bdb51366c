//! The stored state of this data directory, and the remembered state of the other seeds' directories.

use std::io;

use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::DirectoryState;
use tokio::sync::oneshot;

use super::writer::Write;
use super::{Identity, META, Store, WriteReceipt, disk_error, lock, position};
use crate::core::directories::KnownDirectories;

impl Store {
    /// Persists a new identity. The log must be empty.
    pub fn save_identity(&self, identity: Identity) -> io::Result<()> {
        self.write_meta("identity", &to_bytes(&identity))
    }

    /// Returns the directory's identity, and stores `fresh` if it has none. While the log is empty, the seed ID always
    /// comes from `fresh`, because the seed list may have been corrected since the last start.
    pub fn identity(&self, fresh: Identity) -> io::Result<Identity> {
        let known: Option<Identity> = self.read_meta("identity")?;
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
            self.save_identity(identity)?;
        }
        Ok(identity)
    }

    /// Returns how many times a seed has started on this directory.
    pub fn runs(&self) -> io::Result<u64> {
        Ok(self.read_meta("run")?.unwrap_or(0))
    }

    /// Increments the start count and returns it. The count is on disk before any other seed learns it.
    pub fn begin_run(&self) -> io::Result<u64> {
        let before = self.runs()?;
        self.write_meta("run", &to_bytes(&(before + 1)))?;
        Ok(before + 1)
    }

    /// Returns the term and the log positions that are on disk, labelled with the start count `run` and the `process`
    /// ID. The other seeds remember this state, to detect an older copy of this directory.
    pub fn directory_state(&self, run: u64, process: u64) -> DirectoryState {
        let memory = lock(&self.shared.memory);
        let term = memory.vote.map_or(0, |vote| vote.leader_id.term);
        // A leader may know that an entry is committed before its own disk has it.
        let last = memory.written.max(memory.snapshot);
        let committed = position(memory.committed.min(last).max(memory.snapshot));
        DirectoryState { run, process, term, committed, last: position(last) }
    }

    /// Returns the index of the first entry that the other seeds have committed and this disk lacks.
    pub(in crate::raft) fn first_unwritten_commit(&self) -> Option<u64> {
        let memory = lock(&self.shared.memory);
        Some(memory.written_to()).filter(|next| memory.committed.is_some_and(|last| last.index >= *next))
    }

    /// Records that another seed has identified this directory as a copy. The mark is persistent, because a restart
    /// would raise the copy's start count above the original's, and the copy would then pass the check.
    pub fn mark_as_copy(&self, reason: &str) -> io::Result<()> {
        self.write_meta("copy", &to_bytes(&reason))
    }

    /// Removes the mark that `mark_as_copy` set, at an operator's request.
    pub fn clear_copy_mark(&self) -> io::Result<()> {
        let write = self.shared.database.begin_write().map_err(disk_error)?;
        write.open_table(META).map_err(disk_error)?.remove("copy").map_err(disk_error)?;
        write.commit().map_err(disk_error)
    }

    /// Returns why this directory was marked as a copy, if it was.
    pub fn copy_mark(&self) -> io::Result<Option<String>> {
        self.read_meta("copy")
    }

    /// Records that a leader has contradicted this log. Only a recovery from this directory removes the mark.
    pub fn mark_as_diverged(&self, report: &str) -> io::Result<()> {
        self.write_meta("diverged", &to_bytes(&report))
    }

    /// Returns how a leader has contradicted this log, if one has.
    pub fn divergence_mark(&self) -> io::Result<Option<String>> {
        self.read_meta("diverged")
    }

    /// Loads the remembered state of the other seeds' directories.
    pub fn known_directories(&self) -> io::Result<KnownDirectories> {
        Ok(self.read_meta("known_directories")?.unwrap_or_default())
    }

    /// Queues a write of the other seeds' directory states. Raft does not wait for it, because the data only guards
    /// against operator mistakes and may lose its last second.
    pub fn save_known_directories(&self, known: &KnownDirectories) -> io::Result<WriteReceipt> {
        let (done, written) = oneshot::channel();
        self.send(Write::KnownDirectories { known: to_bytes(known), done })?;
        Ok(written)
    }
}
