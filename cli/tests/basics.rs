//! Real processes do the main job: they join, gossip, detect kills and pauses, and restart. Each larger feature has one test.

use crate::common::candidate::Candidate;
use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, wait_until};

/// Each seed logs each registration once, and all seeds log it with the same epoch.
#[test]
fn seeds_log_the_same_history() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 5, &[]);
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
    let options = [&["--messages", "3", "--message-interval", "100ms"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::prepare(3, 6, &LONG_TIMEOUTS, &options);
    cluster.start_all();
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
fn killed_peer_is_confirmed_at_one_epoch() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 6, &[]);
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
fn restarted_seed_catches_up() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 2, &[]);
    let seed = cluster.seeds()[1];
    cluster.kill(seed);
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    cluster.kill(victim);
    let others: Vec<usize> = cluster.seeds().into_iter().filter(|&s| s != seed).collect();
    cluster.wait_for_death(mark, cluster.address(victim), &others);
    cluster.start(seed);
    // The seed logs the entries that it missed as one `VIEW` line, not as new events.
    cluster.wait_for("the seed to catch up", mark, &[seed], |_, e| e.event == "VIEW" && e.get("died") == "1");
    assert!(cluster.events_of(mark, seed).iter().all(|e| e.event != "DEAD_CONFIRMED"));
}

#[test]
fn secure_cluster_removes_and_readmits_a_killed_peer() {
    let mut cluster = TestCluster::form_secure_with(3, 2, &LONG_TIMEOUTS);
    let mark = cluster.mark();
    cluster.kill(4);
    cluster.wait_for_death(mark, cluster.address(4), &[0, 1, 2, 3]);
    cluster.start(4);
    cluster.wait_for("the peer to rejoin", mark, &[4], |_, e| e.event == "JOINED");
}

/// Starts a seed and the peers 1 and 2. Each peer serves HTTP and advertises the service `web`.
fn two_peers() -> TestCluster {
    let cluster = TestCluster::form_with_long_timeouts(1, 2, &["--http", "0", "--service", "web:8000"]);
    for peer in cluster.peers() {
        wait_until("the peer to be ready", || get(http_address(&cluster, peer), "/ready").0 == 200);
    }
    cluster
}

/// Starts a candidate for `target` at each peer, and kills the first. The second must take over with a higher token.
fn assert_takeover(target: &str) {
    let mut cluster = two_peers();
    let first = Candidate::start(http_address(&cluster, 1), target);
    let token = first.expect("leading").token();
    let second = Candidate::start(http_address(&cluster, 2), target);
    cluster.kill(1);
    assert!(second.expect("leading").token() > token);
}

#[test]
fn killed_leader_gets_a_successor() {
    assert_takeover("/v1/elections/jobs/candidates?ttl=60s");
}

#[test]
fn shard_of_a_killed_owner_moves() {
    assert_takeover("/v1/shard-groups/jobs/candidates?shards=1&ttl=60s");
}

#[test]
fn service_loses_the_instance_of_a_killed_peer() {
    let mut cluster = two_peers();
    let reader = http_address(&cluster, 2);
    let instances = || json(reader, "/v1/services/web")["instances"].as_array().unwrap().len();
    wait_until("both instances", || instances() == 2);
    cluster.kill(1);
    wait_until("one instance", || instances() == 1);
}
