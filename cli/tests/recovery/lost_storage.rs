//! Files that are deleted while their node runs.

use std::fs;
use std::path::Path;

use crate::common::backup::{epoch_in, save};
use crate::common::http::{http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, command, wait_until};

/// Runs a command in the cluster's directory. Returns whether it has succeeded, and its output.
fn run_in(cluster: &TestCluster, args: &[&str]) -> (bool, String) {
    let output = command().current_dir(cluster.path()).args(args).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

/// Follows "A running seed's store is gone" in `docs/operate/recovery.md`.
#[test]
fn seeds_report_their_deleted_stores_and_are_replaced_without_a_loss() {
    let mut cluster = TestCluster::form_secure(3, 1);
    let before = epoch_in(&run_in(&cluster, &["status"]).1);
    for seed in cluster.seeds() {
        // The seed may write a file while the directory is emptied.
        wait_until("the deletion", || fs::remove_dir_all(cluster.data_dir(seed)).is_ok());
    }
    wait_until("a failure for each seed", || {
        let (is_ok, report) = run_in(&cluster, &["doctor"]);
        let is_reported =
            |seed| report.contains(&format!("{}/log.redb was deleted", cluster.data_dir(seed).display()));
        !is_ok && report.contains("coterie backup save") && cluster.seeds().into_iter().all(is_reported)
    });
    wait_until("the log line", || cluster.stderr().contains("this seed's store is gone"));
    save(&cluster);
    for seed in cluster.seeds() {
        let [lost, other] = [seed, (seed + 1) % 3].map(|seed| cluster.address(seed).to_string());
        cluster.stop(seed);
        wait_until("the replacement", || run_in(&cluster, &["seed-replace", &lost, "--seed", &other]).0);
        cluster.start(seed);
        wait_until("three voters", || {
            let (is_ok, status) = run_in(&cluster, &["status", "--seed", &lost]);
            is_ok && status.contains("3 of 3 voters") && run_in(&cluster, &["seed", "--check", &lost]).0
        });
    }
    let (_, report) = run_in(&cluster, &["doctor"]);
    assert!(!report.contains("store is gone"), "{report}");
    assert!(epoch_in(&run_in(&cluster, &["status"]).1) >= before);
    assert!(run_in(&cluster, &["members"]).1.contains("1 members"));
}

#[test]
fn peer_reports_its_deleted_directory_and_writes_its_files_again() {
    let files = tempfile::tempdir().unwrap();
    let state = files.path().join("state");
    let (registrations, checkpoint) = (state.join("registrations.json"), state.join("fenced"));
    let options = ["--state-dir", text(&state), "--on-death", "true", "--on-death-file", text(&checkpoint)];
    let cluster = TestCluster::form(1, 1, &[&["--messages", "0", "--http", "0"], &options[..]].concat());
    let http = http_address(&cluster, cluster.peers()[0]);
    let answer =
        http_request(http, "PUT /v1/registrations/web HTTP/1.1", r#"{"service": "web", "port": 80}"#);
    assert!((200..300).contains(&answer.0), "{answer:?}");
    let are_saved =
        || fs::read_to_string(&registrations).is_ok_and(|it| it.contains("\"web\"")) && checkpoint.exists();
    wait_until("both files", are_saved);

    fs::rename(&state, files.path().join("moved")).unwrap();
    for warning in
        ["state directory is gone", "the registrations are not saved", "--on-death-file is failing"]
    {
        wait_until(warning, || cluster.stderr().contains(warning));
    }
    wait_until("the seeds' report", || run_in(&cluster, &["doctor"]).1.contains("state directory is gone"));
    fs::create_dir(&state).unwrap();
    wait_until("both files again", are_saved);
    wait_until("the end of a warning", || {
        cluster.stderr().contains("the registrations are not saved: cleared")
    });
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
