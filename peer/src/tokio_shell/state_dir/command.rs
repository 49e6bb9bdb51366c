//! The file that proves the end of a wrapped command to the peer's successor.
//!
//! The command's supervisor holds a lock on it, and writes a mark into it when all the command's processes have ended. A
//! free lock alone proves nothing, because the supervisor may have been killed.

use std::fs::{File, TryLockError};
use std::io::Read;
use std::time::Duration;

use coterie_supervision::child::{ENDED_MARK, Unkillable};
use tokio::time::sleep;

use super::kernel::name_file;

/// The interval between checks of whether an earlier supervisor still waits for a process.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the file's name in the record. Release 0.5.0 has no prefix, takes a free lock as a proof, and keeps an old mark.
/// With the prefix, neither release accepts the other's file.
pub(super) fn name(file: &File) -> Option<String> {
    name_file(file).map(|name| format!("marked:{name}"))
}

/// Returns the start of the file's content.
fn read(file: &File) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    file.take(ENDED_MARK.len() as u64 + 1).read_to_end(&mut content).ok().map(|_| content)
}

/// Returns a new locked file at `path`. An earlier supervisor may still write to the old one.
#[cfg(unix)]
pub(super) fn create(path: &std::path::Path) -> std::io::Result<File> {
    if let Some(content) = File::open(path).ok().and_then(|old| read(&old)) {
        // A power failure can leave zeros.
        if !ENDED_MARK.starts_with(&content) && content.iter().any(|byte| *byte != 0) {
            return Err(std::io::Error::other("Coterie did not write this file"));
        }
        std::fs::remove_file(path)?;
    }
    let file = coterie_common::net::platform::open_private(path)?;
    file.try_lock()?;
    Ok(file)
}

/// Returns whether the command has provably ended, or `None` while its supervisor still runs.
pub(super) fn has_ended(file: &File) -> Option<bool> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => None,
        locked => Some(locked.is_ok() && read(file).is_some_and(|content| content == ENDED_MARK)),
    }
}

/// Raises the health warning until the supervisor has ended.
pub(super) async fn warn_while_running(file: File) {
    let _warning = Unkillable::raise("a process of the previous peer's command".to_owned());
    while has_ended(&file).is_none() {
        sleep(WATCH_INTERVAL).await;
    }
}
