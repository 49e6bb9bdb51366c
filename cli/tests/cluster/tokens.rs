//! Reusable tokens, token files that change, and revocations that keep the token.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use coterie_common::Role;
use coterie_common::net::token_file::{LastToken, read_token};
use coterie_local_cluster::process::NodeProcess;

use super::secure::key_of;
use crate::common::{ClusterLogs, TestCluster, command, wait_until};

/// Runs `coterie` in the cluster's directory. Returns its exit code and its output.
pub(super) fn coterie(cluster: &TestCluster, args: &[&str]) -> (Option<i32>, String) {
    let output = command().current_dir(cluster.path()).args(args).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

pub(super) fn expect(cluster: &TestCluster, args: &[&str], code: i32, part: &str) {
    let (exited, printed) = coterie(cluster, args);
    assert!(exited == Some(code) && printed.contains(part), "{args:?}: {exited:?}: {printed}");
}

fn new_token(cluster: &TestCluster, options: &[&str]) -> String {
    let key = key_of(cluster, 0);
    let (code, token) =
        coterie(cluster, &[&["token", "--key-file", key.to_str().unwrap()], options].concat());
    assert_eq!(code, Some(0), "{token}");
    token
}

pub(super) fn token_file(cluster: &TestCluster) -> PathBuf {
    cluster.path().join("join.token")
}

/// Writes `text` as `>` does in Windows PowerShell.
fn write_utf16(file: &Path, text: &str) {
    let text = format!("\u{feff}{}\r\n", text.trim());
    fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
}

/// Starts a peer, and waits until it has exited and has printed `reason`.
fn expect_rejection(cluster: &mut TestCluster, peer: usize, reason: &str) {
    cluster.start(peer);
    wait_until("the rejected peer to exit", || !cluster.cluster.is_alive(peer));
    assert!(cluster.stderr().contains(reason), "{}", cluster.stderr());
}

#[test]
fn reusable_token_outlives_the_revocation_of_one_member() {
    let mut cluster = TestCluster::form_secure(3, 0);
    fs::write(token_file(&cluster), new_token(&cluster, &["--reusable"])).unwrap();
    let [revoked, other] = [cluster.add_peer(), cluster.add_peer()];
    let [seed, address] = [0, revoked].map(|node| cluster.address(node).to_string());
    wait_until("the first seed to list the peer", || coterie(&cluster, &["members"]).1.contains(&address));
    expect(&cluster, &["revoke", "--keep-token", &address, "--seed", &seed], 1, "1 more of the seeds");
    expect(&cluster, &["revoke", "--keep-token", &address], 0, "is barred for 10 minutes");
    cluster.wait_for_all("LEFT", &[other]);
    wait_until("the revoked peer to exit", || !cluster.cluster.is_alive(revoked));
    expect_rejection(&mut cluster, revoked, "is barred until");
    cluster.add_peer();

    expect(&cluster, &["revoke", "--token", "join.token"], 0, "revoked");
    let late = cluster.cluster.add(Role::Peer).unwrap();
    expect_rejection(&mut cluster, late, "the token was revoked");
    assert!(cluster.cluster.is_alive(other));
}

#[test]
fn running_peer_keeps_its_token_until_the_file_has_a_new_one() {
    let mut cluster = TestCluster::form_secure(1, 1);
    let (peer, address) = (1, cluster.address(1));
    let is_joined = |_, event: &coterie_local_cluster::LogEvent| event.event == "JOINED";
    fs::remove_file(token_file(&cluster)).unwrap();
    let mark = cluster.mark();
    cluster.pause(peer);
    cluster.wait_for_death(mark, address, &[0]);
    cluster.resume(peer);
    cluster.wait_for("a rejoin with the old token", mark, &[peer], is_joined);

    write_utf16(&token_file(&cluster), &new_token(&cluster, &[]));
    let mark = cluster.mark();
    expect(&cluster, &["revoke", &address.to_string()], 0, "revoked");
    cluster.wait_for("a rejoin with the new token", mark, &[peer], is_joined);
}

#[test]
fn watch_survives_a_missing_token_file_and_reads_the_next_token() {
    let cluster = TestCluster::form_secure(1, 1);
    // This directory has no seed key, so the token is the only credential.
    let client = tempfile::tempdir().unwrap();
    let [file, output] = ["join.token", "output"].map(|name| client.path().join(name));
    fs::copy(cluster.path().join("config.csv"), client.path().join("config.csv")).unwrap();
    fs::copy(token_file(&cluster), &file).unwrap();
    let log = File::create(&output).unwrap();
    let mut watch = command();
    watch.current_dir(client.path()).args(["watch", "--token-file", "join.token"]);
    let _watch = NodeProcess::spawn(watch.stdout(log.try_clone().unwrap()).stderr(log)).unwrap();
    let wait_for = |part: &str| wait_until(part, || fs::read_to_string(&output).unwrap().contains(part));
    wait_for("1 members");
    fs::remove_file(&file).unwrap();
    expect(&cluster, &["revoke", "--token", "join.token"], 0, "revoked");
    wait_for("trying again");
    fs::write(&file, new_token(&cluster, &[])).unwrap();
    wait_for("reconnected");
}

#[test]
fn partial_token_file_keeps_the_last_token() {
    let cluster = TestCluster::form_secure(1, 0);
    let (file, last) = (token_file(&cluster), LastToken::default());
    let first = last.read(&file).unwrap();
    let renewed = new_token(&cluster, &["--to", "-"]);
    for length in 0..renewed.trim().len() {
        fs::write(&file, &renewed[..length]).unwrap();
        assert_eq!(last.read(&file).unwrap(), first, "{length}");
        assert!(read_token(&file).is_err(), "{length}");
    }
    fs::write(&file, format!("\u{feff}{}\r\n", renewed.trim())).unwrap();
    assert_eq!(last.read(&file).unwrap().to_string(), renewed.trim());
}

#[test]
fn contradictory_options_are_usage_errors() {
    for args in [
        &["token", "--key-file", "seed.key", "--reusable", "--uses", "2"][..],
        &["revoke", "--keep-token", "--token", "join.token"],
    ] {
        let output = command().args(args).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && printed.contains("cannot be used with"), "{printed}");
    }
}
