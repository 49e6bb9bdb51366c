//! Rewrites a store for `--force-new-cluster`, so that its log belongs to a successor cluster.

use std::collections::BTreeSet;
use std::io;

use coterie_common::codec::to_bytes;
use coterie_common::limits::SUCCESSOR_INDEX_GAP;
use coterie_common::message::{ClusterId, SeedRecord};
use openraft::Membership;
use redb::Database;

use super::{Identity, LOG, META, Store, disk_error, load, lock};
use crate::core::Payload;
use crate::core::registry::{Registry, successor_of};
use crate::raft::machine::commit;
use crate::raft::{LogId, SnapshotMeta, Vote};

impl Store {
    /// Turns this log's cluster into a successor whose only seed is this one, at `address` and with the new
    /// `directory_id`. Returns the new cluster ID.
    ///
    /// Every entry on this disk is applied. Only the lost seeds knew whether the last entries were committed, and
    /// dropping them could undo a change that was already announced. The log becomes one snapshot whose index and term
    /// exceed those of every former seed, so their messages cannot change it.
    ///
    /// The rewrite is one commit. After a crash the store holds either the old cluster or the new one.
    pub fn force_new_cluster(&self, address: &str, directory_id: u64) -> io::Result<ClusterId> {
        let snapshot = self.snapshot()?;
        let vote = lock(&self.shared.memory).vote;
        let mut term = vote.map_or(0, |vote| vote.leader_id.term);
        // The first entry of a log, the initial membership, has index 0.
        let from = snapshot.as_ref().map_or(0, |registry| registry.applied() + 1);
        let mut registry = snapshot.unwrap_or_default();
        for entry in self.entries(from.., usize::MAX)? {
            term = term.max(entry.log_id.committed_leader_id().term);
            apply(&mut registry, entry);
        }
        let index = registry.applied() + SUCCESSOR_INDEX_GAP;
        let key = registry.seed_at(address).and_then(|id| registry.seeds().get(&id)?.key);
        let record = SeedRecord { address: address.to_owned(), directory_id: Some(directory_id), key };
        let registry = successor_of(registry, record, index);
        let (Some(cluster), Some((id, _))) = (registry.cluster(), registry.seeds().first_key_value()) else {
            unreachable!("a successor has a cluster ID and one seed")
        };
        let last = LogId::new_term_index(term + 1, index);
        let voters = Membership::new_with_defaults(vec![BTreeSet::from([id.0])], []);
        let snapshot_meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: super::super::Membership::new(Some(last), voters),
        };
        let identity = Identity { id: *id, directory_id };
        let rows = [
            ("identity", to_bytes(&identity)),
            ("vote", to_bytes(&Vote::new(term + 1, id.0))),
            ("committed", to_bytes(&last)),
            ("purged", to_bytes(&last)),
            ("snapshot_meta", to_bytes(&snapshot_meta)),
            ("snapshot", to_bytes(&registry)),
        ];
        replace(&self.shared.database, &rows).map_err(disk_error)?;
        *lock(&self.shared.memory) = load(&self.shared.database)?;
        self.refresh_history()?;
        Ok(cluster)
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

/// Empties the log and writes the metadata `rows`. Also deletes the other seeds' directory states and the copy mark,
/// because the directory now has a new ID.
fn replace(database: &Database, rows: &[(&str, Vec<u8>)]) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        write.open_table(LOG)?.retain(|_, _| false)?;
        let mut meta = write.open_table(META)?;
        for gone in ["known_directories", "copy"] {
            meta.remove(gone)?;
        }
        for (key, bytes) in rows {
            meta.insert(*key, bytes.as_slice())?;
        }
    }
    write.commit()?;
    Ok(())
}
