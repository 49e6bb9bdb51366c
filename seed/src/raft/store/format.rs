//! The format number that every store records.
//!
//! The format follows the highest cluster version of the entries and the snapshot in the store: versions 1 to 9 are
//! formats 5 to 13. It changes in the transaction that changes the contents. An older release can therefore
//! open the store exactly as long as it can read everything in it.

use std::io;

use coterie_common::wire::codec::to_bytes;
use coterie_common::{Version, VersionRange};
use openraft::EntryPayload;
use redb::{Database, KeyRange, ReadableTable, Table};

use super::{LOG, META, disk_error, invalid, read_registry};
use crate::raft::LogEntry;
use crate::raft::encoding::decode_row;
use crate::raft::encoding::read;

/// The cluster version of release 0.1.0. A store without entries has its format, so that every release can open it.
pub(super) const FIRST_VERSION: Version = Version(1);

/// The difference between a format and its cluster version.
const FORMAT_OFFSET: u32 = 4;

type LogTable<'a> = Table<'a, u64, &'static [u8]>;
type MetaTable<'a> = Table<'a, &'static str, &'static [u8]>;

fn format_of(version: Version) -> u32 {
    FORMAT_OFFSET + u32::from(version.0)
}

/// Returns the cluster version that a seed must support to read `entry`.
pub(super) fn version_of(entry: &LogEntry) -> Version {
    match &entry.payload {
        EntryPayload::Normal(entry) => entry.version,
        EntryPayload::Blank | EntryPayload::Membership(_) => FIRST_VERSION,
    }
}

/// Records the first format in a new store. Rejects an unsupported format before any data is read or written.
pub(super) fn check(database: &Database) -> io::Result<()> {
    let write = database.begin_write().map_err(disk_error)?;
    {
        write.open_table(LOG).map_err(disk_error)?;
        let mut meta = write.open_table(META).map_err(disk_error)?;
        let is_new = meta.get("identity").map_err(disk_error)?.is_none();
        match stored(&meta)? {
            Some(format) => check_supported(format).map_err(invalid)?,
            None if is_new => set(&mut meta, FIRST_VERSION).map_err(disk_error)?,
            None => {
                return Err(invalid(
                    "the store has no format version, so it predates the first release".to_owned(),
                ));
            }
        }
    }
    write.commit().map_err(disk_error)
}

fn check_supported(format: u32) -> Result<(), String> {
    let (first, latest) = (format_of(FIRST_VERSION), format_of(Version::LATEST));
    if format < first {
        Err(format!(
            "the store has format {format}, but this program supports formats {first}-{latest}; run the release that \
             wrote it"
        ))
    } else if format > latest {
        let version = format - FORMAT_OFFSET;
        let own = VersionRange::up_to(Version::LATEST);
        Err(format!(
            "the store is at cluster version {version} (format {format}), but this program supports versions {own}; \
             run a release that supports version {version}"
        ))
    } else {
        Ok(())
    }
}

fn stored(meta: &MetaTable<'_>) -> io::Result<Option<u32>> {
    meta.get("format").map_err(disk_error)?.map(|value| read(value.value())).transpose()
}

/// Records the format of `version`, which must be the highest version of anything in the store.
pub(super) fn set(meta: &mut MetaTable<'_>, version: Version) -> Result<(), redb::Error> {
    meta.insert("format", to_bytes(&format_of(version)).as_slice())?;
    Ok(())
}

/// Raises the format to that of `version`, unless it is already as high.
pub(super) fn raise(meta: &mut MetaTable<'_>, version: Version) -> Result<(), redb::Error> {
    if version > FIRST_VERSION && stored(meta)? < Some(format_of(version)) {
        set(meta, version)?;
    }
    Ok(())
}

/// Deletes the entries in `range`, and lowers the format if only they needed it. An upgrade whose entry was never
/// committed then does not prevent a rollback.
pub(super) fn delete_entries(
    log: &mut LogTable<'_>,
    meta: &mut MetaTable<'_>,
    range: impl KeyRange<u64>,
) -> Result<(), redb::Error> {
    let deleted_version = highest_version(log, &range)?;
    log.retain_in(range, |_, _| false)?;
    if deleted_version == FIRST_VERSION {
        return Ok(());
    }
    let snapshot = meta.get("snapshot")?.map(|data| read_registry(data.value())).transpose()?;
    let snapshot_version = snapshot.map_or(FIRST_VERSION, |registry| registry.version());
    set(meta, highest_version(log, ..)?.max(snapshot_version))
}

/// Returns the highest cluster version of the entries in `range`.
fn highest_version(log: &LogTable<'_>, range: impl KeyRange<u64>) -> Result<Version, redb::Error> {
    let mut highest = FIRST_VERSION;
    for row in log.range(range)? {
        let (_, entry) = row?;
        highest = highest.max(version_of(&decode_row(entry.value())?));
    }
    Ok(highest)
}
