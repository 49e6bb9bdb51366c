//! Which ends of a `coterie lead` command the seeds show as an outage.

use rustix::process::Signal;

use super::{Wrapper, form};
use crate::common::wait_until;
use crate::http::candidates::failures::observe;

#[test]
fn only_a_command_that_fails_by_itself_stops_the_election() {
    let cluster = form(&[]);
    for (script, status, is_outage) in [("exit 3", 3, true), ("true", 0, false), ("kill -9 $$", 137, true)] {
        assert_eq!(Wrapper::start(&cluster, &[], &["sh", "-c", script]).status(), Some(status));
        assert_eq!(observe(&cluster).1.stopped_elections == ["jobs"], is_outage, "{script}");
    }
    let mut wrapper = Wrapper::start(&cluster, &[], &["sh", "-c", "echo started; exec sleep 100"]);
    wrapper.wait_for("stdout", "started");
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.status(), Some(143));
    assert!(observe(&cluster).1.stopped_elections.is_empty());
}

#[test]
fn check_that_keeps_failing_delays_the_next_campaign() {
    let cluster = form(&[]);
    let check = ["--health-check", "cmd:false", "--health-fall", "1", "--health-start-period", "1ms"];
    let mut wrapper = Wrapper::start(&cluster, &check, &["sleep", "100"]);
    wrapper.wait_for("stderr", "campaigning again in 1s");
    wrapper.wait_for("stderr", "campaigning again in 2s");
    wait_until("the outage", || observe(&cluster).1.stopped_elections == ["jobs"]);
    wrapper.signal(Signal::TERM);
    wrapper.status();
}
