//! Checks the Prometheus alert rules against their tests, the metrics and the manual.

use std::collections::BTreeSet;

use coterie_integrations::{Metric, common_metric_catalog};

use super::documents::anchors;
use super::sources::{read, root};

const RULES: &str = "deploy/prometheus/alerts.yml";
const RULE_TESTS: &str = "deploy/prometheus/alerts.test.yml";

/// Returns the name and the remaining text of each rule.
fn rules() -> Vec<(String, String)> {
    let text = read(&root().join(RULES));
    let rules = text.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').unwrap());
    let rules: Vec<_> = rules.map(|(name, rest)| (name.to_owned(), rest.to_owned())).collect();
    assert!(!rules.is_empty());
    rules
}

#[test]
fn every_alert_fires_in_a_test() {
    let tests = read(&root().join(RULE_TESTS));
    for (name, _) in rules() {
        assert!(tests.contains(&format!("alertname=\"{name}\"")), "no test expects {name}");
    }
}

#[test]
fn every_alert_links_to_its_section_of_the_manual() {
    for (name, rule) in rules() {
        let link = rule.lines().find_map(|line| line.trim().strip_prefix("runbook: "));
        let (page, anchor) = link.and_then(|link| link.split_once('#')).expect("a runbook with an anchor");
        assert_eq!(anchor, name.to_lowercase());
        assert!(anchors(&read(&root().join(page))).contains(anchor), "{page} has no section for {name}");
    }
}

#[test]
fn alerts_use_only_exported_metrics() {
    let seed = coterie_seed::tokio_shell::metric_catalog();
    let catalog = [common_metric_catalog(), seed, coterie_peer::tokio_shell::metric_catalog()].concat();
    let series = catalog.iter().map(Metric::describe).map(|metric| match metric.kind {
        "histogram" => format!("{}_bucket", metric.name),
        _ => metric.name,
    });
    let exported: BTreeSet<String> = series.collect();
    for file in [RULES, RULE_TESTS] {
        let text = read(&root().join(file));
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: Vec<&str> = words.filter(|word| word.starts_with("coterie_")).collect();
        assert!(!used.is_empty());
        for name in used {
            assert!(exported.contains(name), "{file} uses {name}, which no node exports");
        }
    }
}
