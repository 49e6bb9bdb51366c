//! The event log names operators and refused clients.

use std::fs;

use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::read_token;

use super::secure::key_of;
use super::tokens::{expect, token_file};
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, command, run, wait_until};

#[test]
fn allowed_and_refused_commands_are_logged() {
    let mut cluster = TestCluster::form_secure(1, 1);
    let laptop = tempfile::tempdir().unwrap();
    for file in ["config.csv", "join.token"] {
        fs::copy(cluster.path().join(file), laptop.path().join(file)).unwrap();
    }
    let expect_denial = |cluster: &mut TestCluster, arguments: &str, node, action: &str, reason: &str| {
        let mut refused = command();
        refused.current_dir(laptop.path()).args(arguments.split(' ')).args(["--token-file", "join.token"]);
        assert!(!refused.output().unwrap().status.success());
        cluster.wait_for(arguments, 0, &[node], |_, event| {
            event.event == "ACCESS_DENIED"
                && event.get("action") == action
                && event.get("from").starts_with("127.")
                && event.get("reason").contains(reason)
        });
    };
    let drain = format!("drain {}", cluster.address(1));
    expect_denial(&mut cluster, "backup save file", 0, "backup", "needs the key");
    expect_denial(&mut cluster, &drain, 1, "drain", "needs a seed's key");

    let key = read_key(&key_of(&cluster, 0)).unwrap().secret.public().to_string();
    for arguments in [["backup", "save", "file"], ["revoke", "--token", "join.token"]] {
        expect(&cluster, &arguments, 0, "");
        cluster.wait_for(arguments[0], 0, &[0], |_, event| {
            event.event == "OPERATOR_REQUEST"
                && event.get("action") == arguments[0]
                && event.get("key") == key
        });
    }
    expect(&cluster, &["drain", &cluster.address(1).to_string()], 0, "");
    cluster.wait_for("the drain", 0, &[1], |_, it| {
        it.event == "CHANGE_REQUEST" && it.get("claim").contains(&key)
    });

    expect_denial(&mut cluster, "members", 0, "read", "the token was revoked");
    let id = read_token(&token_file(&cluster)).unwrap().id().to_string();
    cluster.wait_for("the token", 0, &[0], |_, it| it.event == "ACCESS_DENIED" && it.get("token") == id);
}

#[test]
fn flood_of_refused_http_requests_is_counted_without_its_secrets() {
    let mut cluster = TestCluster::form_secure_with(1, 1, &["--http", "0"]);
    for node in [0, 1] {
        let at = http_address(&cluster, node);
        wait_until("the node", || get(at, "/ready").0 == 200);
        for _ in 0..100 {
            let head = "DELETE /v1/candidates/secret?token=secret HTTP/1.1\r\nAuthorization: Bearer secret";
            assert_eq!(http_request(at, head, "").0, 403);
        }
        wait_until("the counter", || get(at, "/metrics").2.contains("coterie_access_denied_total 100\n"));
    }
    cluster.wait_for_all("DENIALS_OMITTED", &[0, 1]);
    let denials: Vec<_> = cluster.seen.iter().filter(|(_, it)| it.event == "ACCESS_DENIED").collect();
    assert_eq!(denials[0].1.get("action"), "DELETE /v1/candidates");
    assert!(!format!("{denials:?}").contains("secret"), "{denials:?}");
}

#[test]
fn backup_on_the_last_seed_causes_no_denial_at_the_others() {
    let cluster = TestCluster::form_secure_with(3, 0, &["--http", "0"]);
    wait_until("the last seed", || get(http_address(&cluster, 2), "/ready").0 == 200);
    expect(&cluster, &["backup", "save", "file", "--key-file", key_of(&cluster, 2).to_str().unwrap()], 0, "");
    for seed in cluster.seeds() {
        assert!(get(http_address(&cluster, seed), "/metrics").2.contains("coterie_access_denied_total 0\n"));
    }
}

#[test]
fn refused_handshakes_and_http_shutdowns_are_logged() {
    let mut cluster = TestCluster::form_secure(1, 1);
    for node in [0, 1] {
        assert!(!run(&["status", "--seed", &cluster.address(node).to_string()]).status.success());
        cluster.wait_for("the denial", 0, &[node], |_, it| {
            it.event == "ACCESS_DENIED" && it.get("action") == "connect"
        });
    }
    let mut cluster = crate::common::http::cluster(1, 1);
    for node in [1, 0] {
        assert_eq!(http_request(http_address(&cluster, node), "POST /v1/leave HTTP/1.1", "").0, 202);
        cluster.wait_for("the request", 0, &[node], |_, it| {
            it.event == "OPERATOR_REQUEST" && it.get("action") == "leave"
        });
    }
}
