//! The supervisor as the witness of a killed `coterie lead`.

use coterie_common::Address;
use rustix::process::{Pid, Signal, kill_process};

use super::Wrapper;
use crate::common::{ClusterLogs, TestCluster, wait_for_success, wait_until};
use crate::exits::{assert_lease_holds, explain, form, form_with_lease};

/// Closes every inherited descriptor in Bash, as Python's `subprocess` does.
const CLOSE_ALL: &str = r#"for fd in {3..255}; do eval "exec $fd>&-"; done"#;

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

/// Kills a wrapper whose `setup` has started a process and written its ID to the file `survivor`. The successor must
/// start only when that process is killed too.
fn assert_successor_waits_for(setup: &str) {
    let mut cluster = form(false);
    let first = serve(&cluster, setup);
    first.wait_for_run(0);
    first.wait_for("survivor", "\n");
    let second = serve(&cluster, "");
    first.signal(Signal::KILL);
    assert_lease_holds(&mut cluster, address_of(&first));
    assert!(second.runs().is_empty());
    kill_process(Pid::from_raw(first.read("survivor").trim().parse().unwrap()).unwrap(), Signal::KILL)
        .unwrap();
    second.wait_for_run(0);
}

#[test]
fn descendant_in_its_own_session_delays_the_successor() {
    assert_successor_waits_for("setsid sh -c 'echo $$ > survivor; exec sleep 100' &");
}

#[test]
fn supervisor_reports_nothing_if_a_descendant_outlives_the_lease() {
    let mut cluster = form_with_lease(false, "10s");
    let first = serve(&cluster, "setsid sh -c 'echo $$ > survivor; exec sleep 100' &");
    first.wait_for_run(0);
    first.wait_for("survivor", "\n");
    first.signal(Signal::KILL);
    first.wait_for("stderr", "a process of the command still exists");
    cluster.wait_for_death(0, address_of(&first), &cluster.seeds());
    assert!(cluster.seen.iter().all(|(_, it)| it.event != "EXIT_PROVED"));
    kill_process(Pid::from_raw(first.read("survivor").trim().parse().unwrap()).unwrap(), Signal::KILL)
        .unwrap();
}

#[test]
fn child_in_its_own_group_delays_the_successor_without_the_descriptor() {
    // `timeout` starts a group, and exits when its child does.
    assert_successor_waits_for(&format!(
        r#"bash -c '{CLOSE_ALL}; exec timeout 100 sh -c "echo \$\$ > survivor; exec sleep 100"' &"#
    ));
}

#[test]
fn zombie_with_a_running_thread_delays_the_successor() {
    // The survivor starts a group and closes its descriptors. Its first thread then ends.
    assert_successor_waits_for(
        r#"python3 -c '
import ctypes, os, threading, time
os.setpgid(0, 0)
os.closerange(3, 1024)
def work():
    while ") Z " not in open(f"/proc/{os.getpid()}/stat").read():
        time.sleep(0.01)
    with open("survivor", "w") as file:
        print(os.getpid(), file=file)
    time.sleep(100)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(None)' &"#,
    );
}

#[test]
fn zombie_that_is_never_reaped_does_not_delay_the_successor() {
    let cluster = form(false);
    // The zombie's parent has left the session and closed the descriptor, like the first process of a container.
    let setup = format!(
        r#"bash -c 'sleep 100 & {CLOSE_ALL}; exec setsid sh -c "echo \$\$ > parent; exec sleep 100"' &"#
    );
    let first = serve(&cluster, &setup);
    first.wait_for_run(0);
    first.wait_for("parent", "\n");
    let second = serve(&cluster, "");
    first.signal(Signal::KILL);
    second.wait_for_run(0);
    kill_process(Pid::from_raw(first.read("parent").trim().parse().unwrap()).unwrap(), Signal::KILL).unwrap();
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
