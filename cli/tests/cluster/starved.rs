//! A leader that is starved of CPU.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;
use coterie_local_cluster::LogEvent;
use coterie_local_cluster::directory::stderr_path;

use crate::common::{ClusterLogs, DEADLINE, TestCluster};

/// Imitates a CPU quota: the leader runs briefly between stalls that are each too short to trigger an election.
#[test]
fn starved_leader_transfers_leadership() {
    const STALL_TIME: Duration = Duration::from_millis(100);
    const RUN_TIME: Duration = Duration::from_millis(5);
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let peer = cluster.peers()[0];
    let clock = Clock::start();
    // On a busy machine a leader may lose an election before it notices, so starve each new leader in turn.
    let (starved, mark) = 'starving: loop {
        assert!(
            clock.now() < Instant::START + DEADLINE,
            "no leader transferred leadership: {}",
            cluster.stderr()
        );
        let leader = cluster.leader();
        let mut mark = cluster.mark();
        // Give the leader work.
        cluster.kill(peer);
        cluster.start(peer);
        for _ in 0..20 {
            cluster.pause(leader);
            std::thread::park_timeout(STALL_TIME);
            cluster.resume(leader);
            std::thread::park_timeout(RUN_TIME);
            let before_reading = cluster.mark();
            let printed =
                std::fs::read_to_string(stderr_path(&cluster.cluster.nodes[leader].record)).unwrap();
            if printed.contains("is starved of CPU") {
                break 'starving (cluster.address(leader).to_string(), mark);
            }
            // Ignore the elections so far, because no transfer caused them.
            mark = before_reading;
        }
    };
    // The leader no longer stalls, so only a transfer can replace it.
    let is_another = |_, e: &LogEvent| e.event == "LEADER" && e.get("leader") != starved;
    cluster.wait_for("another leader", mark, &cluster.seeds(), is_another);
}
