//! The agent routes of Consul's API, with the requests that its clients send.

use std::io::Read;
use std::net::SocketAddr;

use serde_json::json;

use super::{Fixture, PEER, expect};
use crate::common::http::{get, json, send};
use crate::common::wait_until;
use crate::services::backend::Backend;

const CONSUL: [&str; 2] = ["--consul", "0"];

#[track_caller]
fn put(at: SocketAddr, path: &str, body: &str) {
    expect(at, &format!("PUT /v1/agent/{path}"), body, 200, "");
}

#[track_caller]
fn assert_summary(at: SocketAddr, path: &str, status: u16, text: &str) {
    expect(at, &format!("GET /v1/agent/health/service/{path}?format=text"), "", status, text);
}

/// Vault registers its check separately, and registers the service again without it when its tags change.
#[test]
fn separate_check_outlives_a_registration_unless_that_replaces_it() {
    let fixture = Fixture::start(&[], &CONSUL);
    let at = fixture.cluster.server_address(PEER, "consul");
    let service = |tag: &str| {
        json!({"ID": "v:1", "Name": "web", "Tags": [tag], "Check": null, "Checks": null}).to_string()
    };
    put(at, "service/register", &service("standby"));
    put(at, "check/register", r#"{"ID": "v:1:sealed", "Name": "Sealed", "ServiceID": "v:1", "TTL": "1h"}"#);
    let hash = json(at, "/v1/agent/service/v:1")["ContentHash"].as_str().unwrap().to_owned();
    let query = |wait: &str| format!("GET /v1/agent/service/v:1?hash={hash}&wait={wait}");
    expect(at, &query("10ms"), "", 200, &hash);
    let mut blocked = send(at, &format!("{} HTTP/1.1\r\nConnection: close", query("10m")), "");
    put(at, "service/register", &service("active"));
    let mut answer = String::new();
    blocked.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("active"), "{answer}");
    assert_summary(at, "id/v:1", 503, "critical");

    put(at, "check/warn/v:1:sealed?note=almost+ready", "");
    fixture.wait_for(&["v:1 degraded"]);
    assert_summary(at, "name/web", 429, "warning");
    assert_eq!(json(at, "/v1/agent/checks")["v:1:sealed"]["Output"], "almost ready");
    put(at, "check/update/v:1:sealed", r#"{"status": "passing", "output": ""}"#);
    assert_summary(at, "id/v:1", 200, "passing");
    put(at, "check/fail/v:1:sealed", "");
    fixture.wait_for(&["v:1 unhealthy"]);
    put(at, "service/register?replace-existing-checks", &service("active"));
    fixture.wait_for(&["v:1 healthy"]);
    expect(at, "PUT /v1/agent/check/pass/v:1:sealed", "", 500, "no TTL check");
    for _ in 0..2 {
        put(at, "service/deregister/v:1", "");
    }
    fixture.wait_for(&[]);
    assert_summary(at, "id/v:1", 404, "no service");
}

/// Nomad restarts a task whose check stays critical in `agent/checks`.
#[test]
fn agent_shows_a_passing_probe_during_its_hold() {
    let fixture = Fixture::start(&[], &CONSUL);
    let at = fixture.cluster.server_address(PEER, "consul");
    let backend = Backend::start(fixture.cluster.ip, 200);
    let url = format!("http://{}/up", backend.address);
    let check = json!({"id": "up", "http": url, "interval": "100ms", "timeout": "30s", "rise": 1, "fall": 1});
    super::register(fixture.http(), "a", &json!({"service": "web", "port": 80, "checks": [check]}));
    // The only instance of a service would skip its hold.
    super::register(fixture.http(), "b", &json!({"service": "web", "port": 81}));
    let summary = || {
        let body = get(at, "/v1/agent/health/service/id/a").2;
        serde_json::from_str::<serde_json::Value>(&body).unwrap()
    };
    // The fifth failure is held for 20 s.
    for failure in 1..=5 {
        fixture.wait_for(&["a healthy", "b healthy"]);
        backend.set_status(503);
        fixture.wait_for(&["a unhealthy", "b healthy"]);
        assert_eq!(summary()["AggregatedStatus"], "critical", "failure {failure}");
        backend.set_status(200);
    }
    wait_until("a pass", || summary()["AggregatedStatus"] == "passing");
    let check = &json(at, "/v1/agent/checks")["up"];
    assert!(check["Status"] == "passing" && check["Output"].as_str().unwrap().contains("held"), "{check}");
    fixture.wait_for(&["a unhealthy", "b healthy"]);
}

#[test]
fn agent_lists_its_services_checks_and_maintenance() {
    let fixture = Fixture::start(&CONSUL, &[&CONSUL[..], &["--service", "db:9"]].concat());
    let at = fixture.cluster.server_address(PEER, "consul");
    let backend = Backend::start(fixture.cluster.ip, 200);
    let spring = json!({"ID": "a-80", "Name": "Web", "Tags": [], "Meta": {"secure": "false"}, "Port": 80,
        "Check": {"Interval": "10s", "HTTP": format!("http://{}/up", backend.address), "Header": {}}});
    put(at, "service/register?token=&wait=30s", &spring.to_string());
    put(
        at,
        "service/register",
        r#"{"name": "web", "id": "b/1", "weights": {"passing": 5}, "checks": [{"ttl": "1h"}]}"#,
    );
    put(at, "check/pass/service:b/1", "");
    fixture.wait_for(&["a-80 healthy", "b/1 healthy"]);
    let services = json(at, "/v1/agent/services");
    assert_eq!(services.as_object().unwrap().keys().collect::<Vec<_>>(), ["a-80", "b/1", "db"]);
    let filtered = ["services?filter=Port==80", "checks?filter=Type==http"]
        .map(|it| json(at, &format!("/v1/agent/{it}")));
    assert_eq!(
        filtered.map(|it| Vec::from_iter(it.as_object().unwrap().keys().cloned())),
        [["a-80"], ["service:a-80"]]
    );
    assert_eq!(services["b/1"]["Weights"], json!({"Passing": 5, "Warning": 0}));

    put(at, "service/maintenance/b%2F1?enable=true&reason=new+disk", "");
    fixture.wait_for(&["a-80 healthy", "b/1 healthy draining"]);
    assert_summary(at, "name/WEB", 503, "maintenance");
    put(at, "maintenance?enable=true&reason=reboot", "");
    fixture.wait_for(&["a-80 healthy draining", "b/1 healthy draining"]);
    let checks = json(at, "/v1/agent/checks");
    assert_eq!(
        [&checks["_service_maintenance:b/1"]["Notes"], &checks["_node_maintenance"]["Notes"]],
        ["new disk", "reboot"]
    );
    assert_eq!([&checks["service:a-80"]["Type"], &checks["service:db"]["Status"]], ["http", "passing"]);
    put(at, "maintenance?enable=false", "");
    put(at, "check/deregister/_service_maintenance:b/1", "");
    fixture.wait_for(&["a-80 healthy", "b/1 healthy"]);

    let script = r#"{"Name": "web", "Check": {"Args": ["true"], "Interval": "1s"}}"#;
    for (path, body, status, cause) in [
        ("service/register", script, 400, "script checks are refused"),
        ("service/register", r#"{"Name": "my service"}"#, 400, "invalid service name"),
        ("service/deregister/db", "", 500, "belongs to --service"),
        ("service/deregister/", "", 400, "incomplete"),
        ("service/maintenance/b/1", "", 400, "enable=true"),
        ("service/maintenance/missing?enable=true", "", 404, "no instance"),
        ("check/pass/service:a-80", "", 500, "no TTL check"),
        ("check/register", r#"{"Name": "a", "TTL": "1h", "ServiceID": "missing"}"#, 500, "no instance"),
    ] {
        expect(at, &format!("PUT /v1/agent/{path}"), body, status, cause);
    }
    let seed = fixture.cluster.server_address(0, "consul");
    for path in ["service/register", "service/deregister/a", "check/pass/a", "maintenance?enable=true"] {
        expect(seed, &format!("PUT /v1/agent/{path}"), "{}", 501, "send this request to a peer");
    }
    assert_eq!(get(seed, "/v1/agent/services").2, "{}");
}

/// A framework that cannot register refuses to start, so an outage of the seeds must not fail the request.
#[test]
fn registration_succeeds_without_quorum() {
    let mut fixture = Fixture::start(&[], &CONSUL);
    let at = fixture.cluster.server_address(PEER, "consul");
    fixture.cluster.kill(0);
    put(at, "service/register", r#"{"Name": "web"}"#);
    assert_summary(at, "id/web", 200, "passing");
    fixture.cluster.start(0);
    wait_until("the commit", || fixture.commits() > 0);
    fixture.wait_for(&["web healthy"]);
}

#[test]
fn restart_keeps_reports_and_the_checks_and_maintenance_of_the_node() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture =
        Fixture::start(&[], &[&CONSUL[..], &["--registrations-file", file.to_str().unwrap()]].concat());
    let restart = |fixture: &mut Fixture| {
        fixture.cluster.kill(PEER);
        fixture.wait_for(&[]);
        fixture.start_peer();
        fixture.cluster.server_address(PEER, "consul")
    };
    let at = fixture.cluster.server_address(PEER, "consul");
    put(at, "service/register", r#"{"Name": "web", "Check": {"TTL": "1h"}}"#);
    put(at, "check/pass/service:web", "");
    put(at, "check/register", r#"{"Name": "disk", "TTL": "1h"}"#);
    fixture.wait_for(&["web unhealthy"]);
    put(at, "check/warn/disk?note=nearly+full", "");
    put(at, "maintenance?enable=true&reason=reboot", "");

    let at = restart(&mut fixture);
    fixture.wait_for(&["web degraded draining"]);
    let checks = json(at, "/v1/agent/checks");
    assert_eq!([&checks["disk"]["Output"], &checks["_node_maintenance"]["Notes"]], ["nearly full", "reboot"]);
    assert_eq!(json(at, "/v1/agent/services").as_object().unwrap().len(), 1);
    put(at, "check/deregister/disk", "");
    put(at, "maintenance?enable=false", "");

    restart(&mut fixture);
    fixture.wait_for(&["web healthy"]);
}

#[test]
fn graceful_stop_saves_the_last_report() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture =
        Fixture::start(&[], &[&CONSUL[..], &["--registrations-file", file.to_str().unwrap()]].concat());
    let at = fixture.cluster.server_address(PEER, "consul");
    put(at, "service/register", r#"{"Name": "web", "Check": {"TTL": "1h"}}"#);
    put(at, "check/pass/service:web?note=first", "");
    let has = |note: &str| std::fs::read_to_string(&file).unwrap().contains(note);
    wait_until("the first report", || has("first"));
    put(at, "check/pass/service:web?note=second", "");
    assert_eq!(fixture.cluster.stop(PEER), Some(0));
    assert!(has("second"));
}

/// Returns a registration that uses each field that only Consul's API has.
fn extended() -> serde_json::Value {
    json!({"ID": "a", "Name": "Catalog.API_v2", "EnableTagOverride": true, "Tags": vec!["t".repeat(336); 90],
        "TaggedAddresses": {"grpc": {"Address": "grpc://127.0.0.1:9000", "Port": 9000}}})
}

#[test]
fn registration_reads_back_as_written_and_our_api_has_the_lower_case_name() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("registrations.json");
    let mut fixture =
        Fixture::start(&CONSUL, &[&CONSUL[..], &["--registrations-file", file.to_str().unwrap()]].concat());
    let given = extended();
    put(fixture.cluster.server_address(PEER, "consul"), "service/register", &given.to_string());
    fixture.cluster.stop(PEER);
    fixture.start_peer();
    let seed = fixture.cluster.server_address(0, "consul");
    let read = || json(seed, "/v1/health/service/CATALOG.api_v2")[0]["Service"].clone();
    wait_until("the instance", || read()["Service"] == given["Name"]);
    for field in ["ID", "EnableTagOverride", "Tags", "TaggedAddresses"] {
        assert_eq!(read()[field], given[field]);
    }
    assert!(json(seed, "/v1/catalog/services")["Catalog.API_v2"].is_array());
    wait_until("the reader's catalog", || fixture.reader.catalog().endpoints("catalog.api_v2").len() == 1);
    wait_until("the peer's catalog", || get(fixture.http(), "/v1/services/catalog.api_v2").2.contains("ttt"));
    let own = ["/v1/services", "/v1/registrations"].map(|path| get(fixture.http(), path).2).concat();
    assert!(!own.contains("Catalog") && !own.contains("grpc"), "{own}");
    expect(fixture.http(), "PUT /v1/registrations/b", r#"{"service": "a_b"}"#, 400, "invalid service name");
}
