//! Tests of three Raft nodes with slow disks, as on overloaded shared storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::wire::message::SeedId;
use coterie_seed::raft::{Consensus, Notice, Options, Owner, Store};
use redb::BackendError;
use redb::backends::InMemoryBackend;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::local_raft::{Connected, LocalCarrier, any_entry};
use crate::registry_owner::spawn_registry_owner;

/// The time limit for an election. An election takes a few seconds, and as long again after each split vote.
const DEADLINE: Duration = Duration::from_secs(90);

/// The number of entries that the test commits, one after the other.
const ENTRIES: u32 = 2;

/// The sync time in milliseconds for the second phase: about twice the longest election timeout.
const FAR_TOO_SLOW: u64 = 1_000;

/// An in-memory disk whose syncs take the given number of milliseconds.
#[derive(Debug)]
struct SlowDisk(InMemoryBackend, Arc<AtomicU64>);

impl redb::StorageBackend for SlowDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.0.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        sleep_thread(Duration::from_millis(self.1.load(Ordering::Relaxed)));
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }
}

/// Consumes Raft's notices at once, because a leader whose core does not consume them transfers leadership. Returns the
/// leader changes.
fn watch_leaders(mut notices: mpsc::Receiver<Notice>) -> mpsc::UnboundedReceiver<Option<SeedId>> {
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(notice) = notices.recv().await {
            match notice {
                Notice::Leader(leader, _) => drop(sender.send(leader)),
                Notice::Watchdog(ack) => drop(ack.send(true)),
                _ => {}
            }
        }
    });
    receiver
}

/// Waits until the node knows of a leader other than `than`.
async fn wait_for_other_leader(
    leaders: &mut mpsc::UnboundedReceiver<Option<SeedId>>,
    than: Option<SeedId>,
) -> SeedId {
    let found = async {
        loop {
            match leaders.recv().await.expect("Raft is running") {
                Some(leader) if Some(leader) != than => return leader,
                _ => {}
            }
        }
    };
    timeout(DEADLINE, found).await.expect("a leader is elected")
}

#[tokio::test]
async fn slow_disks_elect_and_keep_leader() {
    let connected = Connected::default();
    let sync_ms = Arc::new(AtomicU64::new(0));
    let seeds: Vec<SeedId> = (0..3).map(SeedId).collect();
    let mut all_leaders = BTreeMap::new();
    let mut all_applied = BTreeMap::new();
    for seed in &seeds {
        let store = Store::open_on(SlowDisk(InMemoryBackend::new(), Arc::clone(&sync_ms))).unwrap();
        let (notices, noticed) = mpsc::channel(64);
        let cable = Arc::new(LocalCarrier(Some(*seed), Arc::clone(&connected)));
        let (owner, applied) = spawn_registry_owner(&store);
        let owner = Owner { requests: owner, notices };
        let log = Consensus::start(*seed, &Options::default(), store, owner, cable, Some(seeds.clone()))
            .await
            .unwrap();
        all_applied.insert(*seed, applied);
        connected.lock().unwrap().insert(*seed, log);
        all_leaders.insert(*seed, watch_leaders(noticed));
    }
    let first = wait_for_other_leader(all_leaders.get_mut(&seeds[0]).unwrap(), None).await;
    sync_ms.store(500, Ordering::Relaxed);
    connected.lock().unwrap().remove(&first);
    all_leaders.remove(&first);
    let mut leaders = all_leaders.into_values().next().unwrap();
    let second = wait_for_other_leader(&mut leaders, Some(first)).await;
    assert_ne!(first, second);
    // Slow writes must not block heartbeats.
    sync_ms.store(FAR_TOO_SLOW, Ordering::Relaxed);
    let log = connected.lock().unwrap().get(&second).cloned().unwrap();
    let applied = all_applied.get_mut(&second).unwrap();
    for _ in 0..ENTRIES {
        let before = *applied.borrow_and_update();
        log.propose(vec![any_entry()]);
        timeout(DEADLINE, applied.wait_for(|now| *now > before))
            .await
            .expect("the entry is committed")
            .unwrap();
    }
    while let Ok(leader) = leaders.try_recv() {
        assert_eq!(leader, Some(second), "the leader changed");
    }
}
