//! Released kinds and keys of problems, keys of warnings, and exit statuses of `doctor`.

use std::path::Path;

use serde_json::Value;

use super::team::run;
use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, Observed, TestCluster, command, manifest, wait_until};

/// The subjects of the checks that depend on the host of the test.
const HOST_CHECKS: [&str; 3] = ["open-file limit is", "ICMP", "ephemeral range"];

/// Returns the exit status that `doctor` has in `directory` if the checks of the host pass.
fn doctor_status(directory: &Path, arguments: &[&str]) -> i32 {
    let output = command().arg("doctor").args(arguments).current_dir(directory).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let failures: Vec<&str> = text.lines().filter(|line| line.starts_with("FAIL")).collect();
    let is_of_host = |line: &&str| HOST_CHECKS.iter().any(|subject| line.contains(subject));
    let status = output.status.code().unwrap();
    if status == 1 && !failures.is_empty() && failures.iter().all(is_of_host) { 0 } else { status }
}

/// Waits until `doctor` has its released exit status in this `situation`. On a loaded host, a seed can have a passing
/// warning.
fn add_doctor(observed: &mut Observed, directory: &Path, arguments: &[&str], situation: &str) {
    let released = manifest::entries("problems.txt", "doctor ");
    wait_until(&format!("the released exit status of doctor {situation}"), || {
        let entry = format!("doctor {} {situation}", doctor_status(directory, arguments));
        observed.add(entry.clone());
        released.contains(&entry)
    });
}

/// Records the list of problems at `node` until it has all these `kinds` at once.
fn add_problems(observed: &mut Observed, cluster: &TestCluster, node: usize, kinds: &[&str]) {
    wait_until(&format!("the problems {kinds:?}"), || {
        let list: Value = get(http_address(cluster, node), "/v1/problems").2.parse().unwrap();
        observed.add_json("/v1/problems", &list);
        let problems = list["problems"].as_array().map_or(&[][..], Vec::as_slice);
        for problem in problems {
            let fields = ["kind", "severity", "subject"].map(|key| problem[key].as_str().unwrap());
            observed.add(format!("listed {}", fields.join(" ")));
        }
        kinds.iter().all(|kind| problems.iter().any(|problem| problem["kind"] == *kind))
    });
}

/// Records the keys of the first seed's warnings until one ends with `end`.
fn add_warnings(observed: &mut Observed, cluster: &TestCluster, end: &str) {
    wait_until(&format!("the warning {end:?}"), || {
        let output = run(cluster, &format!("status --format json --seed {}", cluster.address(0)));
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut has_it = false;
        for warning in status["health_warnings"].as_array().into_iter().flatten() {
            let (key, _detail) = warning["what"].as_str().unwrap().split_once(": ").unwrap();
            let hide_address = |key: String, seed| key.replace(&cluster.address(seed).to_string(), "ADDRESS");
            observed
                .add(format!("warning {}", cluster.seeds().into_iter().fold(key.to_owned(), hide_address)));
            has_it |= key.ends_with(end);
        }
        has_it
    });
}

/// Records the labels of the metric, which has a series for each kind.
fn add_kinds(observed: &mut Observed, cluster: &TestCluster) {
    wait_until("the metric of the problems", || {
        let text = get(http_address(cluster, 0), "/metrics").2;
        for series in text.lines().filter(|line| line.starts_with("coterie_problems{")) {
            let label = |name| series.split_once(&format!("{name}=\"")).unwrap().1.split('"').next().unwrap();
            observed.add(format!("kind {} {}", label("kind"), label("severity")));
        }
        text.contains("\ncoterie_problems{")
    });
}

fn prepare(seeds: usize, peers: usize, seed_options: &[&str], peer_options: &[&str]) -> TestCluster {
    let [seed_options, peer_options] =
        [seed_options, peer_options].map(|own| [&["--http=0"], own, &LONG_TIMEOUTS].concat());
    TestCluster::prepare(seeds, peers, &seed_options, &peer_options)
}

