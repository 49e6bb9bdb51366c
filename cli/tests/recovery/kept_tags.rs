//! A peer keeps an acknowledged change of its tags over a crash.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::cluster::secure::key_of;
use crate::common::http::{http_address, http_request};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, command, wait_until};

/// The index of the first peer of a cluster with one seed.
const PEER: usize = 1;

/// Runs `coterie` with the words of `line`, asserts that it succeeds, and returns its stdout and stderr.
fn run_in(cluster: &TestCluster, line: &str) -> [String; 2] {
    let output = command().current_dir(cluster.path()).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

/// Runs `coterie tag`, and returns its stderr.
fn tag(cluster: &TestCluster, edits: &str) -> String {
    run_in(cluster, &format!("tag {} {edits}", cluster.address(PEER)))[1].clone()
}

fn patch(cluster: &TestCluster, body: &str) -> u16 {
    http_request(http_address(cluster, PEER), "PATCH /v1/tags HTTP/1.1", body).0
}

/// Kills the peer and starts it with `options`. Returns its tags.
fn tags_after_crash(cluster: &mut TestCluster, options: &str) -> Value {
    let mark = cluster.mark();
    cluster.kill(PEER);
    cluster.cluster.layout.peer_args = options.split(' ').chain(LONG_TIMEOUTS).map(str::to_owned).collect();
    cluster.start(PEER);
    cluster.wait_for("the join", mark, &[PEER], |_, event| event.event == "JOINED");
    let view: Value = serde_json::from_str(&run_in(cluster, "members --format json")[0]).unwrap();
    view["members"][0]["tags"].clone()
}

fn tag_file(cluster: &TestCluster) -> PathBuf {
    cluster.cluster.directory.state_path(cluster.address(PEER)).join("tags.bin")
}

#[test]
fn edits_last_until_the_configured_value_changes() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0", "--tag=role=web,zone=a"]);
    assert_eq!(tag(&cluster, "role=canary --remove zone"), "");
    assert_eq!(patch(&cluster, r#"{"rack": "7"}"#), 204);
    assert_eq!(fs::metadata(tag_file(&cluster)).unwrap().mode() & 0o777, 0o600);
    for (options, expected) in [
        ("--tag=role=web,zone=a", json!({"role": "canary", "rack": "7"})),
        ("--tag=role=db,zone=a,os=x", json!({"role": "db", "rack": "7", "os": "x"})),
        // A dropped edit does not return with the former configuration.
        ("--tag=role=web,zone=a", json!({"role": "web", "rack": "7"})),
    ] {
        assert_eq!(tags_after_crash(&mut cluster, options), expected);
    }
    tag(&cluster, "zone=a --remove rack");
    assert_eq!(tags_after_crash(&mut cluster, "--tag=zone=a"), json!({"zone": "a"}));
}

#[test]
fn edit_that_a_new_token_forbids_does_not_block_the_join() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    cluster.cluster.layout.peer_args.push("--accept-tag-changes".to_owned());
    cluster.add_peer();
    tag(&cluster, "role=canary team=b rack=7");
    let key = key_of(&cluster, 0);
    let scope = "--tag team=a --allow-tag rack=*";
    run_in(&cluster, &format!("token --key-file {} --to scoped.token {scope}", key.display()));
    fs::rename(cluster.path().join("scoped.token"), cluster.path().join("join.token")).unwrap();
    assert_eq!(tags_after_crash(&mut cluster, "--messages=0"), json!({"team": "a", "rack": "7"}));
    wait_until("the warning", || cluster.stderr().contains(r#"dropping the saved change of the tag "role""#));
}

#[test]
fn edit_that_is_not_saved_is_reported() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0", "--state-dir=none"]);
    assert!(tag(&cluster, "a=1").contains("loses this change when it restarts"));
    assert_eq!(patch(&cluster, r#"{"b": "2"}"#), 204);
    assert_eq!(tags_after_crash(&mut cluster, "--http=0"), json!({}));

    // Modes do not stop root, so a directory takes the place of the file.
    cluster.wait_for_first_view(PEER);
    fs::create_dir(tag_file(&cluster)).unwrap();
    assert!(tag(&cluster, "a=1").contains("cannot write"));
    assert_eq!(patch(&cluster, r#"{"b": "2"}"#), 500);
    fs::remove_dir(tag_file(&cluster)).unwrap();
    assert_eq!(patch(&cluster, r#"{"b": "2"}"#), 204);

    // A peer that cannot write its directory still uses the file.
    let lock = tag_file(&cluster).with_file_name("registrations.json.lock");
    fs::remove_file(&lock).and_then(|()| fs::create_dir(&lock)).unwrap();
    assert_eq!(tags_after_crash(&mut cluster, "--messages=0"), json!({"a": "1", "b": "2"}));
    assert!(tag(&cluster, "a=2").contains("no state directory that it can write"));

    fs::write(tag_file(&cluster), &fs::read(tag_file(&cluster)).unwrap()[..55]).unwrap();
    assert_eq!(tags_after_crash(&mut cluster, "--messages=0"), json!({}));
    wait_until("the warning", || cluster.stderr().contains("tags.bin, because it is damaged"));
}
