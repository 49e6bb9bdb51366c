//! Leases while seeds restart or fail.

use std::time::Duration;

use coterie_common::base::clock::wall;

use crate::common::{ClusterLogs, TestCluster, wait_for_success};

const LEASE: Duration = Duration::from_secs(4);

/// Starts three seeds, and waits until two peers hold leases.
fn form_with_leases() -> TestCluster {
    let lease = format!("{}s", LEASE.as_secs());
    let mut cluster =
        TestCluster::prepare(3, 2, &["--lease", &lease], &["--messages", "0", "--lease", &lease]);
    cluster.start_all();
    cluster.wait_for_all("ACTIVE", &cluster.peers());
    cluster.seeds().into_iter().for_each(|seed| wait_until_ready(&cluster, seed));
    cluster
}

fn wait_until_ready(cluster: &TestCluster, seed: usize) {
    wait_for_success(&["seed", "--check", &cluster.address(seed).to_string()]);
}

/// The restarts continue for longer than a lease, so the members also need grants from the restarted seeds.
#[test]
fn members_stay_active_through_rolling_restarts() {
    let mut cluster = form_with_leases();
    let mark = cluster.mark();
    let started = wall();
    while wall().since(started) <= LEASE {
        for seed in cluster.seeds() {
            assert_eq!(cluster.stop(seed), Some(0));
            cluster.start(seed);
            wait_until_ready(&cluster, seed);
        }
    }
    cluster.poll_logs();
    let was_inactive = cluster.seen[mark..].iter().any(|(_, e)| e.event == "INACTIVE");
    assert!(!was_inactive, "{}", cluster.format_events(mark));
}

#[test]
fn lease_lasts_its_time_after_two_seeds_are_killed() {
    let mut cluster = form_with_leases();
    let peers = cluster.peers();
    let mark = cluster.mark();
    let killed = wall();
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait_for("the leases to expire", mark, &peers, |_, e| e.event == "INACTIVE");
    // The last renewal was up to a quarter of a lease before the kill, and the member subtracts 5%.
    for (_, event) in cluster.seen[mark..].iter().filter(|(_, e)| e.event == "INACTIVE") {
        assert!(event.after(killed) >= LEASE / 2, "killed at {killed}: {}", event.line);
    }
    // A restarted seed becomes ready although another is still down.
    let mark = cluster.mark();
    cluster.start(0);
    wait_until_ready(&cluster, 0);
    cluster.wait_for("new leases", mark, &peers, |_, e| e.event == "ACTIVE");
}
