//! Token files that are replaced while their peers run.

use std::fs;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::{read_token, write_token};
use coterie_common::{SecretKey, Timestamp, Token};
use serde_json::{Value, json};

use super::secure::key_of;
use super::tokens::{coterie, expect, token_file};
use crate::common::{ClusterLogs, TestCluster, command, wait_until};

const FALLBACK: &str = "trying the token that last admitted this peer";

/// Replaces the peers' token with a reusable one of the first seed.
fn renew(cluster: &TestCluster, until: Timestamp) -> Token {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    let token = Token::signed(&key, wall().as_micros(), until, Token::REUSABLE);
    write_token(&token_file(cluster), &token).unwrap();
    token
}

fn tomorrow() -> Timestamp {
    wall().after(Duration::from_secs(86_400))
}

fn wait_for_renewal(cluster: &mut TestCluster, token: &Token, nodes: &[usize]) {
    let id = token.id().to_string();
    cluster.wait_for("the renewal", 0, nodes, |_, event| {
        event.event == "TOKEN_RENEWED" && event.get("token") == id
    });
}

fn wait_for_warning(cluster: &TestCluster, part: &str) {
    wait_until(part, || cluster.stderr().contains(part));
}

/// Returns the fields `members` and `renewed_by` of `token` in `coterie tokens`.
fn holders(cluster: &TestCluster, token: &Token) -> Value {
    let (_, printed) = coterie(cluster, &["tokens", "--json", &token.id().to_string()]);
    let listed: Value = serde_json::from_str(printed.lines().next().unwrap()).expect(&printed);
    json!([listed["tokens"][0]["members"], listed["tokens"][0]["renewed_by"]])
}

/// Rotates the key of the first seed, which restarts it.
fn rotate_key(cluster: &mut TestCluster) {
    cluster.stop(0);
    expect(cluster, &["keygen", "--exchange", &cluster.address(0).to_string()], 0, "");
    cluster.start(0);
    cluster.wait_for_all("SEED_KEY", &cluster.seeds());
}

/// Pauses `peer` until the seeds have removed it, and waits until it has joined again.
fn remove_and_rejoin(cluster: &mut TestCluster, peer: usize) {
    let mark = cluster.mark();
    cluster.pause(peer);
    cluster.wait_for_death(mark, cluster.address(peer), &[0]);
    cluster.resume(peer);
    cluster.wait_for("the rejoin", mark, &[peer], |_, event| event.event == "JOINED");
}

#[test]
fn renewed_token_readmits_after_its_signer_is_rotated() {
    let mut cluster = TestCluster::form_secure(3, 2);
    let (paused, restarted) = (3, 4);
    let mut addresses = [paused, restarted].map(|peer| cluster.address(peer));
    addresses.sort();
    let addresses = addresses.map(|address| address.to_string());
    let old = read_token(&token_file(&cluster)).unwrap();
    let new = renew(&cluster, tomorrow());
    wait_for_renewal(&mut cluster, &new, &[paused, restarted]);
    wait_until("the list", || holders(&cluster, &new) == json!([[], addresses]));
    assert_eq!(holders(&cluster, &old), json!([addresses, []]));
    expect(&cluster, &["tokens"], 0, "members that have renewed to it: 2");

    rotate_key(&mut cluster);
    remove_and_rejoin(&mut cluster, paused);
    cluster.stop(restarted);
    let mark = cluster.mark();
    cluster.start(restarted);
    cluster.wait_for("the join", mark, &[restarted], |_, event| event.event == "JOINED");
    wait_until("the new token's members", || holders(&cluster, &new) == json!([addresses, []]));
    assert!(!cluster.stderr().contains(FALLBACK), "{}", cluster.stderr());
}

#[test]
fn invalid_token_is_reported_and_locks_no_member_out() {
    let mut cluster = TestCluster::form_secure(3, 1);
    fs::write(token_file(&cluster), "not a token").unwrap();
    wait_for_warning(&cluster, "the token file is unusable, so this peer keeps its last token");
    let foreign = Token::signed(&SecretKey::from_bytes([9; 32]), 1, tomorrow(), 1);
    fs::write(token_file(&cluster), foreign.to_string()).unwrap();
    wait_for_warning(&cluster, &format!("{} in the token file: the token was not signed", foreign.id()));
    let expired = renew(&cluster, Timestamp::from_micros(1));
    wait_for_warning(&cluster, &format!("{} in the token file: the token expired at", expired.id()));
    expect(&cluster, &["tokens", &expired.id().to_string()], 1, "the seeds know no token");

    remove_and_rejoin(&mut cluster, 3);
    wait_for_warning(&cluster, FALLBACK);
    // The fallback does not undo a revocation.
    let address = cluster.address(3).to_string();
    wait_until("the revocation", || coterie(&cluster, &["revoke", &address]).0 == Some(0));
    wait_until("the revoked peer to exit", || !cluster.cluster.is_alive(3));
}

#[test]
fn revoked_member_stays_out_despite_its_renewed_token() {
    let mut cluster = TestCluster::form_secure(1, 2);
    let new = renew(&cluster, tomorrow());
    wait_for_renewal(&mut cluster, &new, &[1, 2]);
    expect(&cluster, &["revoke", &cluster.address(1).to_string()], 0, &format!("--token-id {}", new.id()));
    wait_until("the revoked member to exit", || !cluster.cluster.is_alive(1));
    wait_for_warning(&cluster, "revoked for this address");
    assert_eq!(holders(&cluster, &new), json!([[], [cluster.address(2).to_string()]]));
}

/// Follows "Rotate a seed's key" in `docs/operate/security.md`.
#[test]
fn guide_to_rotation_locks_no_reader_or_joiner_out() {
    let mut cluster = TestCluster::form_secure(3, 1);
    let laptop = tempfile::tempdir().unwrap();
    fs::copy(cluster.path().join("config.csv"), laptop.path().join("config.csv")).unwrap();
    let assert_access = |cluster: &mut TestCluster| {
        let peer = cluster.add_peer();
        cluster.wait_for_all("JOINED", &[peer]);
        let mut members = command();
        members.current_dir(laptop.path()).args(["members", "--token-file"]).arg(token_file(cluster));
        let output = members.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let other_key = key_of(&cluster, 1);
    let create = ["token", "--key-file", other_key.to_str().unwrap(), "--reusable", "--to", "join.token"];
    expect(&cluster, &create, 0, "");
    let new = read_token(&token_file(&cluster)).unwrap();
    wait_for_renewal(&mut cluster, &new, &[3]);
    assert_access(&mut cluster);
    expect(&cluster, &["keygen", "--exchange", &cluster.address(0).to_string()], 0, "");
    assert_access(&mut cluster);
    cluster.stop(0);
    cluster.start(0);
    cluster.wait_for_all("SEED_KEY", &cluster.seeds());
    assert_access(&mut cluster);
}
