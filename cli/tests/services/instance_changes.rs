//! Tests that a change of one instance reaches every node without the member's other instances.

use std::net::SocketAddr;

use serde_json::json;

use super::{add_peer, seeds};
use crate::common::http::{get, http_address, http_request, json};
use crate::common::wait_until;

const OTHER_INSTANCES: usize = 8;
const TAG_BYTES: usize = 7_000;

fn counter(node: SocketAddr, name: &str) -> usize {
    let metrics = get(node, "/metrics").2;
    metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
}

#[test]
fn push_omits_the_unchanged_instances() {
    let mut cluster = seeds(1, &["--http", "0"]);
    let nodes = [0, add_peer(&mut cluster, &[]), add_peer(&mut cluster, &[])];
    let nodes @ [seed, owner, reader] = nodes.map(|node| http_address(&cluster, node));
    let request = |method: &str, path: &str, body: &str| {
        let (status, _, answer) =
            http_request(owner, &format!("{method} /v1/registrations/{path} HTTP/1.1"), body);
        assert!((200..300).contains(&status), "{status} {answer}");
    };
    let wait_for_available = |count: usize| {
        wait_until("every node to show the change", || {
            nodes.iter().all(|node| {
                json(*node, "/v1/services/web?available=true")["instances"].as_array().map(Vec::len)
                    == Some(count)
            })
        });
    };
    let other = |id| {
        json!({"service": "web", "port": 80, "tags": [crate::common::varied_text(id, TAG_BYTES)]}).to_string()
    };
    (0..OTHER_INSTANCES).for_each(|id| request("PUT", &id.to_string(), &other(id)));
    request("PUT", "small", r#"{"service": "web", "port": 81}"#);
    wait_for_available(OTHER_INSTANCES + 1);

    let before = counter(seed, "coterie_session_bytes_sent_total");
    for (method, path, available) in
        [("PUT", "small/drain", 0), ("DELETE", "small/drain", 1), ("DELETE", "small", 0)]
    {
        request(method, path, "");
        wait_for_available(OTHER_INSTANCES + available);
    }
    assert_eq!(counter(reader, "coterie_session_gaps_total"), 0);
    let bytes = counter(seed, "coterie_session_bytes_sent_total") - before;
    assert!(bytes < OTHER_INSTANCES * TAG_BYTES * 7 / 10, "{bytes}");
}
