//! The metrics of members and seeds that run in this process.

use std::time::Duration;

use coterie::testing::TestCluster;
use coterie::{Error, Metrics};
use coterie_test_support::with_deadline;

/// Returns the counts of joins, leaves and deaths.
fn changes(metrics: &Metrics) -> [Option<f64>; 3] {
    ["joined", "left", "died"].map(|kind| metrics.get(&format!("coterie_members_{kind}_total")))
}

/// Polls a node's metrics until they satisfy `condition`, and returns them.
async fn wait_for(
    description: &str,
    read: impl AsyncFn() -> Result<Metrics, Error>,
    condition: impl Fn(&Metrics) -> bool,
) -> Metrics {
    let polled = async {
        loop {
            let metrics = read().await.unwrap();
            if condition(&metrics) {
                return metrics;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    with_deadline(description, polled).await
}

#[tokio::test]
async fn member_and_seed_count_joins_leaves_and_deaths() {
    let cluster = TestCluster::start(1).await.unwrap();
    let leaver = cluster.join().await.unwrap();
    let member = cluster.join().await.unwrap();
    let of_member = async || member.metrics().await;
    let first = wait_for("readiness", of_member, |it| it.get("coterie_ready") == Some(1.0)).await;
    assert_eq!(first.get("coterie_members"), Some(2.0));
    assert_eq!(changes(&first), [Some(0.0); 3], "the first view is no change");

    let stopped = leaver.clone();
    leaver.leave().await;
    assert_eq!(stopped.metrics().await, Err(Error::Ended));
    drop(cluster.join().await.unwrap());
    wait_for("the member's counts", of_member, |it| changes(it) == [Some(1.0); 3]).await;

    let of_seed = async || cluster.seeds[0].metrics().await;
    let seed = wait_for("the seed's counts", of_seed, |it| changes(it) == [3.0, 1.0, 1.0].map(Some)).await;
    for name in ["coterie_is_leader", "coterie_ready", "coterie_members"] {
        assert_eq!(seed.get(name), Some(1.0), "{name}");
    }
}

#[tokio::test]
async fn values_and_text_have_the_same_series() {
    let cluster = TestCluster::start(1).await.unwrap();
    let metrics = cluster.join().await.unwrap().metrics().await.unwrap();
    let text = metrics.to_string();
    assert!(metrics.samples().any(|sample| sample.name == "coterie_wake_delay_seconds_bucket"));
    for sample in metrics.samples() {
        let is_series = |line: &str| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            series.split('{').next() == Some(&sample.name) && value.parse() == Ok(sample.value)
        };
        assert!(text.lines().any(is_series), "{sample:?} is missing in {text}");
    }
    assert!(metrics.to_open_metrics().ends_with("# EOF\n"));
}

#[tokio::test]
async fn member_becomes_a_reader_of_services_with_its_first_read() {
    let cluster = TestCluster::start(1).await.unwrap();
    let (one, other) = (cluster.join().await.unwrap(), cluster.join().await.unwrap());
    let wait_for_readers = async |count: f64| {
        let of_seed = async || cluster.seeds[0].metrics().await;
        wait_for("the number of readers", of_seed, |it| it.get("coterie_service_readers") == Some(count))
            .await;
    };
    one.register(coterie::ServiceInstance::new("web", 80)).await.unwrap();
    wait_for_readers(0.0).await;
    drop(one.catalog());
    wait_for_readers(1.0).await;
    drop(other.catalog_changes());
    wait_for_readers(2.0).await;
}
