//! The format version that every store records.

use std::io;

use coterie_common::codec::to_bytes;
use redb::{Database, ReadableTable};

use super::{LOG, META, disk_error, invalid, read};

/// The format version. Change it whenever the tables or the meaning of their bytes change.
const FORMAT: u32 = 5;

/// Records the format version in a new store. Rejects a store of any other format before its data is read or written.
pub(super) fn check(database: &Database) -> io::Result<()> {
    let write = database.begin_write().map_err(disk_error)?;
    {
        write.open_table(LOG).map_err(disk_error)?;
        let mut meta = write.open_table(META).map_err(disk_error)?;
        let format =
            meta.get("format").map_err(disk_error)?.map(|value| read::<u32>(value.value())).transpose()?;
        let is_new = meta.get("identity").map_err(disk_error)?.is_none();
        match format {
            Some(FORMAT) => {}
            Some(other) => {
                return Err(invalid(format!(
                    "the store has format {other}, but this program supports format {FORMAT}; run the \
                     release that wrote it"
                )));
            }
            None if is_new => drop(meta.insert("format", to_bytes(&FORMAT).as_slice()).map_err(disk_error)?),
            None => {
                return Err(invalid(
                    "the store has no format version, so it predates the first release".to_owned(),
                ));
            }
        }
    }
    write.commit().map_err(disk_error)
}
