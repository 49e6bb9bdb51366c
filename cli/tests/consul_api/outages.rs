//! The answers while a node starts, without a quorum, and after the seeds have lost their data.

use std::net::{TcpListener, TcpStream};

use coterie_common::Role;
use coterie_local_cluster::NodeProcess;

use super::{PORTS, add_peer, begin, finish, form, port, read, wait_for_items, wait_for_queries};
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::http::http_request;
use crate::common::{ClusterLogs, TestCluster, command, unique_ip, wait_until};

#[test]
fn node_that_waits_to_start_answers_with_the_cause() {
    let files = tempfile::tempdir().unwrap();
    let stderr = files.path().join("stderr");
    // An outbound connection holds the peer's port, so the peer waits for it.
    let listener = TcpListener::bind((unique_ip(), 0)).unwrap();
    let seed = listener.local_addr().unwrap();
    let connection = TcpStream::connect(seed).unwrap();
    let mut peer = command();
    peer.args([
        "peer",
        &connection.local_addr().unwrap().to_string(),
        "--seeds",
        &seed.to_string(),
        "--consul",
        "0",
    ]);
    peer.env("RUST_LOG", "info").current_dir(files.path()).stderr(std::fs::File::create(&stderr).unwrap());
    let _peer = NodeProcess::spawn(&mut peer).unwrap();
    let address = || {
        let text = std::fs::read_to_string(&stderr).unwrap();
        text.split_once("--consul listens at ")?.1.split_once('\n')?.0.parse().ok()
    };
    wait_until("the address", || address().is_some());
    wait_until("the cause", || {
        let answer = read(address().unwrap(), "catalog/services");
        assert!(answer.status == 503 && answer.body.starts_with("this node is starting"), "{answer:?}");
        answer.body.contains("cannot listen")
    });
}

#[test]
fn last_catalog_is_served_without_a_quorum() {
    let mut cluster = form(3);
    let peer = add_peer(&mut cluster, "--service web:80");
    let nodes = [0, peer].map(|node| port(&cluster, node));
    let before = nodes.map(|at| wait_for_items(at, "health/service/web?passing&consistent", 1));
    [1, 2].into_iter().for_each(|seed| cluster.kill(seed));
    for (at, before) in nodes.into_iter().zip(before) {
        wait_until("the node to notice", || {
            read(at, "catalog/nodes").header("x-consul-knownleader") == "false"
        });
        wait_until("no leader", || read(at, "status/leader").body == "\"\"");
        for query in ["", "stale", "cached", "max_stale=1h"] {
            let last = read(at, &format!("health/service/web?{query}"));
            assert_eq!((last.json(), last.index()), (before.json(), before.index()));
            assert_ne!(last.header("x-consul-lastcontact"), "0");
        }
        for query in ["consistent", "max_stale=1ms"] {
            let failed = read(at, &format!("health/service/web?{query}"));
            assert!(failed.status == 503 && failed.body.contains("needs a quorum"), "{failed:?}");
        }
        for (limit, status) in
            [("max-age=0", 503), ("max-age=3600", 200), ("max-age=0, stale-if-error=3600", 200)]
        {
            let request = format!("GET /v1/health/service/web?cached HTTP/1.1\r\nCache-Control: {limit}");
            assert_eq!(http_request(at, &request, "").0, status, "{limit}");
        }
    }

    let starting = cluster.cluster.add(Role::Peer).unwrap();
    cluster.start(starting);
    cluster.wait_for_all("LISTENING", &[starting]);
    for route in ["catalog/services", "health/service/web?index=1", "health/state/any", "agent/self"] {
        let failed = read(port(&cluster, starting), route);
        assert!(failed.status == 503 && failed.body.contains("no view"), "{failed:?}");
    }

    cluster.start(1);
    for at in nodes {
        wait_for_items(at, "health/service/web?consistent", 2);
        wait_until("a leader", || read(at, "catalog/nodes").header("x-consul-knownleader") == "true");
    }
}

#[test]
fn restored_seed_serves_no_incomplete_catalog() {
    // Longer timeouts would lengthen the rejoin period.
    let mut cluster = TestCluster::form_seeds(1, PORTS);
    let reader = add_peer(&mut cluster, "--service web:81");
    let ghost = add_peer(&mut cluster, "--service web:82");
    let at = port(&cluster, reader);
    let before = wait_for_items(at, "health/service/web?passing", 2);
    let backup = save(&cluster);
    let query = begin(at, &format!("health/service/web?index={}", before.index()));
    wait_for_queries(&cluster, reader, 1);
    lose_seeds(&mut cluster);
    cluster.kill(ghost);
    let mark = cluster.mark();
    restore(&mut cluster, &backup);
    cluster.wait_for("the seed to listen", mark, &[0], |_, event| event.event == "LISTENING");

    // The ghost never returns, so both nodes wait for the whole rejoin period.
    let mut has_explained = false;
    wait_until("the end of the rejoin period", || {
        let of_peer = read(at, "health/service/web");
        assert!(of_peer.body.contains("\"Port\":81"), "{of_peer:?}");
        let of_seed = read(port(&cluster, 0), "health/service/web");
        assert!(of_seed.status == 503 || of_seed.body.contains("\"Port\":81"), "{of_seed:?}");
        has_explained |= of_seed.body.contains("after a restore");
        of_seed.status == 200
    });
    assert!(has_explained);
    let after = finish(query);
    assert!(after.index() > before.index(), "{after:?}");
    assert_eq!((after.column("/Service/ID").len(), &after.json()[0]["Service"]["Port"]), (1, &81.into()));
}

#[test]
fn index_rises_when_a_new_cluster_has_lower_epochs() {
    let mut cluster = TestCluster::form_seeds(1, "--consul 0 --first-epoch 5000");
    let peer = add_peer(&mut cluster, "--service web:80");
    let at = port(&cluster, peer);
    let before = wait_for_items(at, "health/service/web?passing", 1);
    assert!(before.index() >= 5_000);
    let query = begin(at, &format!("health/service/web?index={}", before.index()));
    wait_for_queries(&cluster, peer, 1);
    lose_seeds(&mut cluster);
    cluster.cluster.layout.seed_args = ["--consul", "0", "--first-epoch", "0"].map(str::to_owned).into();
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait_for("the seed to listen", mark, &[0], |_, event| event.event == "LISTENING");
    let after = finish(query);
    assert!(after.index() > before.index() && after.column("/Service/ID") == ["web"], "{after:?}");
    // The restarted seed has a lower index, and does not wait for the client's.
    let of_seed =
        wait_for_items(port(&cluster, 0), &format!("health/service/web?index={}", after.index()), 1);
    assert!(of_seed.index() < 5_000, "{of_seed:?}");
}
