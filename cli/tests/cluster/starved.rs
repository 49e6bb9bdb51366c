//! A leader that is starved of CPU.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, DEADLINE, TestCluster};

/// Returns the leader of the highest term. A seed that was paused may log an earlier term last.
fn latest_leader(cluster: &mut TestCluster) -> usize {
    cluster.poll_logs();
    let elections = cluster.seen.iter().filter(|(_, event)| event.event == "LEADER");
    let (_, latest) = elections.max_by_key(|(_, event)| event.number("term")).unwrap();
    cluster.cluster.find(latest.get("leader")).unwrap()
}

/// Imitates a CPU quota: the seed runs briefly between stalls that are each too short to trigger an election. If the
/// seed announces a transfer, stops and returns a mark from just before the announcement.
fn starve(cluster: &mut TestCluster, seed: usize) -> Option<usize> {
    const STALL_TIME: Duration = Duration::from_millis(100);
    const RUN_TIME: Duration = Duration::from_millis(5);
    let stderr = stderr_path(&cluster.cluster.nodes[seed].record);
    let transfers = || std::fs::read_to_string(&stderr).unwrap().matches("is starved of CPU").count();
    let mut mark = cluster.mark();
    let earlier = transfers();
    // Give the leader work.
    let peer = cluster.peers()[0];
    cluster.kill(peer);
    cluster.start(peer);
    for _ in 0..20 {
        cluster.pause(seed);
        std::thread::park_timeout(STALL_TIME);
        cluster.resume(seed);
        std::thread::park_timeout(RUN_TIME);
        let before_reading = cluster.mark();
        if transfers() > earlier {
            return Some(mark);
        }
        // Ignore the elections so far, because no transfer caused them.
        mark = before_reading;
    }
    None
}

#[test]
fn starved_leader_transfers_leadership() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let clock = Clock::start();
    // On a busy machine a leader may lose an election before it notices, or win the one that its transfer starts.
    loop {
        assert!(
            clock.now() < Instant::START + 2 * DEADLINE,
            "no leader transferred leadership: {}",
            cluster.stderr()
        );
        let starved = latest_leader(&mut cluster);
        if let Some(mark) = starve(&mut cluster, starved) {
            // The leader no longer stalls, so only a transfer can start an election.
            cluster.wait_for("an election", mark, &cluster.seeds(), |_, event| event.event == "LEADER");
            if latest_leader(&mut cluster) != starved {
                return;
            }
        }
        // A process transfers leadership for starvation only once an hour.
        cluster.kill(starved);
        let mark = cluster.mark();
        cluster.start(starved);
        cluster.wait_for("a leader", mark, &[starved], |_, event| event.event == "LEADER");
    }
}
