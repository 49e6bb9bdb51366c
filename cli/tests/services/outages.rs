//! Tests of what the commands and a seed's metrics show of a service's availability.

use serde_json::{Value, json};

use super::{add_peer, operate, seeds, stdout};
use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, TestCluster, wait_until};

/// Waits until the first seed's metrics have these counts for `web`, and checks the commands.
fn assert_shown(cluster: &TestCluster, available: usize, total: usize, text: &str) {
    let series = [("instances", total), ("instances_available", available)]
        .map(|(name, count)| format!("\ncoterie_service_{name}{{service=\"web\"}} {count}\n"));
    wait_until(text, || {
        let metrics = get(http_address(cluster, 0), "/metrics").2;
        series.iter().all(|line| metrics.contains(line))
    });
    let (suffix, mark) = if available == 0 { (" (OUTAGE)", "WARN") } else { ("", "ok  ") };
    assert!(stdout(cluster, &["status"]).contains(&format!("\nservice web: {text}{suffix}\n")));
    let status: Value = serde_json::from_str(&stdout(cluster, &["status", "--format", "json"])).unwrap();
    assert_eq!(status["services"], json!([{"service": "web", "available": available, "instances": total}]));
    let doctor = operate(cluster, &["doctor"]);
    let report = String::from_utf8(doctor.stdout).unwrap();
    assert!(report.contains(&format!("{mark}  service web: {text}\n")), "{report}");
    assert_eq!(doctor.status.success(), !report.contains("FAIL"), "{report}");
    let top = stdout(cluster, &["top"]);
    assert!(
        top.lines()
            .any(|line| line.starts_with("web ") && line.contains(&format!(" {available} of {total}"))),
        "{top}"
    );
    assert_eq!(top.starts_with("OUTAGE: service web has no available instance\n"), available == 0, "{top}");
}

#[test]
fn outage_is_shown_until_an_instance_returns_or_leaves_in_order() {
    let mut cluster = seeds(1, &["--http", "0"]);
    let broken = add_peer(&mut cluster, &["--service", "web:9", "--health-check", "cmd:false"]);
    assert_shown(&cluster, 0, 1, "0 of 1 instances available");
    let healthy = add_peer(&mut cluster, &["--service", "web:9"]);
    assert_shown(&cluster, 1, 2, "1 of 2 instances available");
    cluster.kill(broken);
    assert_shown(&cluster, 1, 1, "1 of 1 instances available");
    cluster.kill(healthy);
    assert_shown(&cluster, 0, 0, "its last instance has died");
    assert!(get(http_address(&cluster, 0), "/v1/seeds").2.contains(r#""lost_services":["web"]"#));
    let last = add_peer(&mut cluster, &["--service", "web:9"]);
    assert_shown(&cluster, 1, 1, "1 of 1 instances available");
    cluster.stop(last);
    cluster.wait_for_all("LEFT", &[0]);
    assert!(!stdout(&cluster, &["status"]).contains("service web"));
}
