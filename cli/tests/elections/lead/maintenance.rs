//! `coterie lead` with `coterie drain`, a health check, a kill mode and a monitoring port.

use std::fs::File;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use rustix::process::Signal;

use super::{Wrapper, form, operate};
use crate::common::http::{get, http_address, http_request};
use crate::common::{ClusterLogs, run, wait_until};
use crate::services::wrapped::WORKER;

#[test]
fn drain_moves_the_leadership_only_on_request_and_after_the_work() {
    let cluster = form(&[]);
    let mut first =
        Wrapper::serve(&cluster, &["--tag", "name=first", "--grace", "10m"], "trap 'echo got TERM' TERM");
    let run = first.wait_for_run(0);
    let second = Wrapper::serve(&cluster, &["--tag", "name=second"], "");
    let mut third = Wrapper::serve(&cluster, &[], &run.overlap_check());
    for (name, state) in [("first", "leading"), ("second", "waiting")] {
        let expected = format!("leaves these campaigns alone: jobs ({state}); --resign");
        wait_until(&expected, || operate(&cluster, &["drain", name]).1.contains(&expected));
    }
    assert!(!first.read("stdout").contains("got TERM"));

    assert_eq!(operate(&cluster, &["drain", "second", "--resign"]).2, Some(0));
    let (_, error, code) = operate(&cluster, &["drain", "first", "--resign", "--timeout", "200ms"]);
    assert!(
        code == Some(1) && error.contains("still leads jobs: its work has not stopped within 200ms"),
        "{error}"
    );
    first.wait_for("stdout", "got TERM");
    first.type_line("0");
    run.kill_grandchild();
    third.wait_for_run(0);
    assert!(!third.read("stdout").contains("overlap"));
    let (report, _, code) = operate(&cluster, &["drain", "first", "--resign"]);
    assert_eq!(code, Some(0), "{report}");

    third.type_line("0");
    assert_eq!(third.status(), Some(0));
    assert_eq!(operate(&cluster, &["elections", "--linearizable"]).0, "no election has a leader\n");
    assert_eq!((first.runs().len(), second.runs().len()), (1, 0));
    assert_eq!(operate(&cluster, &["drain", "first", "--undo"]).2, Some(0));
    assert!(first.wait_for_run(1).token > run.token);
}

#[test]
fn drain_obeys_the_setting_of_the_wrapper() {
    let cluster = form(&[]);
    let wrapper = Wrapper::serve(&cluster, &["--tag", "name=a", "--accept-changes-from", "nowhere"], "");
    wrapper.wait_for_run(0);
    let (_, error, code) = operate(&cluster, &["drain", "a"]);
    assert!(code == Some(1) && error.contains("--accept-changes-from nowhere"), "{error}");
}

#[test]
fn lost_lease_kills_a_drained_command_in_its_grace_time() {
    let mut cluster = form(&super::LEASE);
    let wrapper =
        Wrapper::serve(&cluster, &["--tag", "name=a", "--grace", "10m"], "trap 'echo got TERM' TERM");
    let run = wrapper.wait_for_run(0);
    assert_eq!(operate(&cluster, &["drain", "a", "--resign", "--timeout", "1ms"]).2, Some(1));
    wrapper.wait_for("stdout", "got TERM");
    cluster.kill(0);
    wait_until("the group to die", || run.is_dead());
    wrapper.wait_for("stderr", "(lease_lapsed)");
}

#[test]
fn history_blames_the_seeds_for_the_lost_lease_of_a_command() {
    let mut cluster = form(&super::LEASE);
    let wrapper = Wrapper::serve(&cluster, &[], "");
    wrapper.wait_for_run(0);
    cluster.kill(0);
    wrapper.wait_for("stderr", "(lease_lapsed)");
    cluster.start(0);
    wait_until("the cause", || {
        operate(&cluster, &["explain", "--election", "jobs"])
            .0
            .contains("so the lease ended and the work stopped")
    });
}

