//! The list of problems judges the work, what fails again and again, and which seeds can be stopped.

use serde_json::{Value, json};

use super::problems::{form, history, list, start_and_wait, wait_for, wait_until_clear};
use super::tokens::{coterie, expect};
use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, TestCluster, became_true, wait_until};

fn metric(cluster: &TestCluster, series: &str) -> Option<u64> {
    let text = get(http_address(cluster, 0), "/metrics").2;
    text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

fn wait_until_spare(cluster: &TestCluster, seed: usize) {
    let name = cluster.address(seed).to_string();
    wait_until("a spare seed", || coterie(cluster, &["seed-can-stop", &name]).0 == Some(0));
}

#[test]
fn seed_can_stop_only_while_the_others_carry_the_work() {
    let mut cluster = form(3, 1, "--lease=10s", &["--campaign=cron", "--shard-group=jobs:2"]);
    cluster.wait_for_all("LEADING", &[3]);
    cluster.wait_for_all("SHARDS_GRANTED", &[3]);
    (0..3).for_each(|seed| wait_until_spare(&cluster, seed));
    expect(&cluster, &["seed-can-stop", "127.0.0.1:1"], 2, "is not a seed of this cluster");

    cluster.stop(2);
    let [needed, stopped] = [0, 2].map(|seed| cluster.address(seed).to_string());
    let cause = wait_for(&cluster, 0, "seed_unavailable", &stopped)["cause"].to_string();
    assert!(cause.contains(&format!("seed {stopped}")), "{cause}");
    wait_until_spare(&cluster, 2);
    expect(&cluster, &["seed-can-stop", &needed], 1, "that would stop election cron, shards of jobs");
    let seeds = json(http_address(&cluster, 3), "/v1/problems")["seeds"].clone();
    for it in seeds.as_array().unwrap() {
        assert_eq!(
            (it["can_stop"] == true, it["reason"].is_null()),
            (it["seed"] == stopped, it["seed"] == stopped)
        );
    }
    cluster.stop(1);
    expect(&cluster, &["seed-can-stop", &needed], 1, "do not stop");
}

#[test]
fn crash_loop_is_a_steady_outage_that_a_restarted_seed_finds_too() {
    let mut cluster = form(1, 1, "", &["--tag=name=shaky", "--campaign=cron", "--shard-group=jobs:2"]);
    cluster.wait_for_all("LEADING", &[1]);
    wait_until("the shards", || {
        metric(&cluster, r#"coterie_shard_group_shards_unserved{group="jobs"}"#) == Some(0)
    });
    assert!(!coterie(&cluster, &["doctor", "--fail-on-outage"]).1.contains("list an outage"));
    // The loop goes on until one round has shown everything, because a holder that lasts ends the outage.
    let mut report = String::new();
    let is_shown = became_true(|| {
        let mark = cluster.mark();
        cluster.kill(1);
        cluster.start(1);
        for event in ["LEADING", "SHARDS_GRANTED"] {
            cluster.wait_for(event, mark, &[1], |_, it| it.event == event);
        }
        let code;
        (code, report) = coterie(&cluster, &["doctor", "--fail-on-outage"]);
        let texts = [
            "leads, but the work keeps failing",
            "the work on shards 0, 1 keeps failing",
            "  likely cause: shaky at",
        ];
        code == Some(1)
            && texts.iter().all(|text| report.contains(text))
            && metric(&cluster, r#"coterie_election_leader_active{election="cron"}"#) == Some(0)
            && metric(&cluster, r#"coterie_shard_group_shards_unserved{group="jobs"}"#) == Some(2)
    });
    assert!(is_shown, "{report}");

    cluster.stop(0);
    start_and_wait(&mut cluster, &[0]);
    let member = wait_for(&cluster, 0, "member_restarting", "member shaky keeps dying");
    assert_eq!(member["names"], json!([cluster.address(1).to_string()]));
    wait_until("the end of the outages", || list(&cluster, 0).iter().all(|it| it["severity"] != "outage"));
}

#[test]
fn rolling_restart_of_the_seeds_keeps_a_loss_and_records_no_outage() {
    let mut cluster = form(3, 1, "", &["--service=db:80"]);
    wait_until("the service", || coterie(&cluster, &["services"]).1.contains("db"));
    cluster.kill(3);
    for seed in [0, 1, 2, 0, 1, 2] {
        (0..3).for_each(|seed| {
            drop(wait_for(&cluster, seed, "service_unavailable", "its last instance has died"));
        });
        wait_until_spare(&cluster, seed);
        cluster.stop(seed);
        start_and_wait(&mut cluster, &[seed]);
    }
    let cause = wait_for(&cluster, 2, "service_unavailable", "db")["cause"].to_string();
    assert!(cause.contains("has ended without leaving"), "{cause}");
    // A slow election is a real gap, but it includes no restart of a majority.
    let is_false = |it: &Value| it["kind"] == "seeds_restarted";
    assert!(!history(&cluster, "").iter().any(is_false), "{:#?}", history(&cluster, ""));
    cluster.start(3);
    wait_until_clear(&cluster, 0);
}

#[test]
fn metric_has_the_time_of_the_last_backup() {
    let cluster = form(1, 0, "", &[]);
    let series = "coterie_last_backup_timestamp_seconds ";
    assert_eq!(metric(&cluster, series), Some(0));
    expect(&cluster, &["backup", "save", "nightly"], 0, "was saved");
    wait_until("the time", || metric(&cluster, series) > Some(1_700_000_000));
}
