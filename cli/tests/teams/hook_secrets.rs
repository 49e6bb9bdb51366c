//! A failing hook's command, file and error stay in the log of its node.

use std::fs;

use coterie_common::Rights;

use super::read_only::run_with;
use super::write_restricted_token;
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, wait_until};

const SECRET: &str = "hunter2";

#[test]
fn readers_see_only_the_option_of_a_failing_hook() {
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        fs::write(files.path().join(name), content).unwrap();
        files.path().join(name).display().to_string()
    };
    let hook = format!("echo {SECRET} >&2; exit 7");
    let template = format!("{}:{}", file("template", "text"), file(SECRET, ""));
    let options = [
        ["--http", "0"],
        ["--http-monitor", "0"],
        ["--http-read-token", &file("token", "reader")],
        ["--on-event", &hook],
        ["--on-file-change", &hook],
        ["--on-death", &hook],
        ["--template", &template],
    ];
    let mut cluster = TestCluster::form_secure_with(2, 2, options.as_flattened());
    let token = write_restricted_token(&cluster, "dashboard", Rights::ReadOnly);
    file("template", &format!("{{% {SECRET} %}}"));

    let options = ["--on-event", "--on-file-change", "--template", "--on-death"];
    let warnings = options.map(|option| format!("{option} is failing"));
    let addresses = [0, 1, 2].map(|node| http_address(&cluster, node));
    let read = |node: usize, path: &str| {
        let head = format!("GET {path} HTTP/1.1\r\nVia: proxy\r\nAuthorization: Bearer reader");
        http_request(addresses[node], &head, "").2
    };
    let seeds = [0, 1].map(|seed| format!("seed {}", cluster.address(seed)));
    let wait_for = |peers: &str, warnings: &[String]| {
        for source in [peers, &seeds[0], &seeds[1]] {
            for text in warnings.iter().map(|warning| format!("{source}: {warning}")) {
                wait_until(&text, || read(0, "/v1/problems").contains(&text));
            }
        }
    };
    // `--on-death` skips the deaths before its node's first view. The other warnings show that each node has one.
    wait_for("2 members warn", &warnings[..3]);
    cluster.kill(3);
    wait_for(&format!("{} warns", cluster.address(2)), &warnings);

    let assert_public = |source: &str, text: &str, lists_warnings: bool| {
        assert!(!text.contains(SECRET) && !text.contains("exit status"), "{source}: {text}");
        assert!(!lists_warnings || warnings.iter().all(|it| text.contains(it)), "{source}: {text}");
    };
    for line in ["status", "status --format json", "doctor", "top"] {
        assert_public(line, &run_with(&cluster, &token, line).1, true);
    }
    for node in 0..3 {
        // The page shows these routes.
        for path in ["/v1/seeds", "/v1/problems"] {
            assert_public(path, &read(node, path), true);
        }
        assert_public("the history", &read(node, "/v1/history"), false);
        for path in ["/metrics", "/ready", "/health"] {
            assert_public(path, &read(node, path), false);
            assert_public(path, &get(cluster.server_address(node, "http_monitor"), path).2, false);
        }
    }
    let logged = format!("--on-event {hook} is failing: exit status: 7");
    wait_until("the command in each log", || cluster.stderr().matches(&logged).count() >= 3);
}
