//! Opens, checks and watches the data directory, and builds the errors for one that a seed cannot run on.

use std::io;
use std::path::Path;

use coterie_common::health::warnings::STORE_LOST;
use coterie_common::net::Failure;
use coterie_common::net::storage_watch::StorageWatch;
use coterie_common::wire::message::{ClusterId, SeedRecord};
use coterie_common::{Version, VersionRange};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::events::TaskEvent;
use super::handshakes::keys_of;
use crate::core::Registry;
use crate::raft::store::Identity;
use crate::raft::{self, Store};
use crate::tokio_shell::config::Options;

/// Opens the store, and trusts the seed keys that it records.
pub(super) fn open(options: &Options) -> Result<Store, Failure> {
    let store = Store::open(&options.data).map_err(|error| {
        if raft::store::is_damaged(&error) {
            damaged_store_failure(options, &error)
        } else {
            data_directory_failure(&options.data, &error)
        }
    })?;
    // Seeds may have been added since the list was written.
    if let Some(history) = store.history() {
        options.auth.update_seeds(keys_of(history.seeds.values()));
    }
    Ok(store)
}

/// Keeps a health warning while the open store is not in the directory `data`. The task ends when the result is dropped.
pub(super) fn watch_store(data: &Path, events: mpsc::Sender<TaskEvent>) -> JoinSet<()> {
    let mut task = JoinSet::new();
    // A store on another backend has no file.
    if let Ok(mut watch) = StorageWatch::open(&data.join(raft::store::STORE_FILE)) {
        task.spawn(async move {
            while events
                .send(TaskEvent::Warning((&STORE_LOST).into(), watch.next_change().await))
                .await
                .is_ok()
            {}
        });
    }
    task
}

/// Checks that this seed has the address and the key that the log records for its data directory.
pub(super) fn check_own_record(store: &Store, identity: Identity, options: &Options) -> Result<(), Failure> {
    let history = store.history();
    let record = history.as_ref().and_then(|history| history.seeds.get(&identity.id));
    let has_key = |logged| options.key.as_ref().is_some_and(|key| key.is_or_succeeds(logged));
    match record {
        Some(SeedRecord { key: Some(logged), .. }) if !has_key(*logged) => Err(Failure::running(format!(
            "data directory {}: the cluster is secure and expects {} to have the key {logged}; pass that \
             key with --key-file and use a seed list with keys",
            options.data.display(),
            options.own,
        ))),
        Some(record) if record.address != options.own.to_string() => Err(Failure::running(format!(
            "data directory {}: it belongs to seed {}, but this seed is {}; check --data-dir",
            options.data.display(),
            record.address,
            options.own,
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Fails if the registry records another directory for this seed's ID. The cluster may have bootstrapped with this
/// seed's directory before it was emptied.
pub(super) fn check_own_directory(
    registry: &Registry,
    identity: Identity,
    options: &Options,
) -> Result<(), Failure> {
    let Identity { id, directory_id } = identity;
    let recorded = registry.seeds().get(&id).and_then(|recorded_seed| recorded_seed.directory_id);
    match registry.cluster() {
        Some(cluster) if recorded.is_some_and(|recorded| recorded != directory_id) => {
            Err(lost_directory_failure(options, cluster))
        }
        Some(_) | None => Ok(()),
    }
}

/// Fails if the log has reached a `version` that this seed does not support. The seed must not apply such a log,
/// because its view would differ from that of the other seeds.
pub(super) fn check_supported(version: Version, options: &Options) -> Result<(), Failure> {
    if version <= options.max_version {
        return Ok(());
    }
    let own = VersionRange::up_to(options.max_version);
    Err(Failure::running(format!(
        "the cluster is at version {version}, but this seed supports {own}; run a release that supports version \
         {version}, without a lower --max-cluster-version"
    )))
}

/// The failure of a seed whose directory was emptied after it had joined `cluster`.
pub(super) fn lost_directory_failure(options: &Options, cluster: ClusterId) -> Failure {
    let own = &options.own;
    Failure::running(format!(
        "data directory is empty, but this seed previously held data of cluster {cluster}; run coterie \
         seed-replace {own} only if that data is lost. First check --data-dir and that its volume is mounted"
    ))
}

/// The failure for an I/O error in the data directory.
pub(super) fn data_directory_failure(data: &Path, error: &io::Error) -> Failure {
    Failure::running(format!("data directory {}: {error}", data.display()))
}

/// Builds the failure for a disk that rejects a write. Raft and the shell both write, and either may fail first.
pub(super) fn log_stopped(data: &Path, error: &impl std::fmt::Display) -> Failure {
    Failure::running(format!("data directory {}: the log has stopped: {error}", data.display()))
}

/// Returns advice on replacing a seed's data. It must never suggest emptying a majority of the directories.
fn replacement_advice(options: &Options) -> String {
    format!(
        "If `coterie status` shows a leader without this seed, move the directory away, run coterie \
         seed-replace {} and start this seed again. Otherwise keep every directory and read \
         docs/operate/recovery.md",
        options.own
    )
}

/// The failure of a seed whose store fails verification.
fn damaged_store_failure(options: &Options, error: &io::Error) -> Failure {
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

/// The failure of a seed whose leader has contradicted its committed log, now or in an earlier run.
pub(super) fn diverged_directory_failure(options: &Options, store: &Store, report: &str) -> Failure {
    let cluster = store.history().map_or_else(|| "ID".to_owned(), |history| history.cluster.to_string());
    Failure::running(format!(
        "data directory {} has diverged from its cluster: {report}. Keep the directory, because it may hold the only \
         copy of committed entries. If `coterie status` shows a leader without this seed, move the directory away, run \
         coterie seed-replace {} and start this seed again. If no quorum can return, or to keep this seed's entries \
         instead, stop all seeds and start this one with --force-new-cluster {cluster}. First read \"A seed has \
         diverged\" in docs/operate/recovery.md",
        options.data.display(),
        options.own,
    ))
}

/// Performs `--clear-copy-mark`: removes the record that another seed reported this directory as a copy, if `run` is
/// the directory's start count.
///
/// The number ties the option to one report. Left in a unit file, the option does not clear a later mark.
#[cfg(feature = "cli")]
pub(in crate::tokio_shell) fn clear_copy_mark(options: &Options, run: u64) -> Result<(), Failure> {
    let store = open(options)?;
    let failed = |error| data_directory_failure(&options.data, &error);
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
