//! Peer failures, departures and broadcasts.

use coterie_common::clock::sleep_thread;

use crate::common::{ClusterLogs, TestCluster, wait_until};

#[test]
fn killed_peer_is_confirmed_at_one_epoch() {
    let mut cluster = TestCluster::form(3, 6, &["--messages", "0"]);
    let mark = cluster.mark();
    let victim = cluster.peers()[2];
    let dead = cluster.address(victim);
    cluster.kill(victim);
    let survivors: Vec<usize> = (0..9).filter(|&index| index != victim).collect();
    cluster.wait_for_death(mark, dead, &survivors);
    let epochs: Vec<&str> = cluster.seen[mark..]
        .iter()
        .filter(|(_, e)| e.event == "DEAD_CONFIRMED")
        .map(|(_, e)| e.get("epoch"))
        .collect();
    assert_eq!(epochs.len(), 8, "each node logs the death once");
    assert!(epochs.iter().all(|epoch| epoch == &epochs[0]), "all nodes log the same epoch: {epochs:?}");
}

/// Each seed logs each registration once, and all seeds log it with the same epoch.
#[test]
fn seeds_log_the_same_history() {
    let mut cluster = TestCluster::form(3, 5, &["--messages", "0"]);
    let all_nodes: Vec<usize> = (0..8).collect();
    cluster
        .wait_for("a view of five", 0, &cluster.peers(), |_, e| e.event == "VIEW" && e.get("members") == "5");
    for seed in cluster.seeds() {
        let registered: Vec<String> = cluster
            .events_of(0, seed)
            .iter()
            .filter(|e| e.event == "REGISTERED")
            .map(|e| e.get("peer").to_owned())
            .collect();
        assert_eq!(registered.len(), 5, "one REGISTERED per entry: {registered:?}");
    }
    let history = |cluster: &TestCluster, index: usize| -> Vec<(String, String)> {
        let registrations = cluster.events_of(0, index).into_iter().filter(|e| e.event == "REGISTERED");
        registrations.map(|e| (e.get("epoch").to_owned(), e.get("peer").to_owned())).collect()
    };
    assert_eq!(history(&cluster, 0), history(&cluster, 1));
    assert_eq!(history(&cluster, 0), history(&cluster, 2));
    assert!(all_nodes.iter().all(|&index| cluster.cluster.is_alive(index)));
}

#[test]
fn broadcast_reaches_every_peer_once() {
    let mut cluster = TestCluster::form(3, 6, &["--messages", "3", "--message-interval", "100ms"]);
    let peers = cluster.peers();
    let mark = cluster.mark();
    cluster.write_stdin(peers[0], "repeated message");
    cluster.write_stdin(peers[0], "repeated message");
    cluster.wait("18 + 2 messages at each peer", 0, |events| {
        peers.iter().all(|peer| {
            events.iter().filter(|(i, e)| i == peer && e.event.starts_with("GOSSIP")).count() >= 20
        })
    });
    // Send a final message. Once it has reached every peer, so has any duplicate of an earlier one.
    cluster.write_stdin(peers[1], "final message");
    cluster.wait_for("the last message", mark, &peers, |_, e| {
        e.event.starts_with("GOSSIP") && e.get("content") == "final message"
    });
    for &peer in &peers {
        let received: Vec<(&str, &str)> = cluster
            .events_of(0, peer)
            .into_iter()
            .filter(|e| e.event.starts_with("GOSSIP"))
            .map(|e| (e.get("content"), e.get("origin")))
            .collect();
        assert_eq!(received.len(), 21, "{received:?}");
        assert_eq!(received.iter().filter(|(content, _)| *content == "repeated message").count(), 2);
    }
}

#[test]
fn stalled_peer_is_removed_and_rejoins() {
    let mut cluster = TestCluster::form(3, 4, &["--messages", "0"]);
    let paused = cluster.peers()[0];
    let address = cluster.address(paused);
    let mark = cluster.mark();
    cluster.pause(paused);
    let others: Vec<usize> = (0..7).filter(|&index| index != paused).collect();
    cluster.wait_for_death(mark, address, &others);
    cluster.resume(paused);
    cluster.wait_for("the peer to rejoin", mark, &[paused], |_, e| e.event == "JOINED");
    cluster.wait_for("the seeds to register the peer again", mark, &cluster.seeds(), |_, e| {
        e.event == "REGISTERED" && e.get("peer") == address.to_string()
    });
    let declared = cluster.events_of(mark, paused).into_iter().find(|e| e.event == "DECLARED_DEAD").cloned();
    let old = declared.expect("the peer learns of its removal").number("incarnation");
    let joined = cluster.events_of(mark, paused).into_iter().find(|e| e.event == "JOINED").cloned();
    assert!(joined.unwrap().number("incarnation") > old, "the peer rejoins with a higher incarnation");
}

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
