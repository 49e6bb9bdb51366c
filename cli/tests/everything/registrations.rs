//! The routes by which a program registers an instance. Each case registers its own, and removes it again.

use serde_json::{Value, json};

use super::fixture::{Fixture, HTTP_TOKEN, WEB, fits};
use crate::common::attachment::Attachment;
use crate::common::http::{get, http_request, json};

const PATH: &str = "/v1/registrations/api-1";
const DEFINITION: &str = r#"{"service": "api", "port": 81, "checks": [{"ttl": "1h"}]}"#;

/// Sends a write that must succeed. It needs the token, and a peer.
fn write(fixture: &Fixture, route: &str, body: &str) {
    let request = route.replace("{id}", "api-1");
    assert_eq!(http_request(fixture.http(WEB), &format!("{request} HTTP/1.1"), body).0, 403);
    assert_eq!(fixture.write(0, &request, body).0, 404);
    assert_eq!(fixture.write(WEB, &request, body), (204, String::new()));
}

/// Runs `case` while the instance is registered. Then checks its state.
fn with_instance(fixture: &Fixture, expected: &Value, case: impl FnOnce()) {
    write(fixture, &format!("PUT {PATH}"), DEFINITION);
    case();
    let found = json(fixture.http(WEB), PATH);
    assert!(fits(&found, expected), "{found}");
    write(fixture, &format!("DELETE {PATH}"), "");
}

pub(super) fn register(fixture: &mut Fixture, name: &str) {
    with_instance(fixture, &json!({"health": "unhealthy"}), || {
        write(fixture, name, DEFINITION);
        fixture.wait_for_json("GET /v1/services/api", &json!({"instances": [{"healthy": false}]}));
    });
}

pub(super) fn list(fixture: &mut Fixture, name: &str) {
    with_instance(fixture, &json!({"id": "api-1"}), || {
        let listed = json(fixture.http(WEB), name.trim_start_matches("GET "));
        assert_eq!(listed, json!([json(fixture.http(WEB), PATH)]));
    });
}

pub(super) fn show(fixture: &mut Fixture, _: &str) {
    let expected = json!({"service": "api", "port": 81, "checks": [{"id": "api-1:1", "kind": "ttl"}]});
    with_instance(fixture, &expected, || assert_eq!(get(fixture.http(0), PATH).0, 404));
}

pub(super) fn report(fixture: &mut Fixture, name: &str) {
    with_instance(fixture, &json!({"health": "healthy"}), || write(fixture, name, ""));
}

pub(super) fn drain(fixture: &mut Fixture, name: &str) {
    with_instance(fixture, &json!({"draining": true}), || write(fixture, name, ""));
}

pub(super) fn end_drain(fixture: &mut Fixture, name: &str) {
    with_instance(fixture, &json!({"draining": false}), || {
        write(fixture, &format!("PUT {PATH}/drain"), "");
        write(fixture, name, "");
    });
}

pub(super) fn deregister(fixture: &mut Fixture, name: &str) {
    write(fixture, &format!("PUT {PATH}"), DEFINITION);
    write(fixture, name, "");
    assert_eq!(get(fixture.http(WEB), PATH).0, 404);
    fixture.wait_for_json("GET /v1/services/api", &json!({"instances": []}));
}

pub(super) fn attach(fixture: &mut Fixture, name: &str) {
    assert_eq!(http_request(fixture.http(WEB), &format!("{name} HTTP/1.1"), DEFINITION).0, 403);
    assert_eq!(fixture.write(0, name, DEFINITION).0, 404);
    let header = format!("\r\nAuthorization: Bearer {HTTP_TOKEN}");
    let process = Attachment::start(fixture.http(WEB), "", &DEFINITION.parse().unwrap(), &header);
    assert_eq!(process.report("healthy"), 204);
    fixture.wait_for_json("GET /v1/services/api", &json!({"instances": [{"healthy": true}]}));
    assert_eq!(process.detach(), 204);
    fixture.wait_for_json("GET /v1/services/api", &json!({"instances": []}));
}
