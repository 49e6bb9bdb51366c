//! Released machine-readable output of `coterie up` and of the commands that query its cluster.

use std::net::SocketAddr;

use serde_json::Value;

use super::http::wait_for_link;
use crate::cli::up::{records, spawn, stop_up};
use crate::common::Observed;
use crate::common::http::{get, http_request, json, set_token_file};
use crate::common::{wait_for_success, wait_until};

#[test]
fn released_command_output_is_produced() {
    let directory = tempfile::tempdir().unwrap();
    let (up, mut lines) = spawn(directory.path(), &["--seeds", "1", "--peers", "4", "--secure"]);
    assert!(lines.any(|line| line.starts_with("formed in ")));
    let list = directory.path().join("config.csv").display().to_string();
    let output = |args: &[&str]| wait_for_success(&[args, &["--config", &list]].concat()).stdout;
    let json_output = |args: &[&str]| serde_json::from_slice::<Value>(&output(args)).unwrap();

    let mut observed = Observed::default();
    let nodes = records(directory.path());
    observed.add_json("cluster.json", &nodes);
    let seed: SocketAddr = nodes[0]["http"].as_str().unwrap().parse().unwrap();
    // In a secure cluster a read needs the token too.
    set_token_file(seed, Some(directory.path().join("http.token")));
    observed.add_json("GET /v1/orders", &json(seed, "/v1/orders"));
    observed.add_json("members --format json", &json_output(&["members", "--format", "json"]));
    let csv = String::from_utf8(output(&["members", "--format", "csv"])).unwrap();
    for (position, column) in csv.lines().next().unwrap().split(',').enumerate() {
        observed.add(format!("members --format csv column {position} {column}"));
    }

    // The seed can detect a death by itself, and that evidence has no jurors. Repeat until a jury reports one.
    let victim = nodes[4]["address"].as_str().unwrap();
    // In a secure cluster a write needs the token.
    let token = std::fs::read_to_string(directory.path().join("http.token")).unwrap();
    let head = format!("POST /v1/orders HTTP/1.1\r\nAuthorization: Bearer {}", token.trim());
    let order = |text: &str| http_request(seed, &head, text).0;
    wait_until("a death that a jury reported", || {
        let incarnation = wait_for_link(seed, victim).to_string();
        observed.add(format!("POST /v1/orders {}", order("kill p4")));
        wait_until("the death", || get(seed, &format!("/v1/deaths/{incarnation}")).0 == 200);
        let evidence = json_output(&["explain", &incarnation, "--format", "json"]);
        observed.add_json("explain --format json", &evidence);
        let trace = json_output(&["explain", &incarnation, "--format", "perfetto"]);
        observed.add_json("explain --format perfetto", &trace);
        assert_eq!(order("restart p4"), 200);
        evidence["jurors"].get(0).is_some() && evidence["stages"]["suspected"].is_string()
    });
    observed.add(format!("POST /v1/orders {}", order("kill p9")));
    stop_up(up);
    observed.assert_covers("output-up.txt", "");
}
