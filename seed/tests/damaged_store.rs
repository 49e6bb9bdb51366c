//! A store that is damaged, or whose disk failed a sync, either opens with its whole content or is rejected.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use coterie_common::wire::message::{OwnAction, OwnRequest, SeedId, TagUpdate};
use coterie_common::{Epoch, Incarnation, MemberId, SecretKey};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::Body;
use coterie_seed::raft::store::{Identity, is_damaged};
use coterie_seed::raft::{Store, Types};
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorageExt;
use openraft::vote::leader_id_std::CommittedLeaderId;
use redb::BackendError;

const PAGE: usize = 4_096;

/// A model of a file behind Linux's page cache. A failed sync marks the dirty pages clean without writing them.
#[derive(Clone, Debug, Default)]
struct CachedFile(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
struct Pages {
    cache: Vec<u8>,
    disk: Vec<u8>,
    dirty: BTreeSet<usize>,
    syncs_fail: bool,
}

impl CachedFile {
    fn new(bytes: Vec<u8>) -> Self {
        CachedFile(Arc::new(Mutex::new(Pages { cache: bytes.clone(), disk: bytes, ..Pages::default() })))
    }

    /// Returns the bytes that would survive a reboot.
    fn on_disk(&self) -> Vec<u8> {
        self.0.lock().unwrap().disk.clone()
    }
}

impl redb::StorageBackend for CachedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().cache.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let pages = self.0.lock().unwrap();
        let bytes = pages.cache.get(offset as usize..).and_then(|rest| rest.get(..out.len()));
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut pages = self.0.lock().unwrap();
        pages.cache.resize(length as usize, 0);
        pages.disk.resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let Pages { cache, disk, dirty, syncs_fail } = &mut *self.0.lock().unwrap();
        let dirty = std::mem::take(dirty);
        if *syncs_fail {
            return Err(io::Error::other("input/output error").into());
        }
        for range in dirty.into_iter().map(|page| page * PAGE..(page + 1) * PAGE) {
            if let Some(page) = cache.get(range.clone()) {
                disk[range].copy_from_slice(page);
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let start = offset as usize;
        let end = offset as usize + data.len();
        let mut pages = self.0.lock().unwrap();
        pages.cache[start..end].copy_from_slice(data);
        pages.dirty.extend(start / PAGE..end.div_ceil(PAGE));
        Ok(())
    }
}

/// Returns an entry with a tag of 500 bytes, so that the log spans many pages.
fn entry(index: u64) -> openraft::alias::EntryOf<Types> {
    let member = MemberId { address: "10.0.0.1:7000".parse().unwrap(), incarnation: Incarnation(1) };
    let update =
        TagUpdate { member, after: Epoch(index), tags: [("marker".to_owned(), "A".repeat(500))].into() };
    let body = Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Update(update)));
    RaftEntry::new_normal(openraft::LogId::new(CommittedLeaderId::new(1), index), Entry::new(body))
}

/// Returns the store's identity and entries as text.
async fn content(mut store: Store) -> String {
    let identity = store.identity(Identity { id: SeedId(9), directory_id: 99 }).unwrap();
    let entries = RaftLogReader::<Types>::try_get_log_entries(&mut store, ..).await.unwrap();
    format!("{identity:?} {entries:?}")
}

/// Returns the bytes and the content of a store that was closed cleanly.
async fn closed_store() -> (Vec<u8>, String) {
    let file = CachedFile::default();
    let mut store = Store::open_on(file.clone()).unwrap();
    store.identity(Identity { id: SeedId(1), directory_id: 71 }).unwrap();
    for batch in 0..3 {
        store.blocking_append((batch * 8..batch * 8 + 8).map(entry)).await.unwrap();
    }
    let content = content(store).await;
    (file.on_disk(), content)
}

/// Returns whether the store was rejected. Panics if it opened with other content, or the error is not about damage.
async fn is_rejected(opened: io::Result<Store>, expected: &str, damage: &str) -> bool {
    match opened {
        Ok(store) => {
            assert!(content(store).await == expected, "{damage}: the store opens with other content");
            false
        }
        Err(error) => {
            assert!(is_damaged(&error), "{damage}: {error}");
            true
        }
    }
}

#[tokio::test]
async fn flipped_bit_is_rejected_or_harmless() {
    let (bytes, expected) = closed_store().await;
    // Every bit of the unchecksummed start of the header, one bit of each other header byte, and a sample of the data.
    let header =
        (0..32 * 8).map(|bit| (bit / 8, bit % 8)).chain((32..320).map(|offset| (offset, offset % 8)));
    let data = (PAGE..bytes.len())
        .filter(|offset| bytes[*offset] != 0)
        .step_by(97)
        .map(|offset| (offset, offset % 8));
    let mut refused_in_data = 0;
    for (offset, bit) in header.chain(data) {
        let mut damaged = bytes.clone();
        damaged[offset] ^= 1 << bit;
        let opened = Store::open_on(CachedFile::new(damaged));
        let is_rejected = is_rejected(opened, &expected, &format!("bit {bit} of byte {offset}")).await;
        refused_in_data += usize::from(is_rejected && offset >= PAGE);
    }
    assert!(refused_in_data >= 100, "only {refused_in_data} flips hit live data");
}

#[tokio::test]
async fn truncated_or_zeroed_file_is_rejected() {
    let (bytes, expected) = closed_store().await;
    let directory = tempfile::tempdir().unwrap();
    let open = |bytes: &[u8]| {
        std::fs::write(directory.path().join("log.redb"), bytes).unwrap();
        Store::open(directory.path())
    };
    assert!(!is_rejected(open(&bytes), &expected, "no damage").await);
    assert!(is_rejected(open(&vec![0; bytes.len()]), &expected, "all zeros").await);
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let lengths =
        [0, 1, 9, 64, 319, 320, used, bytes.len() - 1].into_iter().chain((0..used).step_by(PAGE / 2));
    for length in lengths {
        let is_rejected = is_rejected(open(&bytes[..length]), &expected, &format!("cut at {length}")).await;
        assert!(is_rejected || length > 3 * PAGE, "{length} bytes cannot hold the log");
    }
}

/// The restarted process finds the entries of the failed commit in the page cache, and acknowledges later ones.
#[tokio::test]
async fn restart_persists_entries_of_failed_sync() {
    let file = CachedFile::new(closed_store().await.0);
    let mut store = Store::open_on(file.clone()).unwrap();
    file.0.lock().unwrap().syncs_fail = true;
    store.blocking_append((24..64).map(entry)).await.unwrap_err();
    drop(store);
    file.0.lock().unwrap().syncs_fail = false;
    let mut store = Store::open_on(file.clone()).unwrap();
    assert_eq!(store.last_index(), 63, "the page cache has the failed commit");
    store.blocking_append([entry(64)]).await.unwrap();
    let acknowledged = content(store).await;
    let rebooted = Store::open_on(CachedFile::new(file.on_disk())).unwrap();
    assert!(content(rebooted).await == acknowledged);
}
