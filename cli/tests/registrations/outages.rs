//! Registrations while the seeds refuse them, are unreachable or are restored.

use coterie_common::Health;
use serde_json::json;

use super::{Fixture, PEER, expect, register};
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster};
use crate::teams::create_token;

#[test]
fn refusal_rolls_back_a_request_but_keeps_the_file() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let file = cluster.path().join("file");
    let saved =
        json!({"coterie_registrations": 1, "instances": [{"id": "old", "registration": {"service": "web"}}]});
    std::fs::write(&file, saved.to_string()).unwrap();
    std::fs::write(cluster.path().join("secret"), "secret").unwrap();
    let token = create_token(&cluster, "team", "--reusable --name team --service db");
    std::fs::copy(token, cluster.path().join("join.token")).unwrap();
    let options = ["--http=0", "--http-token=secret", "--registrations-file=file"];
    cluster.cluster.layout.peer_args.extend(options.map(str::to_owned));
    let peer = cluster.add_peer();
    let at = http_address(&cluster, peer);
    for id in ["new", "old"] {
        let head = format!("PUT /v1/registrations/{id} HTTP/1.1\r\nAuthorization: Bearer secret");
        let (status, _, answer) = http_request(at, &head, r#"{"service": "web", "port": 81}"#);
        assert!(status == 403 && answer.contains("does not allow service web"), "{status} {answer}");
        assert!(!std::fs::read_to_string(&file).unwrap().contains("81"));
    }
    assert_eq!(json(at, "/v1/registrations").as_array().unwrap().len(), 1);
    assert!(std::fs::read_to_string(&file).unwrap().contains("old"));
    assert!(get(at, "/metrics").2.contains("\ncoterie_registrations_rolled_back_total 2\n"));
    cluster.wait_for_all("INSTANCE_REFUSED", &[peer]);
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
