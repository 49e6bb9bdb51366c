//! Running nodes export the metrics that the reference lists.

use super::client::{cluster, get, http_address, member_count};
use crate::common::wait_until;

const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

#[test]
fn exported_metrics_are_in_the_reference() {
    let mut cluster = cluster(1, 3);
    let nodes = [http_address(&cluster, 0), http_address(&cluster, 1)];
    wait_until("three members", || member_count(nodes[1]) == 3);
    cluster.kill(3);
    wait_until("the death's histograms", || get(nodes[0], "/metrics").2.contains("death_commit"));
    for node in nodes {
        let text = get(node, "/metrics").2;
        let families: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
        assert!(families.len() > 8, "{text}");
        for family in families {
            let name = family.split(' ').next().unwrap();
            assert!(REFERENCE.contains(&format!("`{name}`")), "the reference lacks {name}");
        }
    }
}

#[test]
fn renamed_metric_is_exported_under_both_names() {
    let cluster = cluster(1, 1);
    let node = http_address(&cluster, 1);
    wait_until("the member", || member_count(node) == 1);
    let text = get(node, "/metrics").2;
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    assert!(value("coterie_health_score ").is_some(), "{text}");
    assert_eq!(value("coterie_health_score "), value("coterie_unwell "));
}
