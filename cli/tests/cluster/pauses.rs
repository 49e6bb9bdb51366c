//! Pause tolerances with real processes, and what the commands show of them.

use std::time::Duration;

use serde_json::Value;

use crate::common::{ClusterLogs, TestCluster, run, succeed, wait_until};

fn command(cluster: &TestCluster, words: &[&str]) -> String {
    succeed(&[words, &["--seed", &cluster.address(0).to_string()]].concat())
}

fn wait_for_tolerances(cluster: &TestCluster, text: &str, count: usize) {
    wait_until("the tolerances", || {
        command(cluster, &["members"]).matches(&format!(" pause_tolerance={text}")).count() == count
    });
}

#[test]
fn paused_member_stays_until_it_is_killed() {
    let mut cluster = TestCluster::form(3, 3, &["--messages", "0", "--pause-tolerance", "1m"]);
    wait_for_tolerances(&cluster, "60s", 3);
    let (victim, mark) = (cluster.peers()[0], cluster.mark());
    let address = cluster.address(victim).to_string();
    cluster.pause(victim);
    cluster
        .wait_for("the mark", mark, &[0], |_, e| e.event == "MEMBER_UNREACHABLE" && e.get("peer") == address);
    assert!(command(&cluster, &["members"]).contains(" pause_tolerance=60s unreachable"));
    cluster.resume(victim);
    cluster
        .wait_for("the return", mark, &[0], |_, e| e.event == "MEMBER_REACHABLE" && e.get("peer") == address);
    assert!(cluster.whole_log(0).iter().all(|e| e.event != "DEAD_CONFIRMED"));

    cluster.kill(victim);
    cluster.wait_for("the death", mark, &[0], |_, e| e.event == "DEAD_CONFIRMED");
    let text = command(&cluster, &["explain", "last"]);
    assert!(text.contains("pause tolerance of 60s, which covers only silence"), "{text}");
    let json = |words: &[&str]| serde_json::from_str::<Value>(&command(&cluster, words)).unwrap();
    assert_eq!(json(&["explain", "last", "--format=json"])["pause_tolerance_ms"], 60_000);
    assert_eq!(json(&["members", "--format=json"])["members"][0]["pause_tolerance_ms"], 60_000);
}

#[test]
fn death_without_a_report_points_to_a_firewall() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0", "--pause-tolerance", "500ms"]);
    wait_for_tolerances(&cluster, "500ms", 1);
    let mark = cluster.mark();
    cluster.pause(1);
    cluster.wait_for("the death", mark, &[0], |_, e| e.event == "DEAD_CONFIRMED");
    let text = command(&cluster, &["explain", "last"]);
    assert!(
        text.contains("tolerance of 500ms\nno neighbour reported it") && text.contains("firewall"),
        "{text}"
    );
}

#[tokio::test]
async fn library_states_a_tolerance_within_the_limit() {
    let cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let join = |millis| {
        coterie::join("127.0.0.1:0")
            .seeds([cluster.address(0).to_string()])
            .pause_tolerance(Duration::from_millis(millis))
    };
    let error = join(60_001).await.unwrap_err();
    assert!(matches!(&error, coterie::Error::Usage(text) if text.contains("limit of 60s")), "{error}");
    let _member = join(6_500).await.unwrap();
    wait_for_tolerances(&cluster, "6.5s", 1);
}

#[test]
fn invalid_tolerance_is_a_usage_error() {
    for (value, cause) in [("61s", "at most 60s"), ("6", "with a unit")] {
        for words in [
            &["peer", "--pause-tolerance", value][..],
            &["lead", "job", "--pause-tolerance", value, "--", "true"],
        ] {
            let output = run(words);
            assert!(
                output.status.code() == Some(2) && String::from_utf8_lossy(&output.stderr).contains(cause),
                "{output:?}"
            );
        }
    }
}
