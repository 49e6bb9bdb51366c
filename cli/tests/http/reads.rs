//! Filters, errors and machine-readable descriptions of the read routes.

use std::process::Command;

use super::asking::{ask, cluster, get, http, json, members};
use crate::common::{TestCluster, Watched, wait_until};

#[test]
fn members_are_filtered_by_all_given_tags() {
    let mut cluster =
        TestCluster::prepare(1, 1, &["--http", "0"], &["--tag", "role=web", "--tag", "note=a=b c"]);
    cluster.start_all();
    cluster.cluster.layout.peer_args = ["--tag", "role=web"].map(str::to_owned).to_vec();
    cluster.add_peer();
    let at = http(&cluster, 0);
    wait_until("both members", || members(at) == 2);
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
        cluster.wait_for("its start", mark, &[0], |_, event| event.event == "LISTENING");
        let at = http(&cluster, 0);
        wait_until("it to be ready", || get(at, "/ready").0 == 200);
        assert_eq!(json(at, "/v1/view")["members"].as_array().unwrap().len(), peers);
    }
}

#[test]
fn openmetrics_histograms_have_an_infinite_bucket() {
    let cluster = cluster(1, 1);
    let scrape =
        || ask(http(&cluster, 0), "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text", "").2;
    wait_until("a histogram", || scrape().contains(" histogram\n"));
    let text = scrape();
    assert_eq!(text.matches("le=\"+Inf\"").count(), text.matches(" histogram\n").count(), "{text}");
}

#[test]
fn openapi_document_is_valid() {
    let cluster = cluster(1, 0);
    let document = json(http(&cluster, 0), "/openapi.json");
    let operations =
        document["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap().values());
    for response in operations.flat_map(|operation| operation["responses"].as_object().unwrap().values()) {
        assert!(response["description"].is_string(), "{response}");
    }
    let file = cluster.path().join("openapi.json");
    std::fs::write(&file, document.to_string()).unwrap();
    let Ok(output) = Command::new("openapi-spec-validator").arg(&file).output() else {
        return eprintln!("openapi-spec-validator is not installed; `.ci/run` installs it");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
