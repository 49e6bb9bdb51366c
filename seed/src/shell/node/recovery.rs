//! Errors for data directories that a seed cannot start on, with advice for the operator.

use std::io;

use coterie_common::net::Failure;

use super::Options;
use crate::raft::Store;

/// How to replace a seed's data. It must never suggest emptying a majority of the directories.
fn replacement_advice(options: &Options) -> String {
    format!(
        "If `coterie status` shows a leader without this seed, move the directory away, run coterie \
         seed-replace {} and start this seed again. Otherwise keep every directory and read \
         docs/operate/recovery.md",
        options.own
    )
}

/// The failure of a seed whose store fails verification.
pub(super) fn damaged_store_failure(options: &Options, error: &io::Error) -> Failure {
    Failure::running(format!(
        "data directory {}: {error}. {}",
        options.data.display(),
        replacement_advice(options)
    ))
}

/// The failure of a seed whose directory another seed has reported as a copy, now or in an earlier run.
pub(super) fn copied_directory_failure(options: &Options, store: &Store, report: &str) -> Failure {
    let clearing = store.runs().map_or_else(
        |_| String::new(),
        |run| format!(" If the report is wrong, start this seed with --clear-copy-mark {run}."),
    );
    Failure::running(format!(
        "data directory {} is a copy of another: {report}.{clearing} {}",
        options.data.display(),
        replacement_advice(options)
    ))
}

/// Clears the mark that was set in the directory's run number `run`.
///
/// The number ties the option to one report. Left in a unit file, the option does not clear a later mark.
#[cfg(feature = "cli")]
pub(in crate::shell) fn clear_copy_mark(options: &Options, run: u64) -> Result<(), Failure> {
    let store = super::open(options)?;
    let failed = |error| super::data_directory_failure(&options.data, &error);
    match store.copy_mark().map_err(failed)? {
        Some(report) if store.runs().map_err(failed)? == run => {
            store.clear_copy_mark().map_err(failed)?;
            tracing::warn!("--clear-copy-mark {run}: cleared the mark ({report})");
        }
        Some(_) => {
            tracing::warn!("--clear-copy-mark {run}: ignored, because the mark has a different number");
        }
        None => tracing::warn!("--clear-copy-mark {run}: the directory has no mark; remove the option"),
    }
    Ok(())
}
