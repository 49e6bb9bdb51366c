//! Stores whose log starts with a snapshot: that of a restored backup, and that of a cluster with a first epoch.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use coterie_common::base::limits::FIRST_EPOCH_MAX;
use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{ClusterId, SeedId};
use coterie_common::{Epoch, Timestamp};

use super::{Memory, Store, lock};
use crate::core::hello::FirstEpoch;
use crate::core::registry::Registry;

/// The subdirectory in which a restored store is built. The data directory itself may be a mount point, which cannot
/// be renamed.
const STAGING: &str = "restore.new";

impl Store {
    /// Creates a store in `directory` for the successor cluster in `registry`, and returns the cluster ID.
    ///
    /// Fails if the directory holds data. After a failure or a crash, the directory has a complete store or none.
    pub fn create_restored(directory: &Path, registry: &Registry) -> io::Result<ClusterId> {
        check_empty(directory)?;
        let staging = directory.join(STAGING);
        if staging.exists() {
            fs::remove_dir_all(&staging)?;
        }
        let restored = build_and_move(&staging, directory, registry);
        // A later restore removes whatever remains.
        let _ = fs::remove_dir_all(&staging);
        restored
    }

    /// Returns what this store states about its first epoch: `configured` while the log is empty, and afterwards the
    /// one that the log began with. The result is meaningless once the log has a history.
    pub fn first_epoch(&self, configured: FirstEpoch) -> FirstEpoch {
        let memory = lock(&self.shared.memory);
        if is_empty(&memory) {
            configured
        } else {
            FirstEpoch::Fixed(Epoch(memory.snapshot.map_or(0, |last| last.index)))
        }
    }

    /// Returns when a seed first started on this empty directory, in microseconds. It stores `now` the first time, because
    /// other seeds may bootstrap with that time while this one restarts.
    pub fn creation_time(&self, now: Timestamp) -> io::Result<Epoch> {
        let known = self.read_meta("created")?;
        let time = known.unwrap_or(now.as_micros().min(FIRST_EPOCH_MAX));
        if known.is_none() && is_empty(&lock(&self.shared.memory)) {
            self.write_meta("created", &to_bytes(&time))?;
        }
        Ok(Epoch(time))
    }

    /// Begins an empty log with a snapshot at index `epoch` that holds only the `voters`. It takes the place of Raft's
    /// initial entry, and has the same term. Returns `false` and changes nothing if the log has already begun.
    pub fn begin_log_at(&self, epoch: Epoch, voters: BTreeSet<SeedId>) -> io::Result<bool> {
        if !is_empty(&lock(&self.shared.memory)) {
            return Ok(false);
        }
        let mut registry = Registry::default();
        registry.set_voter_sets(epoch.0, vec![voters]);
        self.replace_log(&registry, 0, Vec::new())?;
        Ok(true)
    }
}

fn is_empty(memory: &Memory) -> bool {
    memory.last.is_none() && memory.snapshot.is_none()
}

/// Checks that `directory` does not exist, or has only the files of a new file system or an interrupted restore.
fn check_empty(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if name != STAGING && name != "lost+found" {
            let text = format!(
                "it already holds data ({}), which may be newer than the backup; read docs/operate/backup.md before \
                 you move that away",
                name.display()
            );
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
    }
    Ok(())
}

fn build_and_move(staging: &Path, directory: &Path, registry: &Registry) -> io::Result<ClusterId> {
    // The store is closed at the end of this statement.
    let cluster = Store::open(staging)?.write_successor(registry, 1)?;
    // A seed may have started on the directory meanwhile.
    check_empty(directory)?;
    for entry in fs::read_dir(staging)? {
        let entry = entry?;
        fs::rename(entry.path(), directory.join(entry.file_name()))?;
    }
    // Other systems cannot open a directory as a file.
    if cfg!(unix) {
        File::open(directory)?.sync_all()?;
    }
    Ok(cluster)
}
