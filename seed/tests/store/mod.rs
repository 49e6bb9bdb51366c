//! Tests of the log store: openraft's conformance suite, and disks that fail.

mod format;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::registry_owner::spawn_registry_owner;
use coterie_common::wire::message::SeedId;
use coterie_seed::core::Registry;
use coterie_seed::raft::machine::Machine;
use coterie_seed::raft::store::Identity;
use coterie_seed::raft::{Store, Types};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use redb::BackendError;

struct Builder;

impl StoreBuilder<Types, Store, Machine, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, Store, Machine), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let machine = Machine::new(spawn_registry_owner(&store).0, store.clone()).unwrap();
        Ok((directory, store, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_passes_openraft_suite() {
    Suite::test_all(Builder).await.unwrap();
}

/// The directory ID never changes. The seed ID is fixed once the log has begun, because until then the operator may
/// correct the seed list.
#[tokio::test]
async fn directory_keeps_first_identity() {
    let directory = tempfile::tempdir().unwrap();
    let identity = |id| {
        let fresh = Identity { id: SeedId(id), directory_id: 70 + id };
        Store::open(directory.path()).unwrap().identity(fresh).unwrap()
    };
    let first = Identity { id: SeedId(1), directory_id: 71 };
    assert_eq!(identity(1), first);
    assert_eq!(identity(2), Identity { id: SeedId(2), ..first });
    assert_eq!(identity(1), first);
    {
        use openraft::storage::RaftStateMachine;
        // This is the state after a seed is killed between writing a snapshot and writing the matching log.
        let store = Store::open(directory.path()).unwrap();
        let mut machine = Machine::new(spawn_registry_owner(&store).0, store.clone()).unwrap();
        let registry = coterie_common::wire::codec::to_bytes(&with_one_member());
        machine.install_snapshot(&snapshot_up_to(2), registry).await.unwrap();
    }
    assert_eq!(identity(2), first);
}

#[test]
fn locked_directory_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let _first = Store::open(directory.path()).unwrap();
    let error = Store::open(directory.path()).err().map(|e| e.to_string());
    assert_eq!(error.as_deref(), Some("in use by another process"));
}

#[test]
fn torn_file_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    drop(Store::open(directory.path()).unwrap());
    let file = directory.path().join("log.redb");
    tear(&file);
    assert!(Store::open(directory.path()).is_err(), "a truncated file must not open");
}

fn tear(file: &Path) {
    let length = std::fs::metadata(file).unwrap().len();
    std::fs::File::options().write(true).open(file).unwrap().set_len(length / 3).unwrap();
}

/// An in-memory disk whose writes and syncs fail while `full` is set.
#[derive(Clone, Debug, Default)]
struct Disk {
    bytes: Arc<Mutex<Vec<u8>>>,
    full: Arc<AtomicBool>,
    syncs: Arc<AtomicU64>,
}

impl Disk {
    fn check(&self) -> io::Result<()> {
        if self.full.load(Ordering::SeqCst) {
            Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on device"))
        } else {
            Ok(())
        }
    }
}

