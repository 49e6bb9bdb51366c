//! The supervisor as the witness of a killed `coterie lead`.

use coterie_common::Address;
use rustix::process::{Signal, kill_process};

use super::Wrapper;
use crate::common::{ClusterLogs, TestCluster, wait_for_success, wait_until};
use crate::exits::{assert_lease_holds, explain, form};

fn serve(cluster: &TestCluster, setup: &str) -> Wrapper {
    let token = format!("--token-file={}", cluster.path().join("join.token").display());
    let is_secure = cluster.cluster.nodes[0].record.key.is_some();
    let wrapper = Wrapper::serve(cluster, &[if is_secure { &token } else { "--tag=a=b" }], setup);
    wrapper.wait_for("log", "ACTIVE");
    wrapper
}

fn address_of(wrapper: &Wrapper) -> Address {
    wrapper.read("log").split_whitespace().find_map(|it| it.strip_prefix("address=")?.parse().ok()).unwrap()
}

#[test]
fn successor_starts_when_the_killed_command_is_gone() {
    let cluster = form(true);
    let first = serve(&cluster, "");
    let run = first.wait_for_run(0);
    let second = serve(&cluster, &run.overlap_check());
    first.signal(Signal::KILL);
    assert!(second.wait_for_run(0).token > run.token);
    assert!(!second.read("stdout").contains("overlap"));
    wait_until("the evidence", || {
        explain(&cluster, &["last"]).contains("its exit was proved by its supervisor")
    });
    let event = format!("the exit of member {}#", address_of(&first));
    wait_until("the history", || explain(&cluster, &["--since", "1h"]).contains(&event));
}

#[test]
fn killed_candidate_does_not_block_the_queue() {
    let mut cluster = form(false);
    let first = serve(&cluster, "");
    first.wait_for_run(0);
    let second = serve(&cluster, "");
    // The thread that answers has passed on the statement by then.
    wait_for_success(&["peer", "--check", &address_of(&second).to_string()]);
    second.signal(Signal::KILL);
    cluster.wait_for_death(0, address_of(&second), &cluster.seeds());
}

#[test]
fn pause_and_a_lost_supervisor_prove_nothing() {
    let mut cluster = form(false);
    let wrapper = serve(&cluster, "");
    let run = wrapper.wait_for_run(0);
    wrapper.signal(Signal::STOP);
    assert_lease_holds(&mut cluster, address_of(&wrapper));
    kill_process(wrapper.supervisor(), Signal::KILL).unwrap();
    wrapper.signal(Signal::KILL);
    assert_lease_holds(&mut cluster, address_of(&wrapper));
    run.kill_grandchild();
}
