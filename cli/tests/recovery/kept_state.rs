//! What a node keeps over a crash without any option.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use serde_json::json;

use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, command, wait_until};
use crate::registrations::register;

/// The index of the first peer of a cluster with one seed.
const PEER: usize = 1;

/// Runs a command in the cluster's directory until it succeeds.
fn run_in(cluster: &TestCluster, args: &[&str]) -> Output {
    let run = || command().current_dir(cluster.path()).args(args).output().unwrap();
    let mut output = None;
    wait_until(&format!("{args:?}"), || output.insert(run()).status.success());
    output.unwrap()
}

/// Drains the peer or undoes that, and returns the command's stderr.
fn drain(cluster: &TestCluster, options: &[&str]) -> String {
    let address = cluster.address(PEER).to_string();
    String::from_utf8(run_in(cluster, &[&["drain", &address], options].concat()).stderr).unwrap()
}

/// Waits until the peer has published its service, and returns whether it has done so as a draining member.
fn is_draining(cluster: &TestCluster) -> bool {
    let list = |args: &[&str]| String::from_utf8(run_in(cluster, args).stdout).unwrap();
    wait_until("the service", || list(&["services"]).contains("web"));
    list(&["members"]).contains("draining")
}

fn crash_and_restart(cluster: &mut TestCluster) {
    let mark = cluster.mark();
    cluster.kill(PEER);
    cluster.start(PEER);
    cluster.wait_for("the join", mark, &[PEER], |_, event| event.event == "JOINED");
    cluster.wait_for_first_view(PEER);
}

fn state_dir(cluster: &TestCluster) -> PathBuf {
    cluster.cluster.directory.state_path(cluster.address(PEER))
}

#[test]
fn drain_lasts_through_crashes_until_it_is_undone() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    cluster.cluster.layout.peer_args.push("--service=web:80".to_owned());
    cluster.add_peer();
    assert_eq!(drain(&cluster, &["--reason", "new disk"]), "");
    for _ in 0..2 {
        crash_and_restart(&mut cluster);
        assert!(is_draining(&cluster));
    }
    assert!(String::from_utf8(run_in(&cluster, &["members"]).stdout).unwrap().contains("new disk"));
    assert_eq!(drain(&cluster, &["--undo"]), "");
    crash_and_restart(&mut cluster);
    assert!(!is_draining(&cluster));
}

#[cfg(unix)]
#[test]
fn drain_of_a_stop_ends_with_the_process() {
    let options = ["--service=web:80", "--drain-time=60s", "--", "sleep", "600"];
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &options);
    cluster.cluster.nodes[PEER].process.as_mut().unwrap().terminate();
    wait_until("the drain", || is_draining(&cluster));
    crash_and_restart(&mut cluster);
    assert!(!is_draining(&cluster));
}

#[test]
fn registration_follows_the_peer_to_a_new_address() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0"]);
    register(http_address(&cluster, PEER), "a", &json!({"service": "web"}));
    crash_and_restart(&mut cluster);
    assert_eq!(get(http_address(&cluster, PEER), "/v1/registrations/a").0, 200);

    let former = cluster.path().join(format!("data/peer_192.0.2.7_{}", cluster.address(PEER).port()));
    fs::rename(state_dir(&cluster), &former).unwrap();
    crash_and_restart(&mut cluster);
    assert_eq!(get(http_address(&cluster, PEER), "/v1/registrations/a").0, 200);
    assert!(!former.exists());
}

#[test]
fn drain_over_http_lasts_unless_the_request_declines_that() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0", "--service=web:80"]);
    for (query, lasts) in [("?persist=false", false), ("", true)] {
        let answer =
            http_request(http_address(&cluster, PEER), &format!("PUT /v1/drain{query} HTTP/1.1"), "");
        assert_eq!(answer.0, 204, "{answer:?}");
        crash_and_restart(&mut cluster);
        assert_eq!(is_draining(&cluster), lasts);
    }
}

#[test]
fn peer_without_a_directory_says_that_its_drain_is_not_kept() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--state-dir=none", "--service=web:80"]);
    assert!(drain(&cluster, &[]).contains("returns to service when it restarts"));
    crash_and_restart(&mut cluster);
    assert!(!is_draining(&cluster));
    assert!(!state_dir(&cluster).exists() && !cluster.path().join("none").exists());
}

