//! The routes with which HTTP clients campaign and own shards. Each case uses an election or a group of its own.

use serde_json::json;

use super::fixture::{Fixture, HTTP_TOKEN, WEB};
use crate::common::candidate::{Candidate, Line};
use crate::common::http::http_request;

const ELECTION: &str = "/v1/elections/visits/candidates?ttl=60s";

fn lead(fixture: &Fixture, target: &str) -> (Candidate, Line) {
    let header = format!("\r\nAuthorization: Bearer {HTTP_TOKEN}");
    let candidate = Candidate::start_with(fixture.http(WEB), target, &header);
    let line = candidate.expect("leading");
    (candidate, line)
}

/// Checks that `route` needs the HTTP token, even with the ID of a candidate.
fn assert_needs_token(fixture: &Fixture, route: &str, candidate: &Candidate) {
    let request = route.replace("{id}", candidate.id()).replace("{name}", "visits");
    assert_eq!(http_request(fixture.http(WEB), &format!("{request} HTTP/1.1"), "").0, 403);
}

pub(super) fn campaign(fixture: &mut Fixture, name: &str) {
    let (leader, line) = lead(fixture, ELECTION);
    assert_needs_token(fixture, name, &leader);
    fixture.wait_for_json(
        "GET /v1/elections/visits",
        &json!({"leader": {"token": line.token(), "name": "web"}}),
    );
    assert_eq!(leader.withdraw(), 204);
}

pub(super) fn waiting(fixture: &mut Fixture, name: &str) {
    let (leader, _) = lead(fixture, ELECTION);
    let header = format!("\r\nAuthorization: Bearer {HTTP_TOKEN}");
    let next = Candidate::start_with(fixture.http(WEB), &format!("{ELECTION}&program=next"), &header);
    let expected = json!({"count": 1, "candidates": [{"program": {"name": "next"}}]});
    fixture.wait_for_json(&name.replace("{name}", "visits"), &expected);
    assert_eq!([next.withdraw(), leader.withdraw()], [204; 2]);
}

pub(super) fn own_shards(fixture: &mut Fixture, name: &str) {
    let (owner, line) = lead(fixture, "/v1/shard-groups/visits/candidates?shards=1&ttl=60s");
    assert_needs_token(fixture, name, &owner);
    let owners = json!({"owners": [{"shard": 0, "owner": {"token": line.token(), "name": "web"}}]});
    fixture.wait_for_json("GET /v1/shard-groups/visits/owners", &owners);
    assert_eq!(owner.withdraw(), 204);
    fixture.wait_for_json("GET /v1/shard-groups/visits", &json!({"shards": 0}));
}

pub(super) fn renew(fixture: &mut Fixture, name: &str) {
    let (leader, _) = lead(fixture, ELECTION);
    assert_needs_token(fixture, name, &leader);
    assert!(!leader.renew().unwrap().is_zero());
    assert_eq!(leader.withdraw(), 204);
}

pub(super) fn release(fixture: &mut Fixture, name: &str) {
    let (leader, line) = lead(fixture, ELECTION);
    assert_needs_token(fixture, name, &leader);
    assert_eq!(leader.release(&line.json), 204);
    assert!(leader.expect("leading").token() > line.token());
    assert_eq!(leader.withdraw(), 204);
}

pub(super) fn withdraw(fixture: &mut Fixture, name: &str) {
    let (leader, _) = lead(fixture, ELECTION);
    assert_needs_token(fixture, name, &leader);
    assert_eq!(leader.withdraw(), 204);
    leader.expect_loss("withdrawn");
}

pub(super) fn stop(fixture: &mut Fixture, name: &str) {
    let (leader, line) = lead(fixture, ELECTION);
    assert_needs_token(fixture, name, &leader);
    assert_eq!([leader.stop(), leader.release(&line.json)], [204, 204]);
    leader.expect_loss("withdrawn");
}
