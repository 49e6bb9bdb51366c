//! In a secure cluster access needs a key or a token, even for these tests' connections from loopback.

use std::path::Path;

use super::secure::key_of;
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, command, wait_until};

/// Runs `coterie` in `directory`. Returns whether it succeeded, and its output.
fn coterie(directory: &Path, args: &[&str]) -> (bool, String) {
    let output = command().current_dir(directory).args(args).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn loopback_and_join_token_do_not_allow_changes() {
    let cluster = TestCluster::form_secure(3, 1);
    let client_dir = tempfile::tempdir().unwrap();
    std::fs::copy(cluster.path().join("config.csv"), client_dir.path().join("config.csv")).unwrap();
    let run = |args: &[&str]| coterie(client_dir.path(), args);
    let [first, last, peer] = [0, 2, 3].map(|node| cluster.address(node).to_string());
    wait_until("the check without a credential", || run(&["seed", "--check", &first]).0);
    for read in [&["members"][..], &["status"], &["send", "hello"], &["watch", "--for", "1s"]] {
        let (succeeded, printed) = run(read);
        assert!(
            !succeeded && printed.contains("needs a token (--token-file) or a seed's key"),
            "{read:?}: {printed}"
        );
    }
    let token = cluster.path().join("join.token");
    let other_key = key_of(&cluster, 1);
    for credential in [["--token-file", token.to_str().unwrap()], ["--key-file", other_key.to_str().unwrap()]]
    {
        assert!(run(&[&["members", "--seed", &first], &credential[..]].concat()).0, "{credential:?}");
        for change in [["seed-remove", &last], ["revoke", &peer]] {
            let (succeeded, printed) = run(&[&change[..], &["--seed", &first], &credential].concat());
            assert!(
                !succeeded && printed.contains("needs the key of the seed that receives it"),
                "{change:?}: {printed}"
            );
        }
    }
    let own_key = key_of(&cluster, 0);
    wait_until("the change with the seed's key", || {
        let (succeeded, printed) =
            run(&["seed-remove", &last, "--seed", &first, "--key-file", own_key.to_str().unwrap()]);
        assert_eq!(
            printed.contains(&format!("the join tokens that {last} signed admit no new")),
            succeeded,
            "{printed}"
        );
        succeeded
    });
}

#[test]
fn changes_from_option_rejects_even_the_key_holder() {
    let mut cluster = TestCluster::form_secure(1, 1);
    cluster.stop(0);
    cluster.cluster.layout.seed_args = ["--changes-from", "nowhere"].map(str::to_owned).to_vec();
    cluster.start(0);
    wait_until("a read with the key in the current directory", || coterie(cluster.path(), &["members"]).0);
    let (succeeded, printed) = coterie(cluster.path(), &["revoke", &cluster.address(1).to_string()]);
    assert!(!succeeded && printed.contains("--changes-from"), "{printed}");
}

/// Removing a seed from two needs that seed's vote, so its key must be accepted until the change is committed.
#[test]
fn secure_cluster_shrinks_to_one_seed() {
    let mut cluster = TestCluster::form_secure(3, 1);
    let leader = cluster.leader();
    for seed in cluster.seeds().into_iter().filter(|seed| *seed != leader) {
        let address = cluster.address(seed).to_string();
        wait_until("the removal", || coterie(cluster.path(), &["seed-remove", &address]).0);
        wait_until("the removed seed to stop", || !cluster.cluster.is_alive(seed));
    }
    wait_until("one voter", || coterie(cluster.path(), &["status"]).1.contains("1 of 1 voters"));
}

#[test]
fn revoke_command_waits_for_leases() {
    let mut cluster = TestCluster::form_secure_with(3, 1, &["--lease", "2s"]);
    cluster.wait_for_all("ACTIVE", &[3]);
    let (succeeded, printed) = coterie(cluster.path(), &["revoke", &cluster.address(3).to_string()]);
    assert!(succeeded && printed.starts_with("revoked") && printed.contains("may hold a lease"), "{printed}");
}

#[test]
fn http_writes_and_reads_need_the_token() {
    let mut cluster = TestCluster::form_secure_with(1, 1, &["--http", "0"]);
    let seed = http_address(&cluster, 0);
    let peer = http_address(&cluster, 1);
    for at in [seed, peer] {
        wait_until("a read with the token", || get(at, "/v1/members").0 == 200);
        assert_eq!(http_request(at, "GET /v1/members HTTP/1.1\r\nX-Forwarded-For: 10.0.0.9", "").0, 403);
        assert_eq!(http_request(at, "GET /v1/members HTTP/1.1", "").0, 403);
        assert_eq!(http_request(at, "POST /v1/leave HTTP/1.1", "").0, 403);
    }
    let token = cluster.path().join("http.token");
    std::fs::write(&token, "secret\n").unwrap();
    cluster.stop(1);
    cluster.cluster.layout.peer_args.extend(["--http-token".to_owned(), token.display().to_string()]);
    let mark = cluster.mark();
    cluster.start(1);
    cluster.wait_for("the peer to join", mark, &[1], |_, event| event.event == "JOINED");
    let peer = http_address(&cluster, 1);
    assert_eq!(http_request(peer, "POST /v1/leave HTTP/1.1", "").0, 403);
    assert_eq!(http_request(peer, "POST /v1/leave HTTP/1.1\r\nAuthorization: Bearer secret", "").0, 202);
}
