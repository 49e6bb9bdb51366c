//! `peer --state-dir`.

use std::fs;
use std::path::Path;

use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::exit_report::report_exit;
use coterie_common::wire::message::{ExitReport, ExitStatement, Witness};
use coterie_local_cluster::directory::seed_list_path;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::{add_peer, assert_lease_holds, assert_no_proof, explain, form, set_options};
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, TestCluster, run, wait_until};

pub(super) fn option(directory: &Path) -> String {
    format!("--state-dir={}", directory.display())
}

/// Waits until the peer has stored the statement of its last admission, and returns it.
pub(super) fn wait_for_statement(cluster: &TestCluster, peer: usize, directory: &Path) -> ExitStatement {
    let log = cluster.whole_log(peer);
    let joined = log.iter().rfind(|it| it.event == "JOINED").unwrap();
    let member = format!(" {} {} ", cluster.address(peer), joined.get("incarnation"));
    let mut statement = None;
    wait_until("the statement", || {
        let record = fs::read_to_string(directory.join("peer.lock")).unwrap();
        let line = record.lines().find(|line| line.contains(&member));
        statement = line.and_then(|line| line.splitn(3, ' ').nth(2)?.parse().ok());
        statement.is_some()
    });
    statement.unwrap()
}

pub(super) fn crash(cluster: &mut TestCluster, peer: usize, directory: &Path) {
    wait_for_statement(cluster, peer, directory);
    cluster.kill(peer);
}

pub(super) fn restart(cluster: &mut TestCluster, peer: usize, event: &str) {
    let mark = cluster.mark();
    cluster.start(peer);
    cluster.wait_for(event, mark, &[peer], |_, it| it.event == event);
}

#[test]
fn restarted_peer_replaces_its_predecessor_in_a_crash_loop() {
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let directory = files.path().join("new/state");
    let peer = add_peer(&mut cluster, &[&option(&directory)]);
    for _ in 0..3 {
        crash(&mut cluster, peer, &directory);
        restart(&mut cluster, peer, "ACTIVE");
    }
    let proof = format!("was proved by its successor {}", cluster.address(peer));
    wait_until("the history", || explain(&cluster, &["--since", "1h"]).matches(&proof).count() == 3);
}

#[test]
fn successor_at_another_address_ends_the_lease_and_has_the_registrations() {
    let (mut cluster, files) = (form(false), tempfile::tempdir().unwrap());
    let options = [&option(files.path()), "--http=0"];
    let first = add_peer(&mut cluster, &options);
    let body = r#"{"service":"web","port":80}"#;
    let (status, _, text) =
        http_request(http_address(&cluster, first), "PUT /v1/registrations/a HTTP/1.1", body);
    assert!(status < 300, "{text}");
    crash(&mut cluster, first, files.path());
    let second = add_peer(&mut cluster, &options);
    cluster.wait_for_death(0, cluster.address(first), &cluster.seeds());
    assert_eq!(get(http_address(&cluster, second), "/v1/registrations/a").0, 200);
}

