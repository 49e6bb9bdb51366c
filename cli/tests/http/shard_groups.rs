//! Shard groups in the HTTP API and the metrics.

use std::net::SocketAddr;

use serde_json::Value;

use crate::common::http::{get, http_address, json, member_count};
use crate::common::{LONG_TIMEOUTS, TestCluster, status, wait_until};

const OWNERS: &str = "/v1/shard-groups/jobs/owners";

/// Starts one seed, one peer that is no candidate, and a candidate that owns all four shards. Returns their HTTP addresses.
fn cluster_with_owner(timeouts: &[&str]) -> (TestCluster, [SocketAddr; 3]) {
    let options = [&["--http", "0"], timeouts].concat();
    let mut cluster = TestCluster::prepare(1, 1, &options, &options);
    cluster.start_all();
    cluster.cluster.layout.peer_args.extend(["--shard-group", "jobs:4"].map(str::to_owned));
    let nodes = [0, 1, cluster.add_peer()].map(|node| http_address(&cluster, node));
    wait_until("the views", || nodes.iter().all(|at| member_count(*at) == 2));
    wait_until("the owners", || nodes.iter().all(|at| tokens(*at).len() == 4));
    (cluster, nodes)
}

/// Returns the token of each shard that has an owner, or none while the node cannot answer.
fn tokens(at: SocketAddr) -> Vec<u64> {
    let answer: Value = serde_json::from_str(&get(at, OWNERS).2).unwrap_or_default();
    let shards = answer["owners"].as_array().into_iter().flatten();
    shards.filter_map(|shard| shard["owner"]["token"].as_u64()).collect()
}

#[test]
fn long_polls_and_metrics_show_the_death_of_the_last_owner() {
    let (mut cluster, [seed, watcher, owner]) = cluster_with_owner(&LONG_TIMEOUTS);
    wait_until("the owner's gauge", || get(owner, "/metrics").2.contains("_shards_held{group=\"jobs\"} 4\n"));
    assert!(get(seed, "/metrics").2.contains("coterie_shard_group_shards_unowned{group=\"jobs\"} 0\n"));
    let path = format!("{OWNERS}?epoch={}", json(seed, OWNERS)["epoch"]);
    for at in [seed, watcher] {
        assert_eq!(get(at, &format!("{path}&wait=10ms")).0, 304);
        assert_eq!(get(at, &format!("{OWNERS}?shard=4")).0, 404);
        assert_eq!(json(at, "/v1/shard-groups/jobs")["candidates"][0]["owned"], 4);
    }
    let path = format!("{path}&wait=25s");
    let answers = std::thread::scope(|scope| {
        let path = &path;
        let polls = [seed, watcher].map(|at| scope.spawn(move || json(at, path)));
        cluster.kill(2);
        polls.map(|poll| poll.join().unwrap())
    });
    assert_eq!(answers[0], answers[1]);
    assert!(
        (0..4).all(|shard| answers[0]["owners"][shard].get("owner") == Some(&Value::Null)),
        "{answers:?}"
    );
    assert!(get(seed, "/metrics").2.contains("coterie_shard_group_shards_unowned{group=\"jobs\"} 4\n"));
}

#[test]
fn recovery_grants_every_shard_again_under_a_higher_token() {
    // Long timeouts would also lengthen the wait with which a recovery starts.
    let (mut cluster, [seed, watcher, _]) = cluster_with_owner(&[]);
    let highest = tokens(seed).into_iter().max().unwrap();
    let text = status(cluster.socket(0));
    let id: String =
        text.split("cluster ").nth(1).unwrap().chars().take_while(char::is_ascii_hexdigit).collect();
    cluster.kill(0);
    cluster.cluster.layout.seed_args.extend(["--force-new-cluster".to_owned(), id]);
    cluster.start(0);
    wait_until("the new tokens", || {
        tokens(watcher).into_iter().filter(|token| *token > highest).count() == 4
    });
}
