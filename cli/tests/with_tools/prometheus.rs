//! A real Prometheus that scrapes a cluster, runs the queries of the Grafana dashboard, and discovers services.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::backend::{Backend, block_on};
use crate::common::http::{cluster, get, http_address, http_request, member_count};
use crate::common::wait_until;
use crate::tool;

/// A Prometheus process.
struct Prometheus {
    process: Child,
    at: SocketAddr,
    _files: tempfile::TempDir,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes the nodes every second.
    fn start(nodes: &[SocketAddr]) -> Self {
        let targets: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let options = serde_json::json!({
            "global": { "scrape_interval": "1s" },
            "scrape_configs": [{ "job_name": "coterie", "static_configs": [{ "targets": targets }] }],
        });
        // JSON is valid YAML.
        Prometheus::with_config(&options.to_string())
    }

    /// Starts Prometheus.
    fn with_config(config: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        let file = files.path().join("prometheus.yml");
        std::fs::write(&file, config).unwrap();
        let mut process = tool("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", files.path().join("data").display()))
            .arg("--web.listen-address=127.0.0.1:0")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let is_listening_line = |line: &String| line.contains("\"Listening on\"");
        let line = lines.find(is_listening_line).expect("Prometheus logs its address");
        let at = line.split("address=").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        // Drain stderr, so that Prometheus does not block on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        let prometheus = Prometheus { process, at, _files: files };
        wait_until("Prometheus to be ready", || get(at, "/-/ready").0 == 200);
        prometheus
    }

    /// Requests a path of the API. HTTP/1.0 keeps Prometheus from sending a long body in chunks.
    fn query(&self, path: &str) -> Value {
        let (status, _, body) = http_request(self.at, &format!("GET {path} HTTP/1.0"), "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns whether a query yields a number. A histogram without its `+Inf` bucket has only NaN quantiles.
    fn has_result(&self, query: &str) -> bool {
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
    let prometheus = Prometheus::start(&nodes);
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

/// Prometheus runs with the configuration in the manual.
#[test]
fn prometheus_discovers_scrapes_and_drops_an_instance() {
    let cluster = cluster(1, 1);
    let peer = http_address(&cluster, 1);
    wait_until("the view", || member_count(peer) == 1);
    let kept = Backend::start(&cluster, &[("name", "kept")]);
    let dying = Backend::start(&cluster, &[("name", "dying"), ("app.example/größe 1", "\"x\"\n")]);
    let manual = include_str!("../../../docs/integrate/balancing.md");
    let config = manual.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    let config = config.replace("localhost:8080", &peer.to_string()).replace(": 5s", ": 1s");
    let prometheus = Prometheus::with_config(&format!("global:\n  scrape_interval: 1s\n{config}"));
    for (name, backend) in [("kept", &kept), ("dying", &dying)] {
        let query = format!("backend_port{{service='web',name='{name}'}} == {}", backend.at.port());
        wait_until(&query, || prometheus.has_result(&query));
    }
    let labels = || -> Vec<Value> {
        let targets = prometheus.query("/api/v1/targets")["data"]["activeTargets"].clone();
        targets.as_array().unwrap().iter().map(|target| target["discoveredLabels"].clone()).collect()
    };
    assert!(
        labels().iter().any(|it| it["__meta_coterie_tag_app_example_gr__e_1"] == "\"x\"\n"),
        "{:?}",
        labels()
    );
    block_on(kept.member.set_instance_health("web", coterie::Health::Unhealthy));
    // The backend's port keeps answering, so only discovery can remove the target.
    drop(dying);
    wait_until(
        "only the unhealthy instance to remain a target",
        || matches!(&labels()[..], [it] if it["__address__"] == kept.at.to_string() && it["__meta_coterie_healthy"] == "false"),
    );
}
