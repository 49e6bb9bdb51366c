//! The entry point through which `testing/fuzz` reaches the migration. It is not a stable API.

use coterie_common::wire::codec::{from_bytes, to_bytes};

use super::rows::{self, Rows};
use super::{entries, snapshot};
use crate::core::entry::Entry;
use crate::raft::encoding::{decode_row, read};
use crate::raft::{LogEntry, SnapshotMeta, Vote};

/// Migrates `input` as an entry, as a snapshot and as all rows of a store of b7a2f8a.
///
/// Panics if a seed cannot read a result, because the migration replaces the only copy of the store.
pub fn migrate(input: &[u8]) {
    if let Ok(Ok(entry)) = from_bytes(input).map(entries::entry) {
        assert_eq!(read::<Entry>(&to_bytes(&entry)).ok(), Some(entry));
    }
    // This translation reads its own result back.
    let _ = from_bytes(input).map(snapshot::translate);
    if let Ok(Ok(rows)) = from_bytes(input).map(|(log, meta)| rows::translate(Rows { log, meta })) {
        assert!(rows.log.values().all(|row| decode_row::<LogEntry>(row).is_ok()));
        assert!(rows.meta.get("vote").is_none_or(|row| decode_row::<Vote>(row).is_ok()));
        assert!(rows.meta.get("snapshot_meta").is_none_or(|row| decode_row::<SnapshotMeta>(row).is_ok()));
    }
}
