//! The requests and responses on which reverse proxies depend. `page/test_proxy.py` runs real proxies.

use std::io::{BufRead, BufReader};

use crate::common::http::{cluster, get, http_address, http_request, json, member_count, send};
use crate::common::{TestCluster, wait_until};

#[test]
fn responses_forbid_buffering_and_caching() {
    let cluster = cluster(1, 1);
    let at = http_address(&cluster, 0);
    wait_until("the member", || member_count(at) == 1);
    let lines = BufReader::new(send(at, "GET /v1/events HTTP/1.0", "")).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    for header in ["x-accel-buffering: no", "cache-control: no-cache, no-store, no-transform"] {
        assert!(head.iter().any(|line| line == header), "{head:?}");
    }
    for path in ["/health", "/ready", "/metrics", "/v1/view", "/v1/members/127.0.0.1:1"] {
        assert!(get(at, path).1.contains("cache-control: no-store"), "{path}");
    }
}

#[test]
fn openapi_document_names_the_prefix_of_a_proxy() {
    let cluster = cluster(1, 0);
    let at = http_address(&cluster, 0);
    assert!(json(at, "/openapi.json")["servers"].is_null());
    let document = http_request(at, "GET /openapi.json HTTP/1.1\r\nX-Forwarded-Prefix: /coterie/", "").2;
    assert!(document.contains(r#""servers":[{"url":"/coterie"}]"#), "{document}");
}

#[test]
fn health_checks_accept_head_and_options() {
    let cluster = cluster(1, 1);
    let at = http_address(&cluster, 1);
    wait_until("the node to be ready", || get(at, "/ready").0 == 200);
    for method in ["HEAD", "OPTIONS"] {
        for path in ["/", "/health", "/ready"] {
            let request = format!("{method} {path} HTTP/1.0");
            let mut status = 0;
            // `/ready` gives the node less than a second to answer.
            wait_until(&request, || {
                status = http_request(at, &request, "").0;
                path != "/ready" || status != 503
            });
            assert_eq!(status, 200, "{request}");
        }
    }
    // A browser must not get permission for a cross-origin write.
    assert_eq!(http_request(at, "OPTIONS /v1/leave HTTP/1.1", "").0, 405);
}

#[test]
fn doubled_slash_is_routed_and_still_needs_the_token() {
    let cluster = TestCluster::form_secure_with(1, 1, &["--http", "0"]);
    let at = http_address(&cluster, 0);
    wait_until("a read with the token", || get(at, "//v1/members?tag=a=b").2 == "[]");
    assert_eq!(http_request(at, "GET //v1/members HTTP/1.1", "").0, 403);
}
