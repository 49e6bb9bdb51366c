//! Reads, checks and translates all rows of a store of b7a2f8a. An error is the reason to refuse the store.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::FRAME_BYTES_MAX;
use coterie_common::wire::codec::{from_bytes, from_trusted_bytes, to_bytes};
use redb::{Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableError, TableHandle};
use serde::de::DeserializeOwned;

use super::old::{self, LogId, LogRow, Payload};
use super::{entries, snapshot};
use crate::raft::store::{LOG, META};

/// The format of a migrated store: that of cluster version 1.
const FORMAT: u32 = 5;

/// The metadata rows that b7a2f8a wrote. All but the snapshot have the same bytes in format 5.
const META_KEYS: [&str; 6] = ["identity", "vote", "committed", "purged", "snapshot_meta", "snapshot"];

/// The whole content of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    pub(super) log: BTreeMap<u64, Vec<u8>>,
    pub(super) meta: BTreeMap<String, Vec<u8>>,
}

impl Rows {
    /// Returns whether `database` has rows but no format version.
    pub(super) fn need_migration(database: &Database) -> Result<bool, redb::Error> {
        let read = database.begin_read()?;
        match read.open_table(META) {
            Ok(meta) if meta.is_empty()? => Ok(!read.open_table(LOG)?.is_empty()?),
            Ok(meta) => Ok(meta.get("format")?.is_none()),
            Err(TableError::TableDoesNotExist(_)) => Ok(read.list_tables()?.next().is_some()),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads every row. Fails if `database` has a table besides the log and the metadata.
    pub(super) fn read(database: &Database) -> Result<Self, String> {
        let (rows, tables) = Self::read_with_table_names(database).map_err(|error| error.to_string())?;
        match tables.iter().find(|name| *name != LOG.name() && *name != META.name()) {
            Some(name) => Err(format!("it has the unknown table {name:?}")),
            None => Ok(rows),
        }
    }

    fn read_with_table_names(database: &Database) -> Result<(Self, Vec<String>), redb::Error> {
        let read = database.begin_read()?;
        let mut rows = Rows::default();
        for row in read.open_table(LOG)?.iter()? {
            let (index, value) = row?;
            rows.log.insert(index.value(), value.value().to_vec());
        }
        for row in read.open_table(META)?.iter()? {
            let (key, value) = row?;
            rows.meta.insert(key.value().to_owned(), value.value().to_vec());
        }
        let tables = read.list_tables()?.map(|table| table.name().to_owned()).collect();
        Ok((rows, tables))
    }

    /// Writes every row in one durable commit.
    pub(super) fn write(&self, database: &Database) -> Result<(), redb::Error> {
        let write = database.begin_write()?;
        {
            let mut log = write.open_table(LOG)?;
            for (index, value) in &self.log {
                log.insert(index, value.as_slice())?;
            }
            let mut meta = write.open_table(META)?;
            for (key, value) in &self.meta {
                meta.insert(key.as_str(), value.as_slice())?;
            }
        }
        Ok(write.commit()?)
    }

    fn decode_meta<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, String> {
        let value = self.meta.get(key).map(|bytes| decode(bytes)).transpose();
        value.map_err(|cause| format!("row {key:?}: {cause}"))
    }
}

/// Translates the rows of b7a2f8a to those of format 5.
pub(super) fn translate(mut rows: Rows) -> Result<Rows, String> {
    if let Some(key) = rows.meta.keys().find(|key| !META_KEYS.contains(&key.as_str())) {
        return Err(format!("it has the unknown row {key:?}"));
    }
    rows.decode_meta::<old::Identity>("identity")?.ok_or("it has no identity")?;
    rows.decode_meta::<LogId>("committed")?;
    if rows.decode_meta::<old::RaftVote>("vote")?.is_some_and(|vote| vote.voted_for.is_none()) {
        return Err("its vote names no seed".to_owned());
    }
    let purged: Option<LogId> = rows.decode_meta("purged")?;
    let snapshot_end = translate_snapshot(&mut rows)?;
    if let Some(purged) = purged.filter(|purged| Some(purged.index) > snapshot_end) {
        return Err(format!("no snapshot covers the purged entry {}", purged.index));
    }
    let mut previous = purged;
    for (index, bytes) in &mut rows.log {
        let expected = previous.map_or(0, |previous| previous.index.saturating_add(1));
        if *index != expected {
            return Err(format!("entry {index} is stored where entry {expected} should follow"));
        }
        let (id, translated) =
            translate_entry(*index, bytes, previous).map_err(|cause| format!("entry {index}: {cause}"))?;
        *bytes = translated;
        previous = Some(id);
    }
    rows.meta.insert("format".to_owned(), to_bytes(&FORMAT));
    Ok(rows)
}

/// Translates the snapshot in place, and returns the index of its last entry.
fn translate_snapshot(rows: &mut Rows) -> Result<Option<u64>, String> {
    let meta: Option<old::SnapshotMeta> = rows.decode_meta("snapshot_meta")?;
    let (meta, registry) = match (meta, rows.decode_meta::<old::Registry>("snapshot")?) {
        (Some(meta), Some(registry)) => (meta, registry),
        (None, None) => return Ok(None),
        _ => return Err("it has only one of the two rows of a snapshot".to_owned()),
    };
    let end = meta.last.map(|last| last.index);
    if end.unwrap_or(0) != registry.applied {
        return Err(format!("the snapshot ends at entry {}, but its metadata does not", registry.applied));
    }
    let translated = snapshot::translate(registry).map_err(|cause| format!("the snapshot: {cause}"))?;
    rows.meta.insert("snapshot".to_owned(), translated);
    Ok(end)
}

/// Translates the row at `index`, which follows the entry `previous`.
fn translate_entry(index: u64, bytes: &[u8], previous: Option<LogId>) -> Result<(LogId, Vec<u8>), String> {
    let LogRow { id, payload } = decode(bytes)?;
    if id.index != index {
        return Err(format!("it has index {}", id.index));
    }
    if previous.is_some_and(|previous| previous.term > id.term) {
        return Err("its term is lower than that of the previous entry".to_owned());
    }
    let payload = match payload {
        Payload::Blank => Payload::Blank,
        Payload::Normal(entry) => Payload::Normal(entries::entry(entry)?),
        Payload::Membership(membership) => {
            if membership.voter_sets.is_empty() || membership.voter_sets.iter().any(BTreeSet::is_empty) {
                return Err("it has an empty set of voters".to_owned());
            }
            Payload::Membership(membership)
        }
    };
    Ok((id, to_bytes(&LogRow { id, payload })))
}

/// Decodes a row. The lower limit keeps a row of another layout from causing a large allocation. It counts decoded bytes,
/// so it applies only to rows that cannot reach it.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let is_small = bytes.len() <= FRAME_BYTES_MAX / 16;
    if is_small { from_bytes(bytes) } else { from_trusted_bytes(bytes) }.map_err(|error| error.to_string())
}
