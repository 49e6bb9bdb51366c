//! The peer's own routes, and the three kinds of checks.

use coterie_common::{Health, ServiceInstance};
use serde_json::json;

use super::{Fixture, PEER, expect, register};
use crate::common::http::{get, json};
use crate::common::{ClusterLogs, wait_until};
use crate::services::backend::Backend;

#[test]
fn registered_instance_reaches_other_members_and_repeats_cost_nothing() {
    let fixture = Fixture::start(&[], &["--service", "web:9"]);
    let at = fixture.http();
    let definition = json!({"service": "web", "port": 80, "address": "web.example", "tags": ["<b>"],
        "metadata": {"zone": "a"}, "weight": 3, "checks": [{"ttl": "1h"}]});
    register(at, "x%2F1:a", &definition);
    fixture.wait_for(&["web healthy", "x/1:a unhealthy"]);
    fixture.report("x%2F1:a", Health::Degraded);
    fixture.wait_for(&["web healthy", "x/1:a degraded"]);
    for _ in 0..5 {
        fixture.report("x%2F1:a", Health::Degraded);
        register(at, "x%2F1:a", &definition);
    }
    expect(at, "PUT /v1/registrations/x%2F1:a/health", "", 204, "");
    fixture.wait_for(&["web healthy", "x/1:a healthy"]);
    wait_until("the seed's log", || fixture.commits() >= 3);
    assert_eq!(fixture.commits(), 3);
    let expected =
        ServiceInstance::new("web", 80).with_id("x/1:a").with_address("web.example").with_tag("<b>");
    assert_eq!(*fixture.endpoints()[1].instance, expected.with_metadata("zone", "a").with_weight(3));
    assert!(get(at, "/metrics").2.contains("\ncoterie_registered_checks{health=\"healthy\"} 1\n"));

    expect(at, "PUT /v1/registrations/x%2F1:a/drain?reason=new+disk", "", 204, "");
    register(at, "x%2F1:a", &definition);
    fixture.wait_for(&["web healthy", "x/1:a healthy draining"]);
    assert_eq!(json(at, "/v1/registrations")[0]["drain_reason"], "new disk");
    expect(at, "PUT /v1/drain", "", 204, "");
    expect(at, "DELETE /v1/registrations/x%2F1:a/drain", "", 204, "");
    register(at, "y", &json!({"service": "web", "tags": null, "metadata": null, "checks": null}));
    fixture.wait_for(&["web healthy draining", "x/1:a healthy draining", "y healthy draining"]);
    expect(at, "DELETE /v1/drain", "", 204, "");
    expect(at, "DELETE /v1/registrations/x%2F1:a", "", 204, "");
    fixture.wait_for(&["web healthy", "y healthy"]);

    let large = json!({"service": "web", "tags": ["a".repeat(8_192)]}).to_string();
    for (request, body, status, cause) in [
        ("PUT /v1/registrations/web", r#"{"service": "web"}"#, 409, "belongs to --service"),
        ("DELETE /v1/registrations/web", "", 409, "belongs to --service"),
        ("PUT /v1/registrations/y", r#"{"service": "Web"}"#, 400, "invalid service name"),
        ("PUT /v1/registrations/y", r#"{"service": "web", "check": {}}"#, 400, "unknown field `check`"),
        ("PUT /v1/registrations/y", &large, 409, "the limit is 8192"),
        ("PUT /v1/registrations/y/health", "", 404, "has no TTL check"),
        ("PUT /v1/registrations/y/health", r#"{"health": "passing"}"#, 400, "unknown variant"),
        ("PUT /v1/registrations/z/health", "", 404, "no instance is registered"),
        ("DELETE /v1/registrations/z", "", 404, "no instance is registered"),
    ] {
        expect(at, request, body, status, cause);
    }
    assert_eq!(json(at, "/v1/registrations/y")["tags"], json!([]));
}

#[test]
fn probes_follow_the_backend_and_a_long_failure_deregisters() {
    let mut fixture = Fixture::start(&[], &[]);
    let (at, backend) = (fixture.http(), Backend::start(fixture.cluster.ip, 503));
    let url = format!("http://{}/up", backend.address);
    let http = json!({"http": url, "interval": "100ms", "timeout": "20s", "headers": {"Key": "secret"}});
    let tcp = json!({"tcp": backend.address, "interval": "100ms", "timeout": "20s"});
    register(at, "a", &json!({"service": "web", "checks": [http, tcp]}));
    register(at, "b", &json!({"service": "web", "checks": [tcp]}));
    fixture.cluster.wait_for("the cause", 0, &[PEER], |_, event| {
        event.event == "INSTANCE_CHECK" && event.get("check") == "a:1" && event.line.contains("answered 503")
    });
    fixture.wait_for(&["a unhealthy", "b healthy"]);
    for (status, state) in [(200, "a healthy"), (429, "a degraded"), (500, "a unhealthy"), (204, "a healthy")]
    {
        backend.set_status(status);
        fixture.wait_for(&[state, "b healthy"]);
    }
    assert!(!get(at, "/v1/registrations").2.contains("secret"));
    drop(backend);
    fixture.wait_for(&["a unhealthy", "b unhealthy"]);

    let silent = json!({"ttl": "100ms", "initial_health": "healthy", "deregister_after": "200ms"});
    register(at, "b", &json!({"service": "web", "checks": [{"id": "beat", "ttl": "1h"}]}));
    // The check may deregister the instance before a busy machine has committed this request.
    let definition = json!({"service": "web", "checks": [silent]}).to_string();
    crate::common::http::http_request(at, "PUT /v1/registrations/b HTTP/1.1", &definition);
    fixture.wait_for(&["a unhealthy"]);
    fixture.cluster.wait_for("the expiry", 0, &[PEER], |_, event| {
        event.event == "INSTANCE_DEREGISTERED" && event.get("cause") == "failing"
    });
    assert!(get(at, "/metrics").2.contains("\ncoterie_registrations_expired_total 1\n"));
}
