//! Filters, errors and machine-readable descriptions of the read routes.

use crate::common::http::{cluster, get, http_address, http_request, json, member_count};
use crate::common::{ClusterLogs, TestCluster, wait_until};

#[test]
fn members_are_filtered_by_all_given_tags() {
    let mut cluster =
        TestCluster::prepare(1, 1, &["--http", "0"], &["--tag", "role=web", "--tag", "note=a=b c"]);
    cluster.start_all();
    cluster.cluster.layout.peer_args = ["--tag", "role=web"].map(str::to_owned).to_vec();
    cluster.add_peer();
    let at = http_address(&cluster, 0);
    wait_until("both members", || member_count(at) == 2);
    let count = |query: &str| json(at, &format!("/v1/members{query}")).as_array().unwrap().len();
    let queries = [
        "",
        "?tag=role=web",
        "?tag=role%3Dweb&tag=note=a=b+c",
        "?tag=role=db",
        "?tag=role=",
        "?tag=zone=web",
    ];
    assert_eq!(queries.map(count), [2, 2, 1, 0, 0, 0]);
    for path in ["/v1/members?tag=role", "/v1/members?tag==web", "/v1/members/%ff", "/v1/deaths/%ff"] {
        let (status, head, _) = get(at, path);
        assert!(status == 400 && head.contains("application/problem+json"), "{path}: {head}");
    }
}

#[test]
fn ready_seed_serves_its_view_after_a_restart() {
    for peers in [0, 1] {
        let mut cluster = cluster(1, peers);
        cluster.stop(0);
        let mark = cluster.mark();
        cluster.start(0);
        cluster.wait_for("the seed to start", mark, &[0], |_, event| event.event == "LISTENING");
        let at = http_address(&cluster, 0);
        wait_until("the seed to be ready", || get(at, "/ready").0 == 200);
        assert_eq!(json(at, "/v1/view")["members"].as_array().unwrap().len(), peers);
    }
}

#[test]
fn ready_route_reports_quorum_loss() {
    let mut cluster = cluster(3, 1);
    let nodes = [0, cluster.peers()[0]].map(|node| http_address(&cluster, node));
    wait_until("both nodes to be ready", || nodes.iter().all(|at| get(*at, "/ready").0 == 200));
    cluster.kill(1);
    cluster.kill(2);
    for at in nodes {
        wait_until("the cause", || {
            let (status, _, body) = get(at, "/ready");
            assert!(!body.contains("yet"), "{body}");
            status == 503 && body.contains("no quorum (1 of 3 voting seeds available, 2 required)")
        });
    }
}

#[test]
fn wrong_method_error_names_the_allowed_methods() {
    let cluster = cluster(1, 0);
    let at = http_address(&cluster, 0);
    for (path, allowed) in [
        ("/", "GET"),
        ("/v1/view", "GET"),
        ("/v1/deaths/1", "GET"),
        ("/v1/broadcast", "POST"),
        ("/v1/orders", "GET or POST"),
    ] {
        let (status, _, body) = http_request(at, &format!("DELETE {path} HTTP/1.1"), "");
        assert_eq!(status, 405, "{path}: {body}");
        assert!(body.contains(&format!("method DELETE is not allowed; use {allowed}\"")), "{path}: {body}");
    }
}

#[test]
fn openmetrics_histograms_have_an_infinite_bucket() {
    let cluster = cluster(1, 1);
    let scrape = || {
        http_request(
            http_address(&cluster, 0),
            "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text",
            "",
        )
        .2
    };
    wait_until("a histogram", || scrape().contains(" histogram\n"));
    let text = scrape();
    assert_eq!(text.matches("le=\"+Inf\"").count(), text.matches(" histogram\n").count(), "{text}");
}

#[test]
fn openapi_document_describes_every_response() {
    let cluster = cluster(1, 0);
    let document = json(http_address(&cluster, 0), "/openapi.json");
    let operations =
        document["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values());
    for response in operations.flat_map(|operation| operation["responses"].as_object().unwrap().values()) {
        assert!(response["description"].is_string(), "{response}");
    }
}
