//! Running nodes export the metrics that the reference lists.

use super::asking::{cluster, get, http, members};
use crate::common::wait_until;

const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

#[test]
fn exported_metrics_are_in_the_reference() {
    let mut cluster = cluster(1, 3);
    let nodes = [http(&cluster, 0), http(&cluster, 1)];
    wait_until("three members", || members(nodes[1]) == 3);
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
    let node = http(&cluster, 1);
    wait_until("the member", || members(node) == 1);
    let text = get(node, "/metrics").2;
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    assert!(value("coterie_health_score ").is_some(), "{text}");
    assert_eq!(value("coterie_health_score "), value("coterie_unwell "));
}
