//! Tests of maintenance mode and tag changes, by command and over HTTP.

use coterie_common::base::limits::TAG_BYTES_MAX;
use serde_json::{Value, json};

use super::{add_peer, assert_fails, instance, operate, seeds, stdout, wait_for_health};
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, run, wait_until};

/// Returns the first member that the seeds have committed.
fn member(cluster: &TestCluster) -> Value {
    let output = stdout(cluster, &["members", "--linearizable", "--format", "json"]);
    serde_json::from_str::<Value>(&output).unwrap()["members"][0].clone()
}

/// Sends a request to a node, and returns the status and the body.
fn write(cluster: &TestCluster, node: usize, request: &str, body: &str) -> (u16, String) {
    let (status, _, body) = http_request(http_address(cluster, node), &format!("{request} HTTP/1.1"), body);
    (status, body)
}

#[test]
fn commands_return_after_the_commit() {
    let mut cluster = seeds(3, &[]);
    let peer = add_peer(&mut cluster, &["--service", "web:9", "--tag", "zone=a,old=1"]);
    let address = &cluster.address(peer).to_string();
    for _ in 0..2 {
        assert_eq!(stdout(&cluster, &["drain", address]), format!("{address} is draining\n"));
        let web = instance(&cluster, "web");
        assert!(web["draining"] == true && web["healthy"] == true && web["available"] == false, "{web}");
    }
    assert!(stdout(&cluster, &["members", "--linearizable"]).contains(" draining old=1 zone=a"));
    assert_eq!(member(&cluster)["draining"], true);
    assert!(get(http_address(&cluster, peer), "/metrics").2.contains("\ncoterie_draining 1\n"));
    stdout(&cluster, &["drain", address, "--undo"]);
    assert_eq!(instance(&cluster, "web")["available"], true);
    assert!(!stdout(&cluster, &["members", "--linearizable"]).contains("draining"));

    stdout(&cluster, &["tag", address, "role=a,b", "--remove", "old", "--remove", "absent"]);
    assert_eq!(member(&cluster)["tags"], json!({"role": "a,b", "zone": "a"}));
    let long = format!("long={}", "x".repeat(TAG_BYTES_MAX));
    assert_fails(&operate(&cluster, &["tag", address, &long]), 1, "the limit is 16384 bytes");
    assert_fails(&operate(&cluster, &["tag", address]), 2, "nothing to change");
    assert_fails(&operate(&cluster, &["tag", address, "a=1", "--remove", "a"]), 2, "both set and removed");
    assert_fails(&operate(&cluster, &["drain", &cluster.address(0).to_string()]), 1, "is not a member");
    cluster.wait_for("the request in the log", 0, &[peer], |_, e| e.get("change") == "undo_drain");
}

#[tokio::test]
async fn library_member_obeys_its_setting_for_drains() {
    let cluster = seeds(1, &[]);
    let join = || coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.socket(0).to_string()]);
    let open = join().await.unwrap();
    let closed = join().accept_changes_from(coterie::ChangeSource::Nowhere).await.unwrap();
    stdout(&cluster, &["drain", &open.address().to_string()]);
    assert_fails(&operate(&cluster, &["drain", &closed.address().to_string()]), 1, "nowhere");
}

