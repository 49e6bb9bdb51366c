//! Rewrites a store for `--force-new-cluster`, so that its log belongs to a successor cluster.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{ClusterId, SeedRecord};
use coterie_common::{Timestamp, Version};
use openraft::Membership;
use redb::Database;

use super::{Identity, LOG, META, Memory, Store, disk_error, format, load, lock};
use crate::core::Payload;
use crate::core::registry::{Registry, successor_index, successor_of};
use crate::raft::commit::commit;
use crate::raft::encoding::encode_row;
use crate::raft::{LogId, SnapshotMeta, Vote};

impl Store {
    /// Turns this log's cluster into a successor whose only seed is this one, at `address` and with the new
    /// `directory_id`. `now` is the time by the system clock. Returns the new cluster ID.
    ///
    /// Every entry on this disk is applied. Only the lost seeds knew whether the last entries were committed, and
    /// dropping them could undo a change that was already announced. The log becomes one snapshot whose index and term
    /// exceed those of every former seed, so their messages cannot change it.
    ///
    /// The rewrite is one commit. After a crash the store holds either the old cluster or the new one.
    pub fn force_new_cluster(
        &self,
        address: &str,
        directory_id: u64,
        now: Timestamp,
    ) -> io::Result<ClusterId> {
        let (registry, term) = self.replay()?;
        let index = successor_index(registry.applied(), now);
        let key = registry.seed_at(address).and_then(|id| registry.seeds().get(&id)?.key);
        let record = SeedRecord { address: address.to_owned(), directory_id: Some(directory_id), key };
        self.write_successor(&successor_of(registry, record, index, now), term + 1)
    }

    /// Returns the longer of the `configured` lease and the longest that any entry on this disk records.
    pub fn longest_lease(&self, configured: Duration) -> io::Result<Duration> {
        Ok(self.replay()?.0.longest_lease(configured))
    }

    /// Applies every entry on this disk, committed or not. Returns the registry and the highest term.
    fn replay(&self) -> io::Result<(Registry, u64)> {
        let snapshot = self.snapshot()?;
        let vote = lock(&self.shared.memory).vote;
        let mut term = vote.map_or(0, |vote| vote.leader_id.term);
        // The first entry of a log, the initial membership, has index 0.
        let from = snapshot.as_ref().map_or(0, |registry| registry.applied() + 1);
        let mut registry = snapshot.unwrap_or_default();
        self.visit_entries(from, |entry| {
            term = term.max(entry.log_id.committed_leader_id().term);
            apply(&mut registry, entry);
        })?;
        Ok((registry, term))
    }

    /// Replaces the contents of this store with the successor cluster in `registry`, which has one seed. Returns the
    /// cluster ID.
    pub(super) fn write_successor(&self, registry: &Registry, term: u64) -> io::Result<ClusterId> {
        let (Some(cluster), Some((&id, &SeedRecord { directory_id: Some(directory_id), .. }))) =
            (registry.cluster(), registry.seeds().first_key_value())
        else {
            unreachable!("a successor has a cluster ID and one seed with a directory ID")
        };
        let rows = vec![
            ("identity", to_bytes(&Identity { id, directory_id })),
            ("vote", encode_row(&Vote::new(term, id.0))),
        ];
        self.replace_log(registry, term, rows)?;
        Ok(cluster)
    }

    /// Replaces the log with a committed snapshot of `registry` in `term`. Writes the further metadata `rows` in the
    /// same commit. Raft must not be running.
    pub(super) fn replace_log(
        &self,
        registry: &Registry,
        term: u64,
        mut rows: Vec<(&str, Vec<u8>)>,
    ) -> io::Result<()> {
        let last = LogId::new_term_index(term, registry.applied());
        let voters: BTreeSet<u64> = registry.voters().iter().map(|id| id.0).collect();
        let voters = Membership::new_with_defaults(vec![voters], []);
        let snapshot_meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: super::super::Membership::new(Some(last), voters),
        };
        rows.extend([
            ("committed", encode_row(&last)),
            ("purged", encode_row(&last)),
            ("snapshot_meta", encode_row(&snapshot_meta)),
            ("snapshot", to_bytes(registry)),
        ]);
        replace(&self.shared.database, &rows, registry.version()).map_err(disk_error)?;
        let loaded = load(&self.shared.database)?;
        {
            // The writer thread may be counting a commit of other metadata.
            let mut memory = lock(&self.shared.memory);
            *memory = Memory { commits: memory.commits, ..loaded };
        }
        self.refresh_history()
    }
}

fn apply(registry: &mut Registry, entry: super::LogEntry) {
    let entry = commit(entry);
    match entry.payload {
        Payload::Entry(body) => drop(registry.apply(entry.index, &body)),
        Payload::Seeds(sets) => registry.set_voter_sets(entry.index, sets),
        Payload::Blank => registry.skip(entry.index),
    }
}

/// Empties the log and writes the metadata `rows`, whose snapshot is at cluster `version`. Also deletes the other
/// seeds' directory states and the marks, because the directory now has a new ID.
fn replace(database: &Database, rows: &[(&str, Vec<u8>)], version: Version) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        write.open_table(LOG)?.retain(|_, _| false)?;
        let mut meta = write.open_table(META)?;
        for gone in ["known_directories", "copy", "diverged"] {
            meta.remove(gone)?;
        }
        format::set(&mut meta, version)?;
        for (key, bytes) in rows {
            meta.insert(*key, bytes.as_slice())?;
        }
    }
    write.commit()?;
    Ok(())
}
