//! Unreachable members and stopped work in the commands, the HTTP API and the metrics.

use serde_json::{Value, json};

use crate::common::http::{get, http_address, json, member_count};
use crate::common::{LONG_TIMEOUTS, TestCluster, run, wait_until};

/// Returns the stdout of `command` at the first seed. Spaces separate its words.
pub(crate) fn output(cluster: &TestCluster, command: &str) -> String {
    let seed = cluster.address(0).to_string();
    let words: Vec<&str> = command.split(' ').chain(["--seed", &seed]).collect();
    String::from_utf8(run(&words).stdout).unwrap()
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// Starts a seed, an idle peer, and a worker that leads `cron` and owns the shards of `jobs`. Returns the worker.
fn cluster_with_worker(seed_args: &[&str]) -> (TestCluster, usize) {
    let options = [&["--http", "0"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::prepare(1, 1, &[&options, seed_args].concat(), &options);
    cluster.start_all();
    cluster
        .cluster
        .layout
        .peer_args
        .extend(["--campaign", "cron", "--shard-group", "jobs:4"].map(str::to_owned));
    let worker = cluster.add_peer();
    wait_for_work(&cluster, worker);
    wait_until("the idle peer's view", || member_count(http_address(&cluster, 1)) == 2);
    (cluster, worker)
}

fn wait_for_work(cluster: &TestCluster, worker: usize) {
    let leader = cluster.address(worker);
    let working =
        format!("ok    election cron: {leader} leads\nok    shard group jobs: 4 shards on 1 candidate\n");
    wait_until("the work to run", || output(cluster, "doctor").contains(&working));
}

#[test]
fn stopped_work_is_an_outage_until_a_candidate_returns() {
    let (mut cluster, worker) = cluster_with_worker(&[]);
    let seed = http_address(&cluster, 0);
    cluster.kill(worker);
    wait_until("the stopped election", || output(&cluster, "elections") == "cron leader=none stopped\n");
    let election = "election cron: stopped, because its last candidate has failed";
    let group = "shard group jobs: no owner for 4 of 4 shards";
    assert_contains(
        &output(&cluster, "doctor"),
        &[&format!("WARN  {election}\n      outage for "), &format!("WARN  {group}\n      outage for ")],
    );
    assert_contains(&output(&cluster, "status"), &[&format!("{election} (OUTAGE)\n{group} (OUTAGE)\n")]);
    assert_contains(
        &output(&cluster, "top"),
        &[
            "OUTAGE: election cron has stopped, and 1 more\n",
            " stopped, OUTAGE\n",
            " 4 of 4 shards, OUTAGE\n",
        ],
    );
    assert_contains(&output(&cluster, "shards"), &["jobs shards=4 candidates=0 unowned=4 ", " stopped\n"]);
    let status: Value = serde_json::from_str(&output(&cluster, "status --format json")).unwrap();
    assert_eq!((&status["stopped_elections"], &status["elections"]), (&json!(["cron"]), &json!([])));
    for at in [seed, http_address(&cluster, 1)] {
        assert_eq!(json(at, "/v1/seeds")["stopped_elections"], json!(["cron"]));
        assert_eq!(json(at, "/v1/shard-groups/jobs")["unowned"], 4);
    }
    assert_contains(
        &get(seed, "/metrics").2,
        &["_election_leader_active{election=\"cron\"} 0\n", "_shards_unowned{group=\"jobs\"} 4\n"],
    );

    let successor = cluster.add_peer();
    wait_for_work(&cluster, successor);
    assert_eq!(json(seed, "/v1/seeds")["stopped_elections"], json!([]));
    cluster.stop(successor);
    wait_until("the leave", || member_count(seed) == 1);
    assert_eq!(output(&cluster, "elections"), "no election has a leader\n");
    assert!(!output(&cluster, "top").contains("OUTAGE"));
    assert!(!get(seed, "/metrics").2.contains("cron"));
}

#[test]
fn unreachable_leader_and_owner_are_not_shown_as_working() {
    // The lease outlasts the test, so the member is never removed.
    let (mut cluster, worker) = cluster_with_worker(&["--lease", "60s"]);
    let (seed, address) = (http_address(&cluster, 0), cluster.address(worker).to_string());
    assert_contains(&get(seed, "/metrics").2, &["\ncoterie_members_unreachable 0\n"]);
    cluster.kill(worker);
    wait_until("the mark", || output(&cluster, "members").contains(" unreachable"));
    let member =
        format!("member {address} is unreachable; its removal waits for its lease or pause tolerance");
    let election = format!("election cron: {address} is first, but is unreachable");
    let group = format!("shard group jobs: 4 shards on 1 candidate; unreachable owner {address} (4 shards)");
    assert_contains(
        &output(&cluster, "doctor"),
        &[
            &format!("WARN  {member}\n      warning"),
            &format!("WARN  {election}\n      outage"),
            &format!("WARN  {group}\n      outage"),
        ],
    );
    assert_contains(
        &output(&cluster, "status"),
        &[&format!("{member} (WARNING)\n{election} (OUTAGE)\n{group} (OUTAGE)\n")],
    );
    assert_contains(
        &output(&cluster, "top"),
        &[
            "OUTAGE: election cron has an unreachable leader, and 1 more\n",
            " is unreachable, OUTAGE\n",
            &member,
        ],
    );
    for (command, lines) in
        [("members", 1), ("elections", 1), ("shards jobs", 2), ("shards jobs --owners", 4)]
    {
        let text = output(&cluster, command);
        assert_eq!(text.matches(" unreachable").count(), lines, "{text}");
    }
    let status: Value = serde_json::from_str(&output(&cluster, "status --format json")).unwrap();
    assert_eq!(status["unreachable"], json!([address]));
    assert_eq!(status["elections"][0]["active"], false);
    assert_eq!(status["shard_groups"][0]["unreachable_owners"], 1);
    for at in [seed, http_address(&cluster, 1)] {
        assert_eq!(json(at, "/v1/seeds")["unreachable"], json!([address]));
        assert_eq!(json(at, "/v1/shard-groups/jobs")["candidates"][0]["unreachable"], true);
    }
    assert_contains(
        &get(seed, "/metrics").2,
        &["\ncoterie_members_unreachable 1\n", "_election_leader_active{election=\"cron\"} 0\n"],
    );
}