#[test]
fn copied_directory_and_recreated_lock_prove_nothing() {
    let (mut cluster, files) = (form(false), tempfile::tempdir().unwrap());
    let [original, copy] = ["original", "copy"].map(|name| files.path().join(name));
    let first = add_peer(&mut cluster, &[&option(&original)]);
    let record = || fs::read_to_string(original.join("peer.lock")).unwrap();
    wait_until("the statement", || record().contains("\nexit "));
    cluster.pause(first);

    let seed = cluster.address(0).to_string();
    let refused = run(&["peer", "127.0.0.1:1", "--seeds", &seed, &option(&original)]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(
        refused.status.code() == Some(2) && error.contains("another peer uses this directory"),
        "{error}"
    );

    let record = record();
    fs::create_dir(&copy).unwrap();
    fs::remove_file(original.join("peer.lock")).unwrap();
    let registrations = format!("--registrations-file={}", files.path().join("other.json").display());
    for (directory, more) in [(&copy, "--tag=a=b"), (&original, &registrations)] {
        fs::write(directory.join("peer.lock"), &record).unwrap();
        add_peer(&mut cluster, &[&option(directory), more]);
    }
    let first = cluster.address(first);
    assert_lease_holds(&mut cluster, first);
}

#[tokio::test]
async fn only_the_signed_statement_of_the_current_run_ends_a_lease() {
    let (mut cluster, files) = (form(true), tempfile::tempdir().unwrap());
    let peer = add_peer(&mut cluster, &[&option(files.path())]);
    let earlier = wait_for_statement(&cluster, peer, files.path());
    cluster.stop(peer);
    restart(&mut cluster, peer, "ACTIVE");
    let current = wait_for_statement(&cluster, peer, files.path());
    cluster.pause(peer);

    let path = seed_list_path(cluster.path());
    let seeds = SeedList::parse(&path, &fs::read_to_string(&path).unwrap()).unwrap().seeds;
    let report =
        |statement| report_exit(&seeds, async { Some(ExitReport::new(statement, Witness::Supervisor)) });
    report(ExitStatement { proof: earlier.proof, ..current.clone() }).await;
    report(ExitStatement { proof: None, ..current.clone() }).await;
    report(earlier).await;
    let address = cluster.address(peer);
    assert_lease_holds(&mut cluster, address);
    report(current).await;
    cluster.wait_for_death(0, address, &cluster.seeds());
}

#[test]
fn foreign_lock_file_is_not_overwritten() {
    let files = tempfile::tempdir().unwrap();
    fs::write(files.path().join("peer.lock"), "notes").unwrap();
    let output = run(&["peer", "127.0.0.1:1", "--seeds", "127.0.0.1:2", &option(files.path())]);
    assert!(String::from_utf8(output.stderr).unwrap().contains("will not overwrite peer.lock"));
    assert_eq!(fs::read_to_string(files.path().join("peer.lock")).unwrap(), "notes");
}

/// After a rollback, 0.5.0 keeps the mark of an earlier command, and names the file without a prefix.
#[test]
fn mark_proves_nothing_for_a_record_of_the_last_release() {
    let (mut cluster, files) = (form(false), tempfile::tempdir().unwrap());
    let (record, mark) = (files.path().join("peer.lock"), files.path().join("command.lock"));
    let peer = add_peer(&mut cluster, &[&option(files.path()), "--", "sleep", "100"]);
    wait_until("the command", || fs::read_to_string(&record).unwrap().contains("\ncommand marked:"));
    crash(&mut cluster, peer, files.path());
    wait_until("the mark", || !fs::read(&mark).unwrap().is_empty());
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("marked:", "")).unwrap();
    set_options(&mut cluster, &[&option(files.path())]);
    cluster.start(peer);
    wait_until("the warning", || cluster.stderr().contains("the previous peer's command may still run"));
}

#[test]
fn successor_proves_the_end_of_a_wrapped_command_only_with_its_supervisor() {
    let (mut cluster, files) = (form(false), tempfile::tempdir().unwrap());
    let (directory, started) = (files.path().join("state"), files.path().join("pid"));
    let daemon = format!(
        "setsid sh -c \"echo $PPID \\$\\$ > {}; exec sleep 100\" & exec sleep 100",
        started.display()
    );
    // Returns the IDs of the supervisor and the daemon.
    let take_ids = || {
        wait_until("the daemon", || fs::read_to_string(&started).is_ok_and(|it| it.ends_with('\n')));
        let text = fs::read_to_string(&started).unwrap();
        fs::remove_file(&started).unwrap();
        Vec::from_iter(text.split_whitespace().map(|id| Pid::from_raw(id.parse().unwrap()).unwrap()))
    };
    let peer = add_peer(&mut cluster, &[&option(&directory), "--", "sh", "-c", &daemon]);
    let first = take_ids();
    crash(&mut cluster, peer, &directory);
    restart(&mut cluster, peer, "ACTIVE");
    assert!(test_kill_process(first[1]).is_err());
    let [supervisor, survivor] = take_ids()[..] else { panic!("the daemon writes two IDs") };
    wait_until("the first replacement", || explain(&cluster, &["--since", "1h"]).contains("was proved"));
    let seeds = cluster.seeds();
    cluster.wait("every seed to apply it", 0, |events| {
        let joins = |seed| events.iter().filter(|(at, it)| *at == seed && it.event == "REGISTERED").count();
        seeds.iter().all(|seed| joins(*seed) == 2)
    });
    cluster.seen.clear();
    wait_for_statement(&cluster, peer, &directory);
    // The paused peer cannot take the place of its supervisor.
    cluster.pause(peer);
    kill_process(supervisor, Signal::KILL).unwrap();
    cluster.kill(peer);
    set_options(&mut cluster, &[&option(&directory)]);
    cluster.start(peer);
    cluster.wait("a withheld join", 0, |events| {
        events.iter().any(|(_, it)| it.event == "REGISTER_VOTE" && it.get("reason").starts_with("promised"))
    });
    kill_process(survivor, Signal::KILL).unwrap();
    assert_no_proof(&mut cluster);
    wait_until("the warning", || cluster.stderr().contains("the previous peer's command may still run"));
}
