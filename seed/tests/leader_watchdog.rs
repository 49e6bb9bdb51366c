//! Tests of the leader's watchdog, with three Raft nodes on simulated time.
//!
//! The stores write on real threads, so simulated time runs freely only while no write is pending. Heartbeats write
//! nothing.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::wire::message::SeedId;
use coterie_seed::raft::{Consensus, HEARTBEAT, Notice, Options, Owner, Store};
use coterie_test_support::{DEADLINE, POLL_INTERVAL};
use redb::backends::InMemoryBackend;
use tokio::sync::{mpsc, watch};
use tokio::time::{advance, sleep};

use crate::local_raft::{Connected, LocalCarrier, any_entry};
use crate::registry_owner::spawn_registry_owner;

const FIRST: SeedId = SeedId(0);

/// The number of stalls in one period of starvation. The watchdog needs at most seven.
const STALLS: usize = 20;

/// openraft pauses for one tick of the timer between two completed writes.
const TICK: Duration = Duration::from_millis(1);

/// Waits in real time until `is_done`. Simulated time advances only by `step` per 200 ms, so with `TICK` it cannot
/// reach an election timeout before the deadline.
async fn wait_for_writes(description: &str, step: Duration, is_done: impl Fn() -> bool) {
    for poll in 1..=DEADLINE.as_millis() / POLL_INTERVAL.as_millis() {
        if is_done() {
            return;
        }
        // Tokio does not advance its paused clock while a blocking task runs.
        tokio::task::spawn_blocking(|| sleep_thread(POLL_INTERVAL)).await.unwrap();
        if poll % 20 == 0 {
            advance(step).await;
        }
    }
    panic!("waited {DEADLINE:?} for {description}");
}

struct Node {
    log: Consensus,
    applied: watch::Receiver<u64>,
    /// The leader and the term that Raft reported last.
    leader: watch::Receiver<(Option<SeedId>, u64)>,
    /// The time that the core takes to answer the watchdog.
    answer_time: watch::Sender<Duration>,
}

impl Node {
    async fn start(me: SeedId, connected: Connected, voters: Option<Vec<SeedId>>) -> Self {
        let store = Store::open_on(InMemoryBackend::new()).unwrap();
        let (requests, applied) = spawn_registry_owner(&store);
        let (notices, mut noticed) = mpsc::channel(64);
        let (leaders, leader) = watch::channel((None, 0));
        let (answer_time, delay) = watch::channel(Duration::ZERO);
        tokio::spawn(async move {
            while let Some(notice) = noticed.recv().await {
                if let Notice::Leader(leader, term) = notice {
                    leaders.send_replace((leader, term));
                } else if let Notice::Watchdog(reply) = notice {
                    let delay = *delay.borrow();
                    tokio::spawn(async move {
                        if !delay.is_zero() {
                            sleep(delay).await;
                        }
                        reply.send(true)
                    });
                }
            }
        });
        let (owner, carrier) = (Owner { requests, notices }, LocalCarrier(None, connected));
        let log = Consensus::start(me, &Options::default(), store, owner, Arc::new(carrier), voters).await;
        Node { log: log.unwrap(), applied, leader, answer_time }
    }
}

/// Three nodes, of which `FIRST` leads at the start.
struct Cluster(Vec<Node>);

impl Cluster {
    async fn start() -> Self {
        let connected = Connected::default();
        let seeds = [FIRST, SeedId(1), SeedId(2)];
        let mut nodes = Vec::new();
        // The node that bootstraps starts an election at once, so it starts last.
        for me in seeds.into_iter().rev() {
            let voters = (me == FIRST).then(|| seeds.to_vec());
            let started = tokio::spawn(Node::start(me, Arc::clone(&connected), voters));
            wait_for_writes("Raft to start", TICK, || started.is_finished()).await;
            let node = started.await.unwrap();
            connected.lock().unwrap().insert(me, node.log.clone());
            nodes.insert(0, node);
        }
        let cluster = Cluster(nodes);
        wait_for_writes("the first entry", TICK, || cluster.has_stored(1)).await;
        sleep(HEARTBEAT * 10).await;
        assert!(cluster.is_undisturbed());
        cluster
    }

    /// Returns whether every node has written and applied the entry at `index`.
    fn has_stored(&self, index: u64) -> bool {
        (0..).zip(&self.0).all(|(id, node)| {
            let written = self.0[0].log.acknowledged_by(SeedId(id));
            written.is_some_and(|it| it.last.index >= index) && *node.applied.borrow() >= index
        })
    }

    /// Commits an entry in no simulated time, so that the watchdog's next check sees it.
    async fn commit(&self) {
        let index = *self.0[0].applied.borrow() + 1;
        self.0[0].log.propose(vec![any_entry()]);
        wait_for_writes("the entry", Duration::ZERO, || self.has_stored(index)).await;
    }

    /// Returns whether all nodes follow the first leader in the first term, and no transfer has begun.
    fn is_undisturbed(&self) -> bool {
        !self.0[0].log.is_transferring()
            && self.0.iter().all(|node| *node.leader.borrow() == (Some(FIRST), 1))
    }

    /// Lets time pass in `count` steps, in each of which no task runs for `stall`. Returns early, with true, as soon as
    /// the leadership is disturbed.
    async fn is_disturbed_within(&self, count: usize, stall: Duration) -> bool {
        for _ in 0..count {
            advance(stall).await;
            // This sleep ends only when no task can run.
            sleep(TICK).await;
            if !self.is_undisturbed() {
                return true;
            }
        }
        false
    }

    /// Waits for another leader. No election timeout can pass meanwhile, so only a transfer can cause one.
    async fn wait_for_transfer(&self) {
        let follows_another = |node: &Node| node.leader.borrow().0.is_some_and(|leader| leader != FIRST);
        wait_for_writes("another leader", TICK, || self.0.iter().all(follows_another)).await;
    }
}

/// The stalls imitate a CPU quota. Each is too short to cause an election.
#[tokio::test(start_paused = true)]
async fn starved_leader_transfers_leadership() {
    let cluster = Cluster::start().await;
    assert!(!cluster.is_disturbed_within(STALLS, HEARTBEAT).await, "an idle leader delays no decision");
    cluster.commit().await;
    assert!(cluster.is_disturbed_within(STALLS, HEARTBEAT).await, "the leader did not notice the stalls");
    cluster.wait_for_transfer().await;
}

/// The core has 500 ms to answer the watchdog. Heartbeats do not wait for it.
#[tokio::test(start_paused = true)]
async fn leader_with_busy_core_keeps_leading() {
    let cluster = Cluster::start().await;
    cluster.0[0].answer_time.send_replace(Duration::from_millis(450));
    assert!(!cluster.is_disturbed_within(5_000, Duration::ZERO).await);
    cluster.0[0].answer_time.send_replace(Duration::from_millis(600));
    assert!(cluster.is_disturbed_within(2_000, Duration::ZERO).await, "the leader kept a late core");
    cluster.wait_for_transfer().await;
}
