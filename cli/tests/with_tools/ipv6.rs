//! A cluster on the IPv6 loopback address, which many containers lack.

use std::net::{IpAddr, Ipv6Addr};

use crate::common::{ClusterLogs, TestCluster, run};

#[test]
fn a_cluster_runs_on_ipv6() {
    let ip = IpAddr::V6(Ipv6Addr::LOCALHOST);
    assert!(std::net::TcpListener::bind((ip, 0)).is_ok(), "this test needs the address ::1");
    let mut cluster = TestCluster::prepare_at(ip, 3, 4, &[], &["--messages", "0"]);
    cluster.start_all();
    let peers = cluster.peers();
    let victim = cluster.peers()[3];
    let dead = cluster.address(victim);
    assert!(dead.to_string().starts_with("[::1]:"), "{dead}");
    let mark = cluster.mark();
    cluster.write_stdin(peers[0], "over IPv6");
    cluster.wait_for("the message", mark, &peers[1..], |_, e| {
        e.event == "GOSSIP" && e.get("content") == "over IPv6"
    });
    cluster.kill(victim);
    cluster.wait_for_death(mark, dead, &(0..6).collect::<Vec<_>>());
    let seed = cluster.address(0).to_string();
    let members = run(&["members", "--seed", &seed]);
    assert!(String::from_utf8_lossy(&members.stdout).contains(&cluster.address(peers[0]).to_string()));
}
