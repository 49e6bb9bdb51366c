//! Tests that a store's format follows the cluster version of its contents, whenever the power fails.

use coterie_common::Version;
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::{ClusterId, SeedRecord};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;
use openraft::alias::{EntryOf, LogIdOf};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use redb::{BackendError, Database, ReadableDatabase, ReadableTable, TableDefinition};

use super::*;

const ADDRESS: &str = "10.0.0.1:5011";

/// A disk that keeps what a power failure would leave after each sync.
#[derive(Clone, Debug, Default)]
struct RecordingDisk {
    disk: Disk,
    images: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl redb::StorageBackend for RecordingDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.disk.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.images.lock().unwrap().push(self.disk.bytes.lock().unwrap().clone());
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.disk.write(offset, data)
    }
}

impl RecordingDisk {
    /// Returns the format after the last sync. Checks that it matched the contents at each sync since the last call.
    async fn format(&self) -> u32 {
        let images = std::mem::take(&mut *self.images.lock().unwrap());
        let mut format = None;
        for image in images {
            let disk = || Disk { bytes: Arc::new(Mutex::new(image.clone())), ..Disk::default() };
            let version = highest_version(Store::open_on(disk()).unwrap()).await;
            format = Some(format_on(disk()));
            assert_eq!(format, Some(4 + u32::from(version.0)));
        }
        format.expect("the store has synced")
    }
}

fn format_on(disk: Disk) -> u32 {
    let database = Database::builder().create_with_backend(disk).unwrap();
    let meta =
        database.begin_read().unwrap().open_table(TableDefinition::<&str, &[u8]>::new("meta")).unwrap();
    from_bytes(meta.get("format").unwrap().unwrap().value()).unwrap()
}

async fn highest_version(mut store: Store) -> Version {
    let entries = store.try_get_log_entries(..).await.unwrap();
    let versions = entries.into_iter().filter_map(|entry| match entry.payload {
        EntryPayload::Normal(entry) => Some(entry.version),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    versions.chain(store.snapshot().unwrap().map(|registry| registry.version())).max().unwrap_or_default()
}

fn log_id(index: u64) -> LogIdOf<Types> {
    LogIdOf::<Types>::new_term_index(1, index)
}

async fn append(store: &mut Store, index: u64, entry: Entry) {
    store.blocking_append([EntryOf::<Types>::new_normal(log_id(index), entry)]).await.unwrap();
}

fn bootstrap(version: Version) -> Entry {
    let record = SeedRecord { address: ADDRESS.to_owned(), directory_id: Some(77), key: None };
    let body = Body::Bootstrap { cluster: ClusterId([3; 16]), seeds: [(SeedId(0), record)].into() };
    Entry { version, ..Entry::new(body) }
}

fn upgrade() -> Entry {
    Entry::new(Body::Upgrade(Version::LATEST))
}

fn ordinary() -> Entry {
    Entry::new(Body::Lease(std::time::Duration::ZERO))
}

/// Returns a store whose entry 1 bootstraps a cluster at `version`.
async fn bootstrapped(version: Version) -> (RecordingDisk, Store) {
    let disk = RecordingDisk::default();
    let mut store = Store::open_on(disk.clone()).unwrap();
    disk.images.lock().unwrap().clear();
    append(&mut store, 1, bootstrap(version)).await;
    (disk, store)
}

/// Installs a snapshot of a cluster at `version`, which ends at entry `index`.
async fn install_snapshot(store: &Store, version: Version, index: u64) -> Machine {
    let mut registry = Registry::default();
    registry.apply(index, &bootstrap(version));
    let mut machine = Machine::new(spawn_registry_owner(store).0, store.clone()).unwrap();
    machine.install_snapshot(&snapshot_up_to(index), to_bytes(&registry)).await.unwrap();
    machine
}

/// The version of release 0.1.0, whose stores have format 5.
const FIRST: Version = Version(1);

#[tokio::test]
async fn format_rises_only_with_upgrade_entry() {
    let (disk, mut store) = bootstrapped(Version::OLDEST).await;
    append(&mut store, 2, ordinary()).await;
    assert_eq!(disk.format().await, 12);
    append(&mut store, 3, upgrade()).await;
    assert_eq!(disk.format().await, 13);
    append(&mut store, 4, ordinary()).await;
    assert_eq!(disk.format().await, 13);
}

#[tokio::test]
async fn format_rises_with_bootstrap_at_latest_version() {
    let (disk, _store) = bootstrapped(Version::LATEST).await;
    assert_eq!(disk.format().await, 13);
}

#[tokio::test]
async fn format_rises_with_received_snapshot() {
    let (disk, store) = bootstrapped(Version::OLDEST).await;
    let mut machine = install_snapshot(&store, Version::OLDEST, 5).await;
    machine.try_create_snapshot_builder(false).await.unwrap().build_snapshot().await.unwrap();
    assert_eq!(disk.format().await, 12);
    install_snapshot(&store, Version::LATEST, 9).await;
    assert_eq!(disk.format().await, 13);
}

#[tokio::test]
async fn format_falls_when_uncommitted_upgrade_is_truncated() {
    for (from, to, formats) in
        [(Version::OLDEST, Version::LATEST, [12, 13]), (FIRST, Version::OLDEST, [5, 12])]
    {
        let (disk, mut store) = bootstrapped(from).await;
        append(&mut store, 2, Entry::new(Body::Upgrade(to))).await;
        append(&mut store, 3, Entry::new(Body::Upgrade(to))).await;
        store.truncate_after(Some(log_id(2))).await.unwrap();
        assert_eq!(disk.format().await, formats[1], "one upgrade entry remains");
        store.truncate_after(Some(log_id(1))).await.unwrap();
        assert_eq!(disk.format().await, formats[0]);
    }
}

/// A former leader may hold an upgrade that the cluster never committed. If it lags far, a snapshot replaces its log.
#[tokio::test]
async fn format_follows_snapshot_that_replaces_upgrade_entry() {
    for (version, format) in [(Version::OLDEST, 12), (Version::LATEST, 13)] {
        let (disk, mut store) = bootstrapped(Version::OLDEST).await;
        append(&mut store, 2, upgrade()).await;
        install_snapshot(&store, version, 9).await;
        store.purge(log_id(9)).await.unwrap();
        assert_eq!(disk.format().await, format);
    }
}

/// A leader sends the snapshot that an earlier release has written, and the receiver must not write another of that version.
#[tokio::test]
async fn outdated_snapshot_is_stored_as_it_is_and_not_repeated() {
    let (disk, store) = bootstrapped(FIRST).await;
    let mut machine = Machine::new(spawn_registry_owner(&store).0, store.clone()).unwrap();
    machine
        .install_snapshot(&snapshot_up_to(8), crate::stored::released_snapshot("registry.txt"))
        .await
        .unwrap();
    assert!(machine.try_create_snapshot_builder(true).await.is_none());
    assert_eq!(disk.format().await, 5);
}

#[tokio::test]
async fn forced_new_cluster_has_at_least_the_oldest_version_and_large_views() {
    for (before, version, format) in [
        (FIRST, Version::OLDEST, 12),
        (Version::OLDEST, Version::OLDEST, 12),
        (Version::LATEST, Version::LATEST, 13),
    ] {
        let (disk, store) = bootstrapped(before).await;
        store.force_new_cluster(ADDRESS, 78, coterie_common::Timestamp::default()).unwrap();
        let registry = store.snapshot().unwrap().unwrap();
        assert_eq!((registry.version(), registry.has_large_views()), (version, true));
        assert_eq!(disk.format().await, format);
    }
}