#[test]
fn failed_check_hands_over_to_the_next_candidate() {
    let cluster = form(&[]);
    let check = ["--health-check", "cmd:test ! -e hung && echo >> passes", "--health-interval", "20ms"];
    let options =
        [&check[..], &["--health-timeout", "20s", "--health-start-period", "1h", "--grace", "100ms"]]
            .concat();
    let mut first = Wrapper::serve(&cluster, &options, "");
    let run = first.wait_for_run(0);
    let mut second = Wrapper::serve(&cluster, &[], &run.overlap_check());
    wait_until("ten passed checks", || first.read("passes").len() >= 10);
    assert!(!run.is_dead());
    File::create(first.files.path().join("hung")).unwrap();
    second.wait_for_run(0);
    assert!(!second.read("stdout").contains("overlap"));
    first.wait_for("stderr", "its health check failed: the command failed (exit status: 1)");

    // The start period of the next run hides the failures.
    second.type_line("0");
    first.wait_for_run(1);
    first.type_line("5");
    assert_eq!(first.status(), Some(5));
}

#[test]
fn command_that_never_passes_its_check_is_stopped() {
    let cluster = form(&[]);
    let options = [
        "--health-check",
        "cmd:false",
        "--health-interval",
        "20ms",
        "--health-start-period",
        "100ms",
        "--exit-on-loss",
    ];
    let mut wrapper = Wrapper::start(&cluster, &options, &["sh", "-c", "kill -STOP $$; sleep 100"]);
    assert_eq!(wrapper.status(), Some(1));
    let stderr = wrapper.read("stderr");
    assert!(
        stderr.contains("resigned from jobs, because the health check failed") && !stderr.contains("killing"),
        "{stderr}"
    );
    let output = run(&["lead", "jobs", "--health-check", "http:/up", "--", "true"]);
    assert!(
        output.status.code() == Some(2)
            && String::from_utf8_lossy(&output.stderr).contains("no advertised address")
    );
}

#[test]
fn mixed_kill_mode_spares_the_workers_and_the_monitor_shows_the_leadership() {
    let cluster = form(&[]);
    let wrapper =
        Wrapper::serve(&cluster, &["--kill-mode", "mixed", "--grace", "10m", "--http-monitor", "0"], WORKER);
    wrapper.wait_for_run(0);
    let log = wrapper.read("log");
    let monitor = log
        .split_whitespace()
        .find_map(|word| word.strip_prefix("http_monitor="))
        .expect(&log)
        .parse()
        .unwrap();
    assert!(get(monitor, "/metrics").2.contains("{election=\"jobs\"} 1\n"));
    wait_until("readiness", || get(monitor, "/ready").0 == 200);
    wrapper.signal(Signal::TERM);
    wrapper.wait_for("stdout", "got TERM");
    File::create(wrapper.files.path().join("done")).unwrap();
    wrapper.wait_for("stdout", "worker finished");
}

#[test]
fn drain_that_commits_late_still_moves_the_leadership() {
    let mut cluster = form(&[]);
    cluster.cluster.layout.peer_args =
        ["--messages", "0", "--campaign", "jobs", "--http", "0"].map(String::from).into();
    let peer = cluster.add_peer();
    cluster.wait_for_all("LEADING", &[peer]);
    cluster.kill(0);
    let (status, _, body) =
        http_request(http_address(&cluster, peer), "PUT /v1/drain?resign=true HTTP/1.1", "");
    assert!(status == 503 && body.contains("keeps trying"), "{status}: {body}");
    cluster.start(0);
    cluster.wait_for_all("LEADERSHIP_ENDED", &[peer]);
}

#[test]
fn workers_that_outlive_the_command_end_with_the_lease_or_a_second_interrupt() {
    let mut cluster = form(&super::LEASE);
    let stop = |cluster: &_| {
        let wrapper = Wrapper::serve(cluster, &["--grace", "10m"], "");
        let run = wrapper.wait_for_run(0);
        wrapper.signal(Signal::TERM);
        wait_until("the command to exit", || super::state(run.shell).is_none());
        assert!(!run.is_dead());
        (wrapper, run)
    };
    let (mut wrapper, run) = stop(&cluster);
    // The wrapper forwards an interrupt until its supervisor has reported the command's exit.
    let mut next_at = Duration::ZERO;
    wait_until("the workers to be killed", || {
        let (is_dead, now) = (run.is_dead(), time_including_suspend());
        if !is_dead && now >= next_at {
            wrapper.signal(Signal::INT);
            next_at = now + Duration::from_secs(2);
        }
        is_dead
    });
    assert_eq!(wrapper.status(), Some(143));

    let (wrapper, run) = stop(&cluster);
    cluster.kill(0);
    wait_until("the group to die", || run.is_dead());
    wrapper.wait_for("stderr", "(lease_lapsed)");
}
