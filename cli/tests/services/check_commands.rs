//! The output and the processes of a health check's command.

use rustix::process::{Pid, Signal, kill_process};

use super::checks::{OFTEN, has_ended, wait_for_reason};
use super::{add_peer, seeds, wait_for_health};
use crate::common::{TestCluster, wait_until};

/// Adds a peer whose service `web` has the check `command`, which runs in the cluster's directory.
fn check(cluster: &mut TestCluster, command: &str, options: &[&str]) -> usize {
    let check = format!("--health-check=cmd:cd {}; {command}", cluster.path().display());
    add_peer(cluster, &[&["--service=web:9", &check], options].concat())
}

fn read(cluster: &TestCluster, file: &str) -> String {
    std::fs::read_to_string(cluster.path().join(file)).unwrap_or_default()
}

#[test]
fn failure_has_the_status_and_the_output() {
    let mut cluster = seeds(1, &[]);
    for (command, reason) in [
        ("cat; exit 3", "the command failed (exit status: 3)\""),
        ("echo a; echo b; exit 3", "the command failed (exit status: 3): a b\""),
        ("echo a; echo b >&2; exit 3", "the command failed (exit status: 3): b\""),
        ("kill -s KILL $$", "the command failed (signal: 9 (SIGKILL))\""),
    ] {
        let peer = check(&mut cluster, command, &["--health-timeout=20s"]);
        wait_for_reason(&mut cluster, peer, "CHECK_FAILED", reason);
    }
}

#[test]
fn long_output_and_background_process_do_not_fail_the_check() {
    let mut cluster = seeds(1, &[]);
    check(&mut cluster, "sleep 600 & head -c 1000000 /dev/zero", &["--health-timeout=20s"]);
    wait_for_health(&cluster, "web", true);
}

#[test]
fn endless_output_does_not_defeat_the_timeout() {
    let mut cluster = seeds(1, &[]);
    let peer = check(&mut cluster, "yes", &["--health-timeout=200ms"]);
    wait_for_reason(&mut cluster, peer, "CHECK_FAILED", "the command was killed after 200ms");
}

/// Starts a daemon without any of the check's descriptors, and waits until that has written its ID to `ids`.
const DAEMON: &str = "echo $(setsid sh -c 'echo $$; exec sleep 600 >&- 2>&-' &) >> ids";

#[test]
fn no_run_leaves_a_process() {
    for (rest, timeout) in [
        ("true", "20s"),
        ("false", "20s"),
        ("timeout 600 sh -c 'echo $$ >> ids; exec sleep 600'; :", "300ms"),
    ] {
        let mut cluster = seeds(1, &[]);
        check(
            &mut cluster,
            &format!("{DAEMON}; {rest}"),
            &["--health-interval=20ms", "--health-timeout", timeout],
        );
        wait_until("several runs", || read(&cluster, "ids").lines().count() > 4);
        let ids = read(&cluster, "ids");
        wait_until("the end of their processes", || ids.lines().all(has_ended));
    }
}

#[test]
fn daemon_of_a_running_check_ends_when_its_peer_is_killed() {
    let mut cluster = seeds(1, &[]);
    let peer = check(&mut cluster, &format!("{DAEMON}; sleep 600"), &["--health-timeout=1h"]);
    wait_until("the daemon", || read(&cluster, "ids").ends_with('\n'));
    assert!(!has_ended(read(&cluster, "ids").trim()));
    cluster.kill(peer);
    wait_until("its end", || has_ended(read(&cluster, "ids").trim()));
}

#[test]
fn death_of_a_supervisor_fails_one_run_and_ends_its_group() {
    let mut cluster = seeds(1, &[]);
    let peer = check(&mut cluster, "test -e ids || { sleep 600 & echo $PPID $$ $! > ids; wait; }", &OFTEN);
    wait_until("the run", || read(&cluster, "ids").ends_with('\n'));
    let ids = read(&cluster, "ids");
    kill_process(Pid::from_raw(ids.split(' ').next().unwrap().parse().unwrap()).unwrap(), Signal::KILL)
        .unwrap();
    wait_for_reason(&mut cluster, peer, "CHECK_FAILED", "its supervisor has died");
    wait_until("the end of the group", || ids.split_whitespace().all(has_ended));
    wait_for_health(&cluster, "web", true);
}
