//! A leader that is starved of CPU.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::{Clock, sleep_thread};
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, DEADLINE, TestCluster};

/// Returns the highest term and its leader. A seed that was paused may log an earlier term last.
fn latest_election(cluster: &mut TestCluster) -> (Option<u64>, usize) {
    cluster.poll_logs();
    let elections = cluster.seen.iter().filter(|(_, event)| event.event == "LEADER");
    let (_, latest) = elections.max_by_key(|(_, event)| event.number("term")).unwrap();
    (latest.number("term"), cluster.cluster.find(latest.get("leader")).unwrap())
}

/// Imitates a CPU quota: the seed runs briefly between stalls that are each too short to trigger an election. Returns
/// whether the seed has announced a transfer.
fn starve(cluster: &mut TestCluster, seed: usize) -> bool {
    const STALL_TIME: Duration = Duration::from_millis(100);
    const RUN_TIME: Duration = Duration::from_millis(5);
    let stderr = stderr_path(&cluster.cluster.nodes[seed].record);
    let transfers = || std::fs::read_to_string(&stderr).unwrap().matches("is starved of CPU").count();
    let earlier = transfers();
    // Give the leader work.
    let peer = cluster.peers()[0];
    cluster.kill(peer);
    cluster.start(peer);
    (0..20).any(|_| {
        cluster.pause(seed);
        sleep_thread(STALL_TIME);
        cluster.resume(seed);
        sleep_thread(RUN_TIME);
        transfers() > earlier
    })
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
        let (term, starved) = latest_election(&mut cluster);
        if starve(&mut cluster, starved) {
            // The seed led when it announced the transfer and no longer stalls, so only the transfer can replace it.
            cluster.wait_for("an election", 0, &cluster.seeds(), |_, event| {
                event.event == "LEADER" && event.number("term") > term
            });
            if latest_election(&mut cluster).1 != starved {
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
