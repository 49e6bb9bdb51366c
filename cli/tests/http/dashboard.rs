//! Runs every query of the Grafana dashboard against a real Prometheus that scrapes a cluster.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::client::{cluster, get, http_address, http_request, member_count};
use crate::common::wait_until;

/// A Prometheus process.
pub(super) struct Prometheus {
    process: Child,
    pub(super) at: SocketAddr,
    _files: tempfile::TempDir,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes the nodes every second.
    fn start(nodes: &[SocketAddr]) -> Option<Self> {
        let targets: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let options = serde_json::json!({
            "global": { "scrape_interval": "1s" },
            "scrape_configs": [{ "job_name": "coterie", "static_configs": [{ "targets": targets }] }],
        });
        // JSON is valid YAML.
        Prometheus::with_config(&options.to_string())
    }

    /// Starts Prometheus. Returns `None` if it is not installed; `.ci/run` installs it.
    pub(super) fn with_config(config: &str) -> Option<Self> {
        let files = tempfile::tempdir().unwrap();
        let file = files.path().join("prometheus.yml");
        std::fs::write(&file, config).unwrap();
        let mut process = Command::new("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", files.path().join("data").display()))
            .arg("--web.listen-address=127.0.0.1:0")
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let is_listening_line = |line: &String| line.contains("\"Listening on\"");
        let line = lines.find(is_listening_line).expect("Prometheus logs its address");
        let at = line.split("address=").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        // Drain stderr, so that Prometheus does not block on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        let prometheus = Prometheus { process, at, _files: files };
        wait_until("Prometheus to be ready", || get(at, "/-/ready").0 == 200);
        Some(prometheus)
    }

    /// Requests a path of the API. HTTP/1.0 keeps Prometheus from sending a long body in chunks.
    pub(super) fn query(&self, path: &str) -> Value {
        let (status, _, body) = http_request(self.at, &format!("GET {path} HTTP/1.0"), "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns whether a query yields a number. A histogram without its `+Inf` bucket has only NaN quantiles.
    pub(super) fn has_result(&self, query: &str) -> bool {
        let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let answer = self.query(&format!("/api/v1/query?query={query}"));
        assert_eq!(answer["status"], "success", "{answer}");
        answer["data"]["result"]
            .as_array()
            .is_some_and(|found| found.iter().any(|series| series["value"][1] != "NaN"))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn every_dashboard_query_has_data() {
    let dashboard: Value = serde_json::from_str(include_str!("../../../docs/grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries: Vec<&str> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    assert!(queries.len() > 10, "{queries:?}");
    let mut cluster = cluster(3, 4);
    let nodes: Vec<SocketAddr> = (0..6).map(|node| http_address(&cluster, node)).collect();
    let Some(prometheus) = Prometheus::start(&nodes) else {
        return eprintln!("prometheus is not installed; `.ci/run` installs it");
    };
    wait_until("all members", || nodes.iter().all(|at| member_count(*at) == 4));
    let mut victim = 6;
    for query in queries {
        let query = query.replace("$__rate_interval", "1m").replace("$job", "coterie");
        wait_until(&format!("an answer to {query}"), || {
            let is_answered = prometheus.has_result(&query);
            // The quantile of a death's stage needs one death before a scrape and another after it.
            if !is_answered && query.contains("coterie_death_") {
                let next = cluster.add_peer();
                cluster.kill(std::mem::replace(&mut victim, next));
                wait_until("the death", || member_count(nodes[0]) == 4);
            }
            is_answered
        });
    }
}