impl redb::StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.bytes.lock().unwrap().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let bytes = self.bytes.lock().unwrap();
        out.copy_from_slice(&bytes[offset as usize..offset as usize + out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.check()?;
        self.bytes.lock().unwrap().resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.syncs.fetch_add(1, Ordering::SeqCst);
        Ok(self.check()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        self.bytes.lock().unwrap()[offset as usize..offset as usize + data.len()].copy_from_slice(data);
        Ok(())
    }
}

#[tokio::test]
async fn failed_write_poisons_store_and_keeps_data() {
    use openraft::storage::RaftLogStorage;
    use openraft::vote::RaftVote;
    type Vote = openraft::alias::VoteOf<Types>;
    let disk = Disk::default();
    let vote =
        |term| Vote::from_leader_id(openraft::impls::leader_id_std::LeaderId { term, voted_for: 1 }, false);
    let mut store = Store::open_on(disk.clone()).unwrap();
    store.save_vote(&vote(1)).await.unwrap();
    disk.full.store(true, Ordering::SeqCst);
    let error = store.save_vote(&vote(2)).await.unwrap_err().to_string();
    assert!(error.contains("no space left"), "{error}");
    disk.full.store(false, Ordering::SeqCst);
    assert!(store.save_vote(&vote(3)).await.is_err(), "writes must keep failing after a failed write");
    drop(store);
    let mut again = Store::open_on(disk).unwrap();
    let kept = openraft::RaftLogReader::<Types>::read_vote(&mut again).await.unwrap();
    assert_eq!(kept, Some(vote(1)));
}

/// A seed that has only a snapshot must not count as empty, because two such seeds could bootstrap a new cluster.
#[tokio::test]
async fn received_snapshot_counts_as_history() {
    use coterie_common::wire::codec::to_bytes;
    use coterie_common::wire::message::{ClusterId, SeedRecord};
    use coterie_seed::core::Entry;
    use coterie_seed::core::entry::Body;
    use openraft::storage::RaftStateMachine;
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let mut machine = Machine::new(spawn_registry_owner(&store).0, store.clone()).unwrap();
    assert_eq!(store.history(), None);
    let mut registry = Registry::default();
    let record = SeedRecord { address: "10.0.0.1:5011".to_owned(), directory_id: Some(77), key: None };
    let bootstrap = Body::Bootstrap { cluster: ClusterId([3; 16]), seeds: [(SeedId(0), record)].into() };
    registry.apply(1, &Entry::new(bootstrap));
    machine.install_snapshot(&snapshot_up_to(1), to_bytes(&registry)).await.unwrap();
    let history = store.history().unwrap();
    let expected_record =
        SeedRecord { address: "10.0.0.1:5011".to_owned(), directory_id: Some(77), key: None };
    assert_eq!((history.cluster, history.seeds), (ClusterId([3; 16]), [(SeedId(0), expected_record)].into()));
    // The snapshot was acknowledged, so it must count even if the seed is killed before its log catches up.
    let state = |store: &Store| store.directory_state(1, 1);
    assert_eq!((state(&store).last.index, state(&store).committed.index), (1, 1));
    drop((machine, store));
    let store = Store::open(directory.path()).unwrap();
    assert_eq!((state(&store).last.index, state(&store).committed.index), (1, 1));
}

/// Returns the metadata of a snapshot whose last entry has `index`.
fn snapshot_up_to(index: u64) -> openraft::alias::SnapshotMetaOf<Types> {
    let leader = openraft::vote::leader_id_std::CommittedLeaderId::new(1);
    let last_log_id = Some(openraft::LogId::new(leader, index));
    openraft::alias::SnapshotMetaOf::<Types> { last_log_id, last_membership: Default::default() }
}

/// Returns a registry with one seed and one member, applied up to entry 2.
fn with_one_member() -> Registry {
    use coterie_common::wire::message::{BallotId, ClusterId, Joiner, SeedRecord, Subject, Vote};
    use coterie_common::{Finding, Incarnation, RunId};
    use coterie_seed::core::Entry;
    use coterie_seed::core::entry::Body;
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
    let record = SeedRecord { address: "10.0.0.1:5011".to_owned(), directory_id: Some(77), key: None };
    let bootstrap = Body::Bootstrap { cluster: ClusterId([3; 16]), seeds: [(SeedId(0), record)].into() };
    registry.apply(1, &Entry::new(bootstrap));
    let address = "10.0.0.2:6001".parse().unwrap();
    let run_id = RunId(1);
    let replaces = Incarnation::NONE;
    let ballot = BallotId { term: 1, number: 1 };
    let joiner = Joiner::new(address, run_id);
    let subject = Subject::admission(&joiner, replaces);
    let votes = vec![Vote::new(SeedId(0), ballot, subject, Finding::Alive)];
    registry.apply(2, &Entry::new(Body::Join { ballot, joiner, replaces, votes }));
    assert_eq!(registry.members().len(), 1);
    registry
}

/// A snapshot is input from another seed. The store rejects one that no log could produce, and keeps none of it.
#[tokio::test]
async fn inconsistent_snapshot_is_rejected() {
    use coterie_common::wire::codec::to_bytes;
    use openraft::storage::RaftStateMachine;
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let mut machine = Machine::new(spawn_registry_owner(&store).0, store.clone()).unwrap();
    let mut short = Registry::default();
    short.skip(5);
    let mut torn = with_one_member();
    torn.skip(1);
    let rejected = [
        (9, to_bytes(&short), "the snapshot's metadata ends at entry 9, but its data ends at entry 5"),
        (1, to_bytes(&torn), "inconsistent snapshot: epoch 2 is ahead of the last applied entry 1"),
    ];
    for (index, bytes, reason) in rejected {
        let error = machine.install_snapshot(&snapshot_up_to(index), bytes).await.unwrap_err();
        assert_eq!((error.kind(), error.to_string().as_str()), (io::ErrorKind::InvalidData, reason));
    }
    let noise = machine.install_snapshot(&snapshot_up_to(5), vec![0xff; 40]).await.unwrap_err();
    assert_eq!(noise.kind(), io::ErrorKind::InvalidData);
    assert!(store.snapshot().unwrap().is_none());
}

#[tokio::test]
async fn replication_batch_is_limited_by_bytes() {
    use coterie_common::base::limits::APPEND_BYTES_MAX;
    use coterie_common::state::record::{Record, RecordUpdate};
    use coterie_common::state::shard_group::Candidacy;
    use coterie_common::wire::message::{BallotId, Joiner, OwnAction, OwnRequest, TagUpdate};
    use coterie_common::{Epoch, Incarnation, MemberId, RunId, SecretKey, Tags};
    use coterie_seed::core::Entry;
    use coterie_seed::core::entry::Body;
    use openraft::entry::RaftEntry;
    use openraft::storage::RaftLogStorageExt;
    use openraft::vote::leader_id_std::CommittedLeaderId;
    const TAG_BYTES: usize = 16_000;
    let directory = tempfile::tempdir().unwrap();
    let mut store = Store::open(directory.path()).unwrap();
    let tags = || Tags::from([("t".to_owned(), "x".repeat(TAG_BYTES))]);
    let member = MemberId { address: "10.0.0.1:7000".parse().unwrap(), incarnation: Incarnation(1) };
    let update = |index| {
        let request = OwnAction::Update(TagUpdate { member, after: Epoch(index), tags: tags() });
        Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), request))
    };
    let join = |index: u64| Body::Join {
        ballot: BallotId { term: 1, number: index },
        joiner: Joiner { tags: tags(), ..Joiner::new(member.address, RunId(index)) },
        replaces: Incarnation::NONE,
        votes: Vec::new(),
    };
    let entry = |index| {
        let id = openraft::LogId::new(CommittedLeaderId::new(1), index);
        openraft::alias::EntryOf::<Types>::new_normal(
            id,
            Entry::new(if index % 2 == 0 { join(index) } else { update(index) }),
        )
    };
    store.blocking_append((1..=100).map(entry)).await.unwrap();
    let mut count = async |from| {
        openraft::RaftLogReader::<Types>::limited_get_log_entries(&mut store, from, 101).await.unwrap().len()
    };
    let first = count(1).await;
    assert!((10..=APPEND_BYTES_MAX / TAG_BYTES).contains(&first), "{first} entries of {TAG_BYTES} bytes");
    assert_eq!(count(98).await, 3, "the rest fits");

    // Each release takes ten bytes with this token.
    let released = vec![(0, u64::MAX); TAG_BYTES / 10];
    let candidacy =
        Candidacy { number: 1, group: "a".to_owned(), shards: 1, is_withdrawing: false, released };
    let request =
        OwnAction::Record(RecordUpdate { member, sequence: 1, record: Record::ShardGroups(vec![candidacy]) });
    let record = Entry::new(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), request)));
    let id = |index| openraft::LogId::new(CommittedLeaderId::new(1), index);
    let records =
        (101..=200).map(|index| openraft::alias::EntryOf::<Types>::new_normal(id(index), record.clone()));
    store.blocking_append(records).await.unwrap();
    let batch =
        openraft::RaftLogReader::<Types>::limited_get_log_entries(&mut store, 101, 201).await.unwrap();
    assert!((10..=APPEND_BYTES_MAX / TAG_BYTES).contains(&batch.len()), "{} records", batch.len());
}

/// Regression test: a full disk at the first start left a zeroed file, and the seed could never start again.
#[tokio::test]
async fn half_created_store_does_not_block_start() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("log.redb.new"), vec![0; 1_056_768]).unwrap();
    let identity = Identity { id: SeedId(3), directory_id: 77 };
    let store = Store::open(directory.path()).unwrap();
    assert_eq!(store.identity(identity).unwrap(), identity);
    drop(store);
    let store = Store::open(directory.path()).unwrap();
    let another = Identity { directory_id: 78, ..identity };
    assert_eq!(store.identity(another).unwrap(), identity, "the directory keeps its identity");
}