/// Modes do not stop root, so a directory takes the place of a file. `deploy/tests/mounts` has real read-only and full disks.
#[test]
fn peer_starts_on_an_unwritable_directory_and_uses_what_is_there() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &["--http=0"]);
    register(http_address(&cluster, PEER), "a", &json!({"service": "web"}));
    drain(&cluster, &[]);
    let lock = state_dir(&cluster).join("registrations.json.lock");
    fs::remove_file(&lock).and_then(|()| fs::create_dir(&lock)).unwrap();
    crash_and_restart(&mut cluster);
    assert!(is_draining(&cluster));
    register(http_address(&cluster, PEER), "b", &json!({"service": "db"}));
    assert!(drain(&cluster, &["--undo"]).contains("drains again when it restarts"));
    wait_until("the seeds' report", || {
        let report = command().current_dir(cluster.path()).arg("doctor").output().unwrap().stdout;
        String::from_utf8(report).unwrap().contains("cannot write its state directory")
    });

    cluster.kill(PEER);
    fs::remove_dir_all(state_dir(&cluster)).and_then(|()| fs::write(state_dir(&cluster), "")).unwrap();
    cluster.start(PEER);
    crash_and_restart(&mut cluster);
    let answer = http_request(http_address(&cluster, PEER), "PUT /v1/drain HTTP/1.1", "");
    assert_eq!(answer.0, 204, "{answer:?}");
}

#[cfg(unix)]
#[test]
fn hooks_of_a_seed_and_a_peer_run_for_a_death_during_their_restart() {
    let mut cluster = TestCluster::form_with_long_timeouts(3, 2, &[]);
    let (seed, [peer, victim]) = (0, cluster.peers().try_into().unwrap());
    cluster.cluster.layout.seed_args.push("--on-death=cat >>seed-deaths".to_owned());
    cluster.cluster.layout.peer_args.push("--on-death=cat >>peer-deaths".to_owned());
    let directories = [cluster.data_dir(seed), cluster.cluster.directory.state_path(cluster.address(peer))];
    for (node, directory) in [seed, peer].into_iter().zip(directories) {
        cluster.stop(node);
        cluster.start(node);
        wait_until("the checkpoint", || directory.join("on-death").exists());
    }
    let mark = cluster.mark();
    for node in [seed, peer, victim] {
        cluster.kill(node);
    }
    cluster.wait_for_death(mark, cluster.address(victim), &[1, 2]);
    for (node, file) in [(seed, "seed-deaths"), (peer, "peer-deaths")] {
        cluster.start(node);
        let deaths = || fs::read_to_string(cluster.path().join(file)).unwrap_or_default();
        wait_until(file, || deaths().contains(&format!(r#""address":"{}""#, cluster.address(victim))));
    }
}

#[cfg(unix)]
#[test]
fn hook_runs_while_its_checkpoint_cannot_be_written() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 2, &[]);
    cluster.restart_seed(
        &[&LONG_TIMEOUTS[..], &["--on-death=cat >>deaths", "--on-death-file=gone/file"]].concat(),
    );
    wait_until("the warning", || cluster.stderr().contains("--on-death-file is failing"));
    for victim in cluster.peers() {
        cluster.kill(victim);
        let deaths = || fs::read_to_string(cluster.path().join("deaths")).unwrap_or_default();
        wait_until("the hook", || deaths().contains(&format!(r#""address":"{}""#, cluster.address(victim))));
    }
    fs::create_dir(cluster.path().join("gone")).unwrap();
    wait_until("the checkpoint", || cluster.path().join("gone/file").exists());
}

/// The second death happens while the command for the first still runs. The seed is gone when the peer reads it.
#[cfg(unix)]
#[test]
fn peer_reports_that_it_cannot_read_a_death() {
    let mut cluster = TestCluster::form_with_long_timeouts(1, 2, &[]);
    let (victims, directory) = (cluster.peers(), cluster.path().to_owned());
    let hook = "--on-death=touch started; until [ -e go ]; do sleep 0.05; done";
    cluster.cluster.layout.peer_args.push(hook.to_owned());
    let peer = cluster.add_peer();
    let checkpoint = cluster.cluster.directory.state_path(cluster.address(peer)).join("on-death");
    wait_until("the checkpoint", || checkpoint.exists());
    for victim in victims {
        let mark = cluster.mark();
        cluster.kill(victim);
        cluster.wait_for_death(mark, cluster.address(victim), &[peer]);
        wait_until("the hook", || directory.join("started").exists());
    }
    cluster.kill(0);
    fs::write(directory.join("go"), "").unwrap();
    wait_until("the report", || cluster.stderr().contains("later deaths stay queued"));
}