#[test]
fn http_writes_return_after_the_commit() {
    let mut cluster = seeds(1, &["--http", "0"]);
    let peer = add_peer(&mut cluster, &["--tag", "zone=a,old=1", "--accept-changes-from", "nowhere"]);
    let address = cluster.address(peer).to_string();
    assert_fails(&operate(&cluster, &["drain", &address]), 1, "--accept-changes-from nowhere");
    for (request, is_draining) in [("PUT /v1/drain", true), ("DELETE /v1/drain", false)] {
        assert_eq!(write(&cluster, peer, request, ""), (204, String::new()));
        assert_eq!(member(&cluster)["draining"], is_draining);
    }
    assert_eq!(write(&cluster, peer, "PATCH /v1/tags", r#"{"role": "web", "old": null}"#).0, 204);
    let long = json!({"long": "x".repeat(TAG_BYTES_MAX)}).to_string();
    for (node, request, body, status, detail) in [
        (peer, "PATCH /v1/tags", r#"{"a": 1}"#, 400, "send a JSON object"),
        (peer, "PATCH /v1/tags", r#"{"": "a"}"#, 400, "must not be empty"),
        (peer, "PATCH /v1/tags", &long, 409, "the limit is 16384 bytes"),
        (peer, "POST /v1/drain", "", 405, "use PUT or DELETE"),
        (peer, "GET /v1/tags", "", 405, "use PATCH"),
        (0, "PUT /v1/drain", "", 404, "send this request to a peer"),
    ] {
        let found = write(&cluster, node, request, body);
        assert!(found.0 == status && found.1.contains(detail), "{request}: {found:?}");
    }
    for request in ["PUT /v1/drain", "DELETE /v1/drain", "PATCH /v1/tags"] {
        let proxied = format!("{request} HTTP/1.1\r\nX-Forwarded-For: 10.0.0.9");
        assert_eq!(http_request(http_address(&cluster, peer), &proxied, r#"{"a": "b"}"#).0, 403);
    }
    assert_eq!(member(&cluster)["tags"], json!({"role": "web", "zone": "a"}));
}

#[test]
fn secure_change_needs_a_seed_key() {
    let mut cluster = TestCluster::form_secure(1, 0);
    cluster.cluster.layout.peer_args.clear();
    let peer = add_peer(&mut cluster, &["--service", "web:9"]);
    let address = &cluster.address(peer).to_string();
    wait_for_health(&cluster, "web", true);

    // This directory has the seed list and a join token, which allow reads, but no key.
    let elsewhere = tempfile::tempdir().unwrap();
    let [list, token] =
        ["config.csv", "join.token"].map(|name| elsewhere.path().join(name).display().to_string());
    std::fs::copy(cluster.path().join("config.csv"), &list).unwrap();
    let key = cluster.path().join(format!("seed_{}_{}.key", cluster.ip, cluster.address(0).port()));
    assert!(run(&["token", "--key-file", key.to_str().unwrap(), "--to", &token]).status.success());
    assert_fails(
        &run(&["drain", address, "--config", &list, "--token-file", &token]),
        1,
        "needs a seed's key",
    );
    assert_eq!(write(&cluster, peer, "PUT /v1/drain", "").0, 403);
    assert_eq!(instance(&cluster, "web")["draining"], false);

    stdout(&cluster, &["drain", address]);
    assert_eq!(instance(&cluster, "web")["draining"], true);
    assert_fails(&operate(&cluster, &["tag", address, "a=1"]), 1, "--accept-tag-changes");
    let willing = add_peer(&mut cluster, &["--accept-tag-changes"]);
    stdout(&cluster, &["tag", &cluster.address(willing).to_string(), "a=1"]);
    assert!(stdout(&cluster, &["members", "--tag", "a=1"]).contains(" 1 members"));
}

#[test]
fn change_without_a_quorum_fails_and_commits_later() {
    let mut cluster = seeds(3, &[]);
    let peer = add_peer(&mut cluster, &[]);
    let address = cluster.address(peer).to_string();
    cluster.kill(1);
    cluster.kill(2);
    std::thread::scope(|scope| {
        let at = http_address(&cluster, peer);
        let tags = scope.spawn(move || http_request(at, "PATCH /v1/tags HTTP/1.1", r#"{"a": "1"}"#).0);
        let output = operate(&cluster, &["drain", &address]);
        assert_fails(&output, 1, "not committed within 10s, and the member keeps trying");
        assert_eq!(tags.join().unwrap(), 503);
    });
    cluster.start(1);
    wait_until("both changes", || {
        String::from_utf8_lossy(&operate(&cluster, &["members"]).stdout).contains(" draining a=1")
    });
}

#[test]
fn commands_accept_the_name_tag() {
    let mut cluster = seeds(1, &[]);
    let [web, ..] =
        ["name=web", "name=db", "name=twin", "name=twin"].map(|tag| add_peer(&mut cluster, &["--tag", tag]));
    let address = cluster.address(web);
    assert_eq!(stdout(&cluster, &["drain", "web"]), format!("{address} is draining\n"));
    assert_eq!(stdout(&cluster, &["tag", "web", "a=b"]), format!("changed the tags of {address}\n"));
    wait_until("a round trip", || operate(&cluster, &["rtt", "web", "db"]).status.success());
    assert_fails(&operate(&cluster, &["drain", "twin"]), 2, "several members have the name");
    assert_fails(&operate(&cluster, &["revoke", "absent"]), 2, "no member has that name");
    assert_fails(&operate(&cluster, &["explain", "web"]), 2, "the name of a member that has died");
    cluster.kill(web);
    cluster.wait_for_all("DEAD_CONFIRMED", &[0]);
    assert!(stdout(&cluster, &["explain", "web"]).contains(&address.to_string()));
}

#[test]
fn tag_values_may_contain_commas() {
    let mut cluster = seeds(1, &[]);
    let url = "http://h/?a=1,b=2";
    let options = [
        "--tag",
        "list=a,b",
        "--tag",
        r#"json={"a":1,"b":2}"#,
        "--tag",
        &format!("cut={url}"),
        "--literal-tag",
        &format!("url={url}"),
    ];
    add_peer(&mut cluster, &options);
    let expected =
        json!({"list": "a,b", "json": r#"{"a":1,"b":2}"#, "cut": "http://h/?a=1", "b": "2", "url": url});
    assert_eq!(member(&cluster)["tags"], expected);
}

#[test]
fn http_drain_can_resign() {
    let mut cluster = seeds(1, &[]);
    let peer = add_peer(&mut cluster, &["--campaign", "jobs"]);
    cluster.wait_for_all("LEADING", &[peer]);
    assert_eq!(write(&cluster, peer, "PUT /v1/drain?resign=maybe", "").0, 400);
    assert_eq!(write(&cluster, peer, "PUT /v1/drain?resign=true", "").0, 204);
    cluster.wait_for_all("ELECTION_VACANT", &[0]);
    let mark = cluster.mark();
    assert_eq!(write(&cluster, peer, "DELETE /v1/drain", "").0, 204);
    cluster.wait_for("the next leadership", mark, &[peer], |_, e| e.event == "LEADING");
}
