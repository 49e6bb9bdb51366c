//! Clients that exhaust a node's file descriptors.

use std::net::TcpStream;

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::host_limit::connect_from;
use crate::common::{ClusterLogs, TestCluster, run, wait_until};

/// A descriptor limit that a misconfigured container might have.
const DESCRIPTORS: u64 = 48;

pub(crate) fn set_low_descriptor_limit(cluster: &TestCluster, node: usize) {
    limit_descriptors(cluster, node, DESCRIPTORS);
}

pub(crate) fn limit_descriptors(cluster: &TestCluster, node: usize, limit: u64) {
    let pid = cluster.cluster.nodes[node].process.as_ref().unwrap().id();
    let pid = Pid::from_raw(i32::try_from(pid).unwrap());
    let few = Rlimit { current: Some(limit), maximum: Some(limit) };
    prlimit(pid, Resource::Nofile, few).unwrap();
}

/// More silent clients connect than the node has descriptors. The node must still serve clients that send requests, and
/// a seed must still count towards the quorum.
#[test]
fn silent_clients_cannot_exhaust_descriptors() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0"]);
    let leader = cluster.leader();
    let crowded = cluster.seeds().into_iter().find(|seed| *seed != leader).unwrap();
    let peer = cluster.peers()[0];
    let victim = cluster.peers()[1];
    for node in [crowded, peer] {
        set_low_descriptor_limit(&cluster, node);
    }
    let silent_clients: Vec<TcpStream> = [crowded, peer]
        .iter()
        // Use several source addresses, so that the per-host limit does not apply first.
        .flat_map(|&node| (0..60).map(move |number| (number % 3, node)))
        .map(|(host, node)| connect_from([127, 78, 0, host], cluster.socket(node)))
        .collect();
    for (node, role) in [(crowded, "seed"), (peer, "peer")] {
        let address = cluster.socket(node).to_string();
        wait_until("the node to answer", || run(&[role, "--check", &address]).status.success());
    }
    // After the leader dies, a quorum needs the crowded seed.
    let mark = cluster.mark();
    cluster.kill(leader);
    cluster.kill(victim);
    let rest: Vec<usize> = cluster.seeds().into_iter().filter(|seed| *seed != leader).chain([peer]).collect();
    cluster.wait_for_death(mark, cluster.address(victim), &rest);
    let status_text = run(&["status", "--seed", &cluster.socket(crowded).to_string()]);
    let status_text = String::from_utf8(status_text.stdout).unwrap();
    assert!(status_text.contains("connections_over_limit"), "{status_text}");
    drop(silent_clients);
}
