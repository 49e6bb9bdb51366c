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
    Entry::new(Body::Upgrade(Version::SECOND))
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

#[tokio::test]
async fn format_rises_with_upgrade_entry() {
    let (disk, mut store) = bootstrapped(Version::FIRST).await;
    assert_eq!(disk.format().await, 5);
    append(&mut store, 2, upgrade()).await;
    assert_eq!(disk.format().await, 6);
    append(&mut store, 3, ordinary()).await;
    assert_eq!(disk.format().await, 6);
    append(&mut store, 4, Entry::new(Body::Upgrade(Version::THIRD))).await;
    assert_eq!(disk.format().await, 7);
    append(&mut store, 5, Entry::new(Body::Upgrade(Version::FOURTH))).await;
    assert_eq!(disk.format().await, 8);
}

#[tokio::test]
async fn format_rises_with_bootstrap_at_second_version() {
    let (disk, _store) = bootstrapped(Version::SECOND).await;
    assert_eq!(disk.format().await, 6);
}

#[tokio::test]
async fn format_rises_with_received_snapshot() {
    let (disk, store) = bootstrapped(Version::FIRST).await;
    let mut machine = install_snapshot(&store, Version::FIRST, 5).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    assert_eq!(disk.format().await, 5);
    install_snapshot(&store, Version::SECOND, 9).await;
    assert_eq!(disk.format().await, 6);
}

#[tokio::test]
async fn format_falls_when_uncommitted_upgrade_is_truncated() {
    let (disk, mut store) = bootstrapped(Version::FIRST).await;
    append(&mut store, 2, upgrade()).await;
    append(&mut store, 3, upgrade()).await;
    store.truncate_after(Some(log_id(2))).await.unwrap();
    assert_eq!(disk.format().await, 6, "one upgrade entry remains");
    store.truncate_after(Some(log_id(1))).await.unwrap();
    assert_eq!(disk.format().await, 5);
}

/// A former leader may hold an upgrade that the cluster never committed. If it lags far, a snapshot replaces its log.
#[tokio::test]
async fn format_follows_snapshot_that_replaces_upgrade_entry() {
    for (version, format) in [
        (Version::FIRST, 5),
        (Version::SECOND, 6),
        (Version::THIRD, 7),
        (Version::FOURTH, 8),
        (Version::FIFTH, 9),
        (Version::SIXTH, 10),
        (Version::SEVENTH, 11),
    ] {
        let (disk, mut store) = bootstrapped(Version::FIRST).await;
        append(&mut store, 2, upgrade()).await;
        install_snapshot(&store, version, 9).await;
        store.purge(log_id(9)).await.unwrap();
        assert_eq!(disk.format().await, format);
    }
}

#[tokio::test]
async fn forced_new_cluster_keeps_version_and_format() {
    for (entry, version, format) in [(ordinary(), Version::FIRST, 5), (upgrade(), Version::SECOND, 6)] {
        let (disk, mut store) = bootstrapped(Version::FIRST).await;
        append(&mut store, 2, entry).await;
        store.force_new_cluster(ADDRESS, 78, coterie_common::Timestamp::default()).unwrap();
        assert_eq!(store.snapshot().unwrap().unwrap().version(), version);
        assert_eq!(disk.format().await, format);
    }
}
