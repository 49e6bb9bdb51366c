//! `--registrations-file`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use coterie_common::Health;
use coterie_common::net::ports::free;
use coterie_local_cluster::directory::seed_list_path;
use serde_json::json;

use super::{Fixture, PEER, expect, register};
use crate::common::http::{get, json};
use crate::common::{ClusterLogs, TestCluster, run, wait_for_success, wait_until};

/// Starts another peer with `file`, and asserts that it exits with an error that contains `cause`.
#[track_caller]
fn assert_start_fails(cluster: &TestCluster, file: &Path, cause: &str) {
    let (address, list) = (free(cluster.ip, 1).unwrap()[0].to_string(), seed_list_path(cluster.path()));
    let peer =
        ["peer", &address, "--config", list.to_str().unwrap(), "--log-file", "none", "--service", "db:9"];
    let output = run(&[&peer[..], &["--registrations-file", file.to_str().unwrap()]].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    let names_cause = stderr.contains("--registrations-file") && stderr.contains(cause);
    assert!(output.status.code() == Some(2) && names_cause, "{cause}: {output:?}");
}

#[test]
fn registrations_survive_a_kill_and_a_leave() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture = Fixture::start(&[], &["--registrations-file", file.to_str().unwrap()]);
    let at = fixture.http();
    let check = json!({"ttl": "1h", "initial_health": "healthy"});
    register(at, "a", &json!({"service": "web", "tags": ["größe"], "checks": [check]}));
    for id in ["b", "c", "d"] {
        register(at, id, &json!({"service": "web"}));
    }
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    assert_start_fails(&fixture.cluster, &file, "another peer uses this file");
    expect(at, "PUT /v1/registrations/c/drain?reason=disk", "", 204, "");
    expect(at, "DELETE /v1/registrations/d", "", 204, "");
    fixture.cluster.kill(PEER);
    fixture.start_peer();
    let restored = ["a unhealthy", "b healthy", "c healthy draining"];
    fixture.wait_for(&restored);
    assert_eq!(fixture.endpoints()[0].instance.tags, ["größe"]);
    assert_eq!(json(fixture.http(), "/v1/registrations/c")["drain_reason"], "disk");

    let inode = file.metadata().unwrap().ino();
    fixture.report("a", Health::Healthy);
    register(fixture.http(), "b", &json!({"service": "web"}));
    assert_eq!(file.metadata().unwrap().ino(), inode, "neither request changes the file");
    assert_eq!(fixture.cluster.stop(PEER), Some(0));
    fixture.wait_for(&[]);
    fixture.start_peer();
    fixture.wait_for(&restored);

    fs::write(&file, "another program's text").unwrap();
    expect(fixture.http(), "DELETE /v1/registrations/b", "", 200, "a restart would lose it");
    fixture.wait_for(&["a unhealthy", "c healthy draining"]);
    wait_until("the warning", || fixture.cluster.stderr().contains("the registrations are not saved"));
    assert_eq!(fs::read_to_string(&file).unwrap(), "another program's text");
    fs::remove_file(&file).unwrap();
    wait_until("the retry", || {
        fs::read_to_string(&file).is_ok_and(|text| text.matches("\"web\"").count() == 2)
    });
}

#[test]
fn unusable_file_stops_the_peer_and_stays_as_it_is() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let file = cluster.path().join("file");
    let saved = |id: &str, check: &str| {
        let registration = format!(r#"{{"service": "web", "checks": [{check}]}}"#);
        format!(
            r#"{{"coterie_registrations": 1, "instances": [{{"id": "{id}", "registration": {registration}}}]}}"#
        )
    };
    for (text, cause) in [
        ("127.0.0.1 localhost\n".to_owned(), "not valid JSON"),
        (r#"{"service": {"name": "web"}}"#.to_owned(), "not a file of registrations"),
        (saved("a", "{}"), "instance \"a\": check \"a:1\": a check needs exactly one"),
        (saved("db", ""), "belongs to --service"),
    ] {
        fs::write(&file, &text).unwrap();
        assert_start_fails(&cluster, &file, cause);
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
    assert_start_fails(&cluster, cluster.path(), "not a regular file");
    assert_start_fails(&cluster, &cluster.path().join("missing/file"), "the directory must exist");
}

#[test]
fn drain_outlasts_a_restart_until_any_request_ends_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture = Fixture::start(&[], &["--registrations-file", file.to_str().unwrap()]);
    register(fixture.http(), "a", &json!({"service": "web"}));
    expect(fixture.http(), "PUT /v1/drain", "", 204, "");
    assert_eq!(fixture.cluster.stop(PEER), Some(0));
    fixture.wait_for(&[]);
    fixture.start_peer();
    fixture.wait_for(&["a healthy draining"]);
    let (peer, list) = (fixture.cluster.address(PEER).to_string(), seed_list_path(fixture.cluster.path()));
    wait_for_success(&["drain", &peer, "--undo", "--config", list.to_str().unwrap()]);
    wait_until("a file without the drain", || !fs::read_to_string(&file).unwrap().contains("drain_reason"));
}

#[test]
fn drain_that_resigns_wins_no_election_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture =
        Fixture::start(&[], &["--registrations-file", file.to_str().unwrap(), "--campaign", "cron"]);
    let has_key = |key: &str| fs::read_to_string(&file).unwrap().contains(key);
    fixture.cluster.wait_for_all("LEADING", &[PEER]);
    for (query, resigns) in [("", false), ("?resign=true", true), ("", true)] {
        expect(fixture.http(), &format!("PUT /v1/drain{query}"), "", 204, "");
        assert_eq!((has_key("drain_reason"), has_key("drain_resigns")), (true, resigns));
    }
    fixture.cluster.wait_for_all("LEADERSHIP_ENDED", &[PEER]);
    assert_eq!(fixture.cluster.stop(PEER), Some(0));
    let mark = fixture.cluster.mark();
    fixture.start_peer();
    register(fixture.http(), "a", &json!({"service": "web"}));
    fixture.wait_for(&["a healthy draining"]);
    expect(fixture.http(), "DELETE /v1/drain", "", 204, "");
    fixture.cluster.wait_for("the leadership", mark, &[PEER], |_, event| event.event == "LEADING");
    let mut events = fixture.cluster.seen[mark..].iter().map(|(_, event)| event.event.as_str());
    assert_eq!(events.find(|it| ["CHANGE_REQUEST", "LEADING"].contains(it)), Some("CHANGE_REQUEST"));
    assert!(!has_key("drain_reason") && !has_key("drain_resigns"));
}

#[test]
fn overwritten_edit_is_kept_and_reported_until_its_copy_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let [file, copy] = ["r.json", "r.json.edited-1"].map(|name| directory.path().join(name));
    let mut fixture = Fixture::start(&[], &["--registrations-file", file.to_str().unwrap()]);
    register(fixture.http(), "a", &json!({"service": "web"}));
    let edited = fs::read_to_string(&file).unwrap().replace("web", "db");
    fs::write(&file, &edited).unwrap();
    register(fixture.http(), "b", &json!({"service": "web"}));
    assert_eq!(fs::read_to_string(&copy).unwrap(), edited);
    wait_until("the warning", || fixture.cluster.stderr().contains("r.json.edited-1"));
    fixture.cluster.kill(PEER);
    fixture.start_peer();
    let warnings =
        |count| get(fixture.http(), "/metrics").2.contains(&format!("coterie_health_warnings {count}\n"));
    wait_until("the warning after the restart", || warnings(1));
    fs::remove_file(&copy).unwrap();
    wait_until("the end of the warning", || warnings(0));
}