/// Starts the first of three seeds alone, then the rest. Changes one seed's settings, and stops one seed after another.
fn add_failing_seeds(observed: &mut Observed) {
    const PEER: usize = 3;
    let mut cluster = prepare(3, 1, &[], &["--messages=0"]);
    let directory = cluster.path().to_owned();
    cluster.start(0);
    add_warnings(observed, &cluster, "not in a cluster yet");
    add_doctor(
        observed,
        &directory,
        &["--seed", &cluster.address(0).to_string()],
        "with a seed in no cluster",
    );
    cluster.stop(0);
    cluster.start_all();
    add_kinds(observed, &cluster);
    add_doctor(observed, &directory, &[], "with a healthy cluster");
    std::fs::write(directory.join("short.txt"), format!("{}\n{}", cluster.address(0), cluster.address(1)))
        .unwrap();
    add_doctor(observed, &directory, &["--config", "short.txt"], "with a seed list that lacks a seed");

    cluster.restart_seed(&["--http=0", "--failure-timeout=5s"]);
    add_problems(observed, &cluster, 0, &["settings_differ"]);
    add_doctor(observed, &directory, &[], "with seeds that differ in a setting");
    cluster.stop(2);
    add_problems(observed, &cluster, 0, &["seed_unavailable", "no_fault_tolerance"]);
    add_warnings(observed, &cluster, "is not connected");
    add_doctor(observed, &directory, &[], "with one stopped seed");
    cluster.stop(1);
    add_problems(observed, &cluster, 0, &["no_quorum"]);
    add_warnings(observed, &cluster, "cannot commit changes");
    add_doctor(observed, &directory, &[], "without a quorum");
    cluster.stop(0);
    add_problems(observed, &cluster, PEER, &["no_seed"]);
    add_doctor(observed, &directory, &[], "without a running seed");
}

/// One peer has a failing hook and a drain. The other holds all the work and is killed, so the seed waits for its lease.
fn add_failing_members(observed: &mut Observed) {
    let mut cluster = prepare(
        1,
        1,
        &["--lease=60s"],
        &["--messages=0", "--service=web:80", "--campaign=cron", "--shard-group=jobs:1"],
    );
    cluster.start_all();
    cluster.wait_for_all("LEADING", &[1]);
    cluster.wait_for_all("SHARDS_GRANTED", &[1]);
    cluster.cluster.layout.peer_args = ["--messages=0", "--on-event=false"].map(str::to_owned).into();
    let other = cluster.add_peer();
    wait_until("the drain", || run(&cluster, &format!("drain {}", cluster.address(other))).status.success());
    cluster.kill(1);
    let outages = ["service_unavailable", "election_blocked", "shards_blocked"];
    let others = ["member_unreachable", "member_warning", "drain", "single_seed"];
    add_problems(observed, &cluster, 0, &[&outages[..], &others].concat());
    add_doctor(observed, cluster.path(), &[], "with outages of the work and a member's warning");
}

/// Of a seed's warnings, only that about its certificate does not fail `doctor`.
fn add_seed_warnings(observed: &mut Observed) {
    let mut cluster = prepare(1, 1, &["--on-event=false"], &["--messages=0"]);
    cluster.start_all();
    add_problems(observed, &cluster, 0, &["seed_warning"]);
    add_warnings(observed, &cluster, "is failing");
    add_doctor(observed, cluster.path(), &[], "with a seed's failing hook");
    let [certificate, key] = ["certificate", "key"].map(|it| manifest::record(&format!("expired-{it}.pem")));
    let [certificate, key] = [&certificate, &key].map(|path| path.to_str().unwrap());
    cluster.restart_seed(&["--http=0", "--http-cert", certificate, "--http-key", key]);
    add_warnings(observed, &cluster, "needs renewal");
    add_doctor(observed, cluster.path(), &[], "with a certificate that needs renewal");
}

#[test]
fn released_reports_of_problems_are_produced() {
    let mut observed = Observed::default();
    add_doctor(&mut observed, tempfile::tempdir().unwrap().path(), &[], "without a seed list");
    add_failing_seeds(&mut observed);
    add_failing_members(&mut observed);
    add_seed_warnings(&mut observed);
    observed.assert_covers("problems.txt", "");
}
