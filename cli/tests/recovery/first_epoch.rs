//! `--first-epoch`, with which a new cluster starts above the epochs of a lost one.

use coterie_common::base::limits::FIRST_EPOCH_MAX;

use crate::common::http::{http_address, json, member_count};
use crate::common::{ClusterLogs, TestCluster, run, wait_for_success, wait_until};

fn start_with(cluster: &mut TestCluster, seed: usize, first_epoch: u64) {
    cluster.cluster.layout.seed_args = vec!["--first-epoch".to_owned(), first_epoch.to_string()];
    cluster.start(seed);
}

#[test]
fn new_cluster_starts_above_the_first_epoch() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0", "--http", "0"]);
    let peer = cluster.peers()[0];
    let http = http_address(&cluster, peer);
    wait_until("the first view", || member_count(http) == 1);
    let before = json(http, "/v1/view");
    for seed in cluster.seeds() {
        cluster.kill(seed);
        std::fs::remove_dir_all(cluster.data_dir(seed)).unwrap();
    }
    // Seeds with different values do not bootstrap.
    let mark = cluster.mark();
    for (seed, first_epoch) in [(0, 5_000), (1, 5_000), (2, 6_000)] {
        start_with(&mut cluster, seed, first_epoch);
    }
    let mismatch =
        format!("--first-epoch differs: 5000 at {}, 6000 at {}", cluster.address(0), cluster.address(2));
    wait_until("the rejection", || cluster.stderr().contains(&mismatch));
    cluster.kill(2);
    start_with(&mut cluster, 2, 5_000);
    cluster.wait_for("the rejoin", mark, &[peer], |_, event| event.event == "JOINED");
    wait_until("the new view", || json(http, "/v1/view")["cluster_id"] != before["cluster_id"]);
    let after = json(http, "/v1/view");
    for number in [&after["epoch"], &after["members"][0]["incarnation"]] {
        assert!((5_001..5_100).contains(&number.as_u64().unwrap()), "{after}");
    }
    // The option has no effect on a directory with data, nor on a seed that enters an existing cluster.
    for seed in cluster.seeds() {
        wait_for_success(&["seed", "--check", &cluster.address(seed).to_string()]);
    }
    cluster.kill(0);
    start_with(&mut cluster, 0, 9_000);
    let first = cluster.address(0).to_string();
    wait_for_success(&["seed", "--check", &first]);
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data_dir(2)).unwrap();
    let third = cluster.address(2).to_string();
    wait_for_success(&["seed-replace", &third, "--force", "--seed", &first]);
    start_with(&mut cluster, 2, 8_000);
    wait_for_success(&["seed", "--check", &third]);
    cluster.add_peer();
    wait_until("the second member", || member_count(http) == 2);
    let last = json(http, "/v1/view");
    assert!(last["cluster_id"] == after["cluster_id"] && last["epoch"].as_u64() < Some(5_100), "{last}");
}

#[test]
fn first_epoch_above_the_limit_is_a_usage_error() {
    let too_high = (FIRST_EPOCH_MAX + 1).to_string();
    let output = run(&["seed", "--first-epoch", &too_high]);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && printed.contains(&FIRST_EPOCH_MAX.to_string()), "{printed}");
}
