//! Running nodes export the metrics that the reference lists.

use std::net::SocketAddr;

use coterie_integrations::Metric;

use crate::common::http::{cluster, get, http_address, member_count};
use crate::common::{ClusterLogs, wait_for_success, wait_until};

const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

fn value(node: SocketAddr, name: &str) -> Option<u64> {
    let text = get(node, "/metrics").2;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Returns a node's counts of joins, leaves and deaths.
fn changes(node: SocketAddr) -> [Option<u64>; 3] {
    ["joined", "left", "died"].map(|kind| value(node, &format!("coterie_members_{kind}_total")))
}

#[test]
fn counters_and_histograms_exist_from_the_start() {
    let cluster = cluster(1, 1);
    let catalogs = [coterie_seed::tokio_shell::metric_catalog(), coterie_peer::tokio_shell::metric_catalog()];
    for (node, catalog) in catalogs.iter().enumerate() {
        let text = get(http_address(&cluster, node), "/metrics").2;
        for metric in catalog.iter().map(Metric::describe).filter(|metric| metric.kind != "gauge") {
            assert!(text.lines().any(|line| line.starts_with(&metric.name)), "{} is absent", metric.name);
        }
    }
}

#[test]
fn changes_are_counted_once_and_not_replayed_after_a_restart() {
    let mut cluster = cluster(3, 1);
    let (leaver, victim) = (cluster.add_peer(), cluster.add_peer());
    assert_eq!(cluster.stop(leaver), Some(0));
    cluster.kill(victim);
    let peer = http_address(&cluster, 3);
    wait_until("the peer's counts", || changes(peer) == [2, 1, 1].map(Some));
    let seeds = [0, 1, 2].map(|seed| http_address(&cluster, seed));
    wait_until("the seeds' counts", || seeds.iter().all(|seed| changes(*seed) == [3, 1, 1].map(Some)));
    wait_until("one leader", || {
        seeds.iter().filter_map(|seed| value(*seed, "coterie_is_leader")).sum::<u64>() == 1
    });

    cluster.kill(0);
    let missed = cluster.add_peer();
    let mark = cluster.mark();
    cluster.start(0);
    wait_for_success(&["seed", "--check", &cluster.address(0).to_string()]);
    cluster.wait("the new HTTP address", mark, |events| {
        events.iter().any(|(at, it)| *at == 0 && it.event == "LEADER")
    });
    let restarted = http_address(&cluster, 0);
    wait_until("the missed join", || member_count(restarted) == 2);
    assert_eq!(changes(restarted), [Some(0); 3]);
    cluster.kill(missed);
    wait_until("a new death", || changes(restarted) == [0, 0, 1].map(Some));
}

#[test]
fn exported_metrics_are_in_the_reference() {
    let mut cluster = cluster(1, 3);
    let nodes = [http_address(&cluster, 0), http_address(&cluster, 1)];
    wait_until("three members", || member_count(nodes[1]) == 3);
    cluster.kill(3);
    wait_until("the death", || value(nodes[0], "coterie_members_died_total") == Some(1));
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

#[cfg(all(feature = "dns", feature = "consul"))]
#[test]
fn only_peers_that_pass_services_on_are_readers() {
    let mut cluster = cluster(1, 1);
    let seed = http_address(&cluster, 0);
    for (option, readers) in
        [("--http-monitor=0", 1), ("--dns=0", 2), ("--consul=0", 3), ("--on-event=true", 4)]
    {
        cluster.cluster.layout.peer_args = vec![option.to_owned(), "--service=web:80".to_owned()];
        let mark = cluster.mark();
        let peer = cluster.add_peer();
        // The peer's statement precedes its advertisement on the session.
        cluster.wait("the advertisement", mark, |events| {
            events.iter().any(|(at, it)| *at == peer && it.event == "SERVICES")
        });
        wait_until(option, || value(seed, "coterie_service_readers") == Some(readers));
    }
}
