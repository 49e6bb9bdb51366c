//! Checks the metrics and the alert rules with `promtool`.

use std::io::Write;
use std::process::Stdio;

use crate::common::http::{get, http_address, http_request, login};
use crate::common::{TestCluster, wait_until};
use crate::tool;

fn check_metrics(text: &str) {
    let mut command = tool("promtool");
    command.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    process.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// In a secure cluster, a remote scraper gets metrics without addresses.
#[test]
fn local_and_remote_metrics_pass_promtool() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &["--http", "0"]);
    cluster.cluster.layout.peer_args.extend(["--campaign", "jobs", "--service", "web:80"].map(str::to_owned));
    let peer = cluster.add_peer();
    for node in [0, peer] {
        let at = http_address(&cluster, node);
        wait_until("the member and the leader", || {
            let text = get(at, "/metrics").2;
            text.contains("coterie_members 1\n") && text.contains("{election=\"jobs\"")
        });
        check_metrics(&get(at, "/metrics").2);
        check_metrics(&http_request(at, &format!("GET /metrics HTTP/1.1{}", login(at)), "").2);
    }
}

#[test]
fn alert_rules_pass_promtool() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus");
    for args in [["check", "rules", "alerts.yml"], ["test", "rules", "alerts.test.yml"]] {
        let output = tool("promtool").args(args).current_dir(directory).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{text}");
    }
}
