//! Released HTTP routes, status codes, content types and JSON keys, at a seed and at a peer.

use std::net::SocketAddr;

use serde_json::Value;

use crate::common::Observed;
use crate::common::http::{get, http_address, http_request, json, member_count};
use crate::common::{ClusterLogs, TestCluster, wait_until};

/// Returns the media type in the lowercased head of a response, or `-`.
pub(super) fn content_type(head: &str) -> &str {
    let value = head.lines().find_map(|line| line.strip_prefix("content-type: "));
    value.and_then(|value| value.split(';').next()).unwrap_or("-")
}

/// Sends the request, records the response under the name `route`, and returns its status.
pub(super) fn request(observed: &mut Observed, node: SocketAddr, route: &str, head: &str, body: &str) -> u16 {
    let (status, head, body) = http_request(node, &format!("{head} HTTP/1.1"), body);
    let content_type = content_type(&head);
    observed.add(format!("{route} {status} {content_type}"));
    if content_type.ends_with("json") && route != "GET /openapi.json" {
        observed.add_json(&format!("{route} {status}"), &serde_json::from_str(&body).unwrap());
    }
    status
}

/// Repeats a GET until it has the status `expected`, and records the responses under the name `route`.
fn fetch(observed: &mut Observed, node: SocketAddr, route: &str, path: &str, expected: u16) {
    wait_until(&format!("status {expected} for {path}"), || {
        request(observed, node, &format!("GET {route}"), &format!("GET {path}"), "") == expected
    });
}

/// Waits until the seed knows the peer as a member that has a link, and returns its incarnation.
pub(super) fn wait_for_link(seed: SocketAddr, address: &str) -> Value {
    let mut incarnation = Value::Null;
    wait_until("the peer to be a member with a link", || {
        let (status, _, body) = get(seed, &format!("/v1/members/{address}"));
        if status == 200 {
            incarnation = serde_json::from_str::<Value>(&body).unwrap()["incarnation"].take();
        }
        incarnation.is_number() && json(seed, "/v1/overlay")[address].get(0).is_some()
    });
    incarnation
}

/// Kills the peer until its death has a reporter and jurors, and returns the evidence.
///
/// The seeds can also detect a death by themselves, and that evidence lacks both.
pub(super) fn kill_with_jury(cluster: &mut TestCluster, victim: usize, seed: SocketAddr) -> Value {
    let address = cluster.address(victim);
    let mut evidence = Value::Null;
    wait_until("a death that a jury reported", || {
        cluster.start(victim);
        let incarnation = wait_for_link(seed, &address.to_string());
        let mark = cluster.mark();
        cluster.kill(victim);
        cluster.wait_for_death(mark, address, &cluster.seeds());
        evidence = json(seed, &format!("/v1/deaths/{incarnation}"));
        evidence["jurors"].get(0).is_some() && evidence["stages"]["suspected"].is_string()
    });
    evidence
}

#[test]
fn released_routes_and_keys_are_served() {
    let peer_arguments = ["--http", "0", "--messages", "0", "--tag", "role=web,name=one"];
    let peer_arguments = [&peer_arguments[..], &["--service", "web:80", "--campaign", "scheduler"]].concat();
    let mut cluster = TestCluster::prepare(3, 4, &["--http", "0"], &peer_arguments);
    cluster.start_all();
    let peer = cluster.peers()[0];
    let victim = cluster.peers()[3];
    let mut nodes = [0, peer].map(|node| (http_address(&cluster, node), Observed::default()));
    let death = kill_with_jury(&mut cluster, victim, nodes[0].0);

    for (node, observed) in &mut nodes {
        let node = *node;
        wait_until("the view without the dead peer", || member_count(node) == 3);
        wait_until("a leader", || {
            fetch(observed, node, "/v1/seeds", "/v1/seeds", 200);
            observed.contains("GET /v1/seeds 200 .leader string")
        });
        wait_until("the services and the leader", || {
            json(node, "/v1/services/web")["instances"].get(2).is_some()
                && json(node, "/v1/elections/scheduler")["leader"]["name"].is_string()
        });
        let plain = "/ /health /ready /metrics /openapi.json /v1/view /v1/members /v1/deaths /v1/ended \
                     /v1/epochs /v1/seeds /v1/agreement /v1/overlay /v1/orders /v1/versions /v1/services \
                     /v1/services/web /v1/prometheus/targets /v1/elections /v1/elections/scheduler \
                     /v1/elections/vacant /v1/members?tag=role=web /v1/prometheus/targets?service=web \
                     /v1/services/web?available=true&healthy=true&draining=false&tag=role=web";
        for path in plain.split(' ') {
            fetch(observed, node, path, path, 200);
        }
        for member in [peer, victim] {
            let path = format!("/v1/members/{}", cluster.address(member));
            fetch(observed, node, "/v1/members/ADDRESS", &path, 200);
        }
        fetch(observed, node, "/v1/members/ADDRESS", "/v1/members/127.0.0.1:1", 404);
        fetch(observed, node, "/v1/deaths/INCARNATION", &format!("/v1/deaths/{}", death["incarnation"]), 200);
        let long_poll = format!("/v1/view?epoch={}&wait=10ms", json(node, "/v1/view")["epoch"]);
        fetch(observed, node, "/v1/view?epoch=N&wait=TIME", &long_poll, 304);
        for (route, path, key) in [
            ("/v1/services?epoch", "/v1/services", "/epoch"),
            ("/v1/services/web?epoch", "/v1/services/web", "/epoch"),
            ("/v1/elections?epoch", "/v1/elections", "/epoch"),
            ("/v1/elections/scheduler?token", "/v1/elections/scheduler", "/leader/token"),
        ] {
            wait_until("a long poll without a change", || {
                let head = format!("GET {route}={}&wait=10ms", json(node, path).pointer(key).unwrap());
                request(observed, node, &format!("GET {route}=N&wait=TIME"), &head, "") == 304
            });
        }
        for path in ["/v1/services/-", "/v1/elections/scheduler?epoch=1"] {
            fetch(observed, node, path, path, 400);
        }
        wait_until("a view that has not changed", || {
            let (_, head, _) = get(node, "/v1/view");
            let tag = head.lines().find_map(|line| line.strip_prefix("etag: ")).expect("an ETag");
            http_request(node, &format!("GET /v1/view HTTP/1.1\r\nIf-None-Match: {tag}"), "").0 == 304
        });
        let (_, head, _) =
            http_request(node, "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text", "");
        assert!(head.contains("content-type: application/openmetrics-text"), "{head}");
        wait_until("a broadcast", || {
            request(observed, node, "POST /v1/broadcast", "POST /v1/broadcast", "hello") == 202
        });
    }

    // Some keys have a value only while seeds are down.
    cluster.kill(1);
    cluster.kill(2);
    let has_warning = |seed: &Value| seed["status"]["health_warnings"].get(0).is_some();
    for (node, observed) in &mut nodes {
        let node = *node;
        wait_until("a warning", || {
            json(node, "/v1/seeds")["seeds"].as_array().unwrap().iter().any(has_warning)
        });
        for path in ["/v1/seeds", "/v1/agreement"] {
            fetch(observed, node, path, path, 200);
        }
        fetch(observed, node, "/ready", "/ready", 503);
    }

    for (node, mut observed) in nodes.into_iter().rev() {
        request(&mut observed, node, "POST /v1/leave", "POST /v1/leave", "");
        observed.assert_covers("http.txt", "");
    }
}
