//! Peer failures, departures and broadcasts.

use coterie_common::base::clock::sleep_thread;

use crate::common::{ClusterLogs, TestCluster, wait_until};

#[test]
fn stopped_peer_leaves_without_suspicion() {
    let mut cluster = TestCluster::form(3, 4, &["--messages", "0"]);
    let leaver = cluster.peers()[1];
    let address = cluster.address(leaver).to_string();
    let mark = cluster.mark();
    assert_eq!(cluster.stop(leaver), Some(0));
    let others: Vec<usize> = (0..7).filter(|&index| index != leaver).collect();
    cluster.wait_for("LEFT everywhere", mark, &others, |_, e| e.event == "LEFT" && e.get("peer") == address);
    // Wait for a later death. By then any suspicion of the departed peer would have been logged.
    let victim = cluster.peers()[3];
    cluster.kill(victim);
    let rest: Vec<usize> = others.into_iter().filter(|&index| index != victim).collect();
    cluster.wait_for_death(mark, cluster.address(victim), &rest);
    let suspected =
        cluster.seen[mark..].iter().any(|(_, e)| e.event == "SUSPICION" && e.get("suspect") == address);
    assert!(!suspected, "a peer that leaves must not be suspected");
    let log = cluster.whole_log(leaver);
    assert_eq!(log.last().map(|e| e.event.as_str()), Some("SHUTTING_DOWN"));
}

#[test]
fn survivors_learn_every_simultaneous_death() {
    let mut cluster = TestCluster::form(3, 9, &["--messages", "0"]);
    let mark = cluster.mark();
    let victims: Vec<usize> = cluster.peers()[..6].to_vec();
    for &victim in &victims {
        cluster.cluster.nodes[victim].process.as_mut().unwrap().kill();
    }
    let survivors: Vec<usize> = (0..12).filter(|index| !victims.contains(index)).collect();
    for &victim in &victims {
        cluster.wait_for_death(mark, cluster.address(victim), &survivors);
    }
    let peers: Vec<usize> = cluster.peers()[6..].to_vec();
    cluster.wait("a view of three", mark, |events| {
        let last = |peer| events.iter().rev().find(|(i, e)| *i == peer && e.event == "VIEW");
        peers.iter().all(|&peer| last(peer).is_some_and(|(_, e)| e.get("members") == "3"))
    });
}

#[test]
fn death_without_neighbours_is_detected() {
    let mut cluster = TestCluster::form(3, 1, &["--messages", "0"]);
    let mark = cluster.mark();
    let only = cluster.peers()[0];
    cluster.kill(only);
    cluster.wait_for_death(mark, cluster.address(only), &cluster.seeds());
}

#[test]
fn peers_wait_for_seeds_that_start_after_them() {
    let mut cluster = TestCluster::prepare(3, 2, &[], &["--messages", "0"]);
    for index in cluster.peers().into_iter().chain(cluster.seeds()) {
        cluster.start(index);
    }
    cluster.wait_for_all("JOINED", &cluster.peers());
}

#[test]
fn split_overlay_is_repaired() {
    // With one link per peer the overlay splits into components, which the seeds must repair.
    let mut cluster =
        TestCluster::form(3, 6, &["--messages", "0", "--overlay", "random", "--max-neighbours", "1"]);
    let peers = cluster.peers();
    let mut round = 0;
    wait_until("one message to reach every peer", || {
        round += 1;
        let mark = cluster.mark();
        let message = format!("round {round}");
        cluster.write_stdin(peers[0], &message);
        cluster.wait_for("the message at its origin", mark, &peers[..1], |_, e| e.get("content") == message);
        let received = |peer: usize, message: &str| {
            cluster.seen.iter().any(|(node, e)| *node == peer && e.get("content") == message)
        };
        let reached_all = |message: String| peers.iter().all(|peer| received(*peer, &message));
        // Space the messages out: this loop would otherwise flood the overlay.
        sleep_thread(std::time::Duration::from_millis(100));
        (1..=round).map(|round| format!("round {round}")).any(reached_all)
    });
}

#[test]
fn every_overlay_carries_messages() {
    for overlay in ["zipf", "random", "pareto"] {
        let args = ["--messages", "0", "--overlay", overlay, "--max-neighbours", "4"];
        let mut cluster = TestCluster::form(1, 5, &args);
        let peers = cluster.peers();
        cluster.wait_for("a link", 0, &peers, |_, e| e.event == "LINK_UP");
        let mark = cluster.mark();
        cluster.write_stdin(peers[0], overlay);
        cluster.wait_for(overlay, mark, &peers, |_, e| {
            e.event.starts_with("GOSSIP") && e.get("content") == overlay
        });
    }
}
