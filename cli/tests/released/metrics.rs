//! Released metric names and types.

use std::io::Write;
use std::net::TcpStream;

use super::http::kill_with_jury;
use super::team;
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, became_true, wait_until};
use crate::common::{Observed, manifest};

/// Records the type of each metric, and its labels with and without their values.
fn add_metrics(observed: &mut Observed, role: &str, text: &str) {
    for family in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        observed.add(format!("{role} {family}"));
    }
    for (name, labels) in
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|it| it.split_once('{'))
    {
        for (label, value) in labels.split(',').filter_map(|pair| pair.split_once("=\"")) {
            observed.add(format!("{role} {name} label {label}"));
            observed.add(format!("{role} {name} label {label}={}", value.split('"').next().unwrap()));
        }
    }
}

#[test]
fn released_metrics_are_exported() {
    let peer_arguments = ["--http=0", "--messages=0", "--service=web:80", "--campaign=scheduler"];
    let mut cluster = TestCluster::prepare(1, 4, &["--http=0"], &peer_arguments);
    cluster.start_all();
    let seed = http_address(&cluster, 0);
    let peer = http_address(&cluster, 1);
    // Record samples, so that the output is not only that of empty counters and histograms.
    kill_with_jury(&mut cluster, 4, seed);
    TcpStream::connect(cluster.socket(0)).unwrap().write_all(b"not a frame").unwrap();
    wait_until("a message from another peer", || {
        http_request(http_address(&cluster, 2), "POST /v1/broadcast HTTP/1.1", "hello");
        cluster.poll_logs();
        cluster.events_of(0, 1).iter().any(|event| event.event == "GOSSIP")
    });
    let scoped = team::start();
    team::write(&scoped, "PUT /v1/registrations/db", r#"{"service": "db", "checks": [{"ttl": "1h"}]}"#, 204);
    let [scoped_seed, scoped_peer] = [team::SEED, team::PEER].map(|node| http_address(&scoped, node));
    let released = manifest::entries("metrics.txt", "");
    let mut observed = Observed::default();
    // No assertion here: the comparison below names what is missing.
    became_true(|| {
        for (role, node) in [("seed", seed), ("peer", peer), ("seed", scoped_seed), ("peer", scoped_peer)] {
            add_metrics(&mut observed, role, &get(node, "/metrics").2);
        }
        released.iter().all(|entry| observed.contains(entry))
    });
    observed.assert_covers("metrics.txt", "");
}

/// Most counters stay at zero without a rare fault, so this checks the lists of counters. A tidy test checks that the
/// code increments each listed counter, and the test above checks how a counter's name becomes a metric's name.
#[test]
fn released_counter_names_are_in_the_code() {
    let seed = coterie_seed::tokio_shell::metric_catalog();
    let peer = coterie_peer::tokio_shell::metric_catalog();
    for (role, catalog) in [("seed", seed), ("peer", peer)] {
        let common = coterie_integrations::common_metric_catalog();
        let described = catalog.iter().chain(&common).map(coterie_integrations::Metric::describe);
        let names: Vec<String> = described.map(|it| it.name).collect();
        for entry in manifest::entries("counters.txt", role) {
            let name = format!("coterie_{}_total", entry.split(' ').nth(1).unwrap());
            assert!(names.contains(&name), "the {role} no longer has the counter {name}");
        }
    }
}
