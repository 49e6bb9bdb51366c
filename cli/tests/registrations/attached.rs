//! Instances that last as long as the requests of their processes.

use serde_json::{Value, json};

use super::{Fixture, PEER, expect, register};
use crate::common::attachment::Attachment;
use crate::common::http::{get, json};
use crate::common::wait_until;

/// No check expires before a wait of the test fails, so only the end of a request can end an instance.
fn definition(port: u16, version: &str) -> Value {
    json!({"service": "web", "port": port, "tags": [version], "checks": [{"ttl": "1h", "initial_health": "healthy"}]})
}

fn attach(fixture: &Fixture, port: u16) -> Attachment {
    Attachment::start(fixture.http(), "", &definition(port, "v1"), "")
}

fn wait_for_processes(fixture: &Fixture, count: usize) {
    wait_until("the processes", || {
        json(fixture.http(), "/v1/registrations/web-80")["checks"].as_array().unwrap().len() == count
    });
}

#[test]
fn crash_is_an_outage_and_an_orderly_end_is_not() {
    let fixture = Fixture::start(&[], &[]);
    let has_outage = || get(fixture.http(), "/v1/problems").2.contains("service_unavailable");
    let process = attach(&fixture, 80);
    fixture.wait_for(&["web-80 healthy"]);
    drop(process);
    fixture.wait_for(&["web-80 unhealthy"]);
    assert_eq!(fixture.endpoints()[0].instance.reason.as_deref(), Some("its process has ended"));
    wait_until("the outage", has_outage);

    let process = attach(&fixture, 80);
    fixture.wait_for(&["web-80 healthy"]);
    assert_eq!(process.detach(), 204);
    fixture.wait_for(&[]);
    wait_until("the end of the outage", || !has_outage());
}

#[test]
fn shared_instance_stays_until_its_last_process_has_ended() {
    let fixture = Fixture::start(&[], &[]);
    let [first, second, third] = [80; 3].map(|port| attach(&fixture, port));
    fixture.wait_for(&["web-80 healthy"]);
    wait_until("the seed's record", || fixture.commits() > 0);
    let commits = fixture.commits();
    assert_eq!([first.report("unhealthy"), second.detach()], [204, 204]);
    drop(first);
    wait_for_processes(&fixture, 1);
    assert_eq!(third.report("degraded"), 204);
    fixture.wait_for(&["web-80 degraded"]);
    wait_until("the seed's record", || fixture.commits() > commits);
    assert_eq!(fixture.commits(), commits + 1, "only the last process has changed the instance");
}

#[test]
fn instance_has_the_definition_of_its_newest_process() {
    let fixture = Fixture::start(&[], &[]);
    let has_tag = |tag: &str| fixture.endpoints().iter().any(|it| it.instance.tags == [tag]);
    let _old = attach(&fixture, 80);
    let new = Attachment::start(fixture.http(), "", &definition(80, "v2"), "");
    wait_until("the new version", || has_tag("v2"));
    drop(new);
    wait_until("the old version", || has_tag("v1"));
}

#[test]
fn drain_outlasts_every_process_and_a_restart_of_the_peer() {
    let mut fixture = Fixture::start(&[], &[]);
    let old = attach(&fixture, 80);
    expect(fixture.http(), "PUT /v1/registrations/web-80/drain", "", 204, "");
    let is_drained = |fixture: &Fixture| json(fixture.http(), "/v1/registrations/web-80")["draining"] == true;
    let new = attach(&fixture, 80);
    assert!(old.detach() == 204 && is_drained(&fixture));
    assert_eq!(new.detach(), 204);
    let _process = attach(&fixture, 80);
    assert!(is_drained(&fixture));

    fixture.cluster.stop(PEER);
    fixture.start_peer();
    wait_until("the peer's API", || get(fixture.http(), "/ready").0 == 200);
    assert_eq!(json(fixture.http(), "/v1/registrations"), json!([]), "the file has only the drain");
    let _process = attach(&fixture, 80);
    fixture.wait_for(&["web-80 healthy draining"]);
}

#[test]
fn processes_without_a_port_never_share_and_a_crash_loop_leaves_one_instance() {
    let fixture = Fixture::start(&[], &[]);
    let [first, second] = [0; 2].map(|port| attach(&fixture, port));
    assert_ne!(first.id, second.id);
    assert_eq!(second.detach(), 204);
    let mut process = first;
    for _ in 0..3 {
        let crashed = format!("{} unhealthy", process.id);
        drop(process);
        fixture.wait_for(&[&crashed]);
        process = attach(&fixture, 0);
    }
    fixture.wait_for(&[&format!("{} healthy", process.id)]);
}

#[test]
fn no_other_request_replaces_or_removes_an_attached_instance() {
    let fixture = Fixture::start(&[], &[]);
    let at = fixture.http();
    register(at, "web-80", &json!({"service": "web", "port": 80, "checks": [{"ttl": "1h"}]}));
    let _process = attach(&fixture, 80);
    fixture.wait_for(&["web-80 healthy"]);
    let (body, other_port) = (definition(80, "v1").to_string(), definition(81, "v1").to_string());
    for (request, body, status, text) in [
        ("PUT /v1/registrations/web-80", body.as_str(), 409, "belongs to a running process"),
        ("DELETE /v1/registrations/web-80", "", 409, "belongs to a running process"),
        ("DELETE /v1/registrations/web-80?check=other", "", 404, "has no process"),
        ("PUT /v1/registrations/web-80/health", "", 404, "has no TTL check"),
        ("POST /v1/attachments?id=web-80", &other_port, 409, "another service, address or port"),
        ("POST /v1/attachments", r#"{"service": "web"}"#, 400, "exactly one check"),
        ("POST /v1/attachments?own_addresses=eth0", &body, 400, "not an IP address"),
    ] {
        expect(at, request, body, status, text);
    }
    wait_for_processes(&fixture, 1);
}

#[test]
fn attachments_take_no_connections_from_other_clients() {
    let fixture = Fixture::start(&[], &[]);
    let _processes: Vec<_> = (0..300).map(|_| attach(&fixture, 80)).collect();
    wait_for_processes(&fixture, 300);
}
