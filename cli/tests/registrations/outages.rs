//! Registrations while the seeds are too old, unreachable or restored.

use coterie_common::Health;
use serde_json::json;

use super::{Fixture, PEER, expect, register};
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::http::{get, json};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, wait_for_success};

#[test]
fn old_cluster_rolls_back_a_request_but_keeps_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    let saved =
        json!({"coterie_registrations": 1, "instances": [{"id": "old", "registration": {"service": "web"}}]});
    std::fs::write(&file, saved.to_string()).unwrap();
    let mut fixture =
        Fixture::start(&["--max-cluster-version", "4"], &["--registrations-file", file.to_str().unwrap()]);
    let at = fixture.http();
    for id in ["new", "old"] {
        let request = format!("PUT /v1/registrations/{id}");
        expect(at, &request, r#"{"service": "web", "port": 81}"#, 409, "coterie upgrade");
        assert!(!std::fs::read_to_string(&file).unwrap().contains("81"));
    }
    assert_eq!(json(at, "/v1/registrations").as_array().unwrap().len(), 1);
    assert!(get(at, "/metrics").2.contains("\ncoterie_registrations_rolled_back_total 2\n"));
    fixture.cluster.wait_for_all("INSTANCE_REFUSED", &[PEER]);
    fixture.cluster.restart_seed(&LONG_TIMEOUTS);
    wait_for_success(&["upgrade", "--seed", &fixture.cluster.address(0).to_string()]);
    fixture.wait_for(&["old healthy"]);
    assert_eq!(fixture.endpoints()[0].instance.port, 0);
}

#[test]
fn changes_made_without_quorum_reach_a_restored_cluster() {
    let mut fixture = Fixture::start(&[], &[]);
    let (at, backup) = (fixture.http(), save(&fixture.cluster));
    register(at, "a", &json!({"service": "web", "checks": [{"ttl": "1h"}]}));
    register(at, "b", &json!({"service": "web"}));
    lose_seeds(&mut fixture.cluster);
    fixture.report("a", Health::Healthy);
    std::thread::scope(|scope| {
        scope.spawn(|| expect(at, "PUT /v1/registrations/c", r#"{"service": "web"}"#, 503, "keeps trying"));
        expect(at, "DELETE /v1/registrations/b", "", 503, "keeps trying");
    });
    restore(&mut fixture.cluster, &backup);
    fixture.wait_for(&["a healthy", "c healthy"]);
}

#[test]
fn removed_peer_rejoins_with_its_registrations() {
    let mut fixture = Fixture::start(&[], &[]);
    register(fixture.http(), "a", &json!({"service": "web", "checks": [{"ttl": "1h"}]}));
    fixture.report("a", Health::Healthy);
    fixture.wait_for(&["a healthy"]);
    fixture.cluster.pause(PEER);
    fixture.wait_for(&[]);
    fixture.cluster.resume(PEER);
    fixture.wait_for(&["a healthy"]);
}
