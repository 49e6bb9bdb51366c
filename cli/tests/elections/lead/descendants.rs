//! However a leadership ends, no descendant of its command runs beside the successor.

use std::fs::File;

use coterie_common::net::ports::free;
use coterie_local_cluster::directory::seed_list_path;
use rustix::process::{Pid, Signal, kill_process};

use super::{LEASE, Wrapper, form, operate, state};
use crate::common::{TestCluster, program, wait_until};

/// Starts six processes that ignore SIGTERM and have left the command's group. Each appends its ID to the file `ids`.
/// A seventh keeps changing its ID and its session, and holds a lock on the file `lock`.
const ESCAPE: &str = r#"
export STAY='trap "" TERM; echo $$ >> ids; exec sleep 100'
timeout 100 sh -c "$STAY" &
setsid sh -c "$STAY" &
(setsid sh -c "$STAY" &)
bash -c 'for fd in {0..255}; do eval "exec $fd>&-"; done; exec setsid sh -c "$STAY"' &
setsid sh -c 'trap "" TERM; echo $$ >> ids; while :; do kill -STOP $$; done' &
python3 -c '
import ctypes, fcntl, os, signal, threading, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
lock = open("lock", "w")
fcntl.flock(lock, fcntl.LOCK_EX)
if os.fork() == 0:
    for _ in range(5000):
        os.setsid()
        time.sleep(0.02)
        if os.fork():
            break
    os._exit(0)
lock.close()
os.setsid()
def work():
    while ") Z " not in open(f"/proc/{os.getpid()}/stat").read():
        time.sleep(0.01)
    with open("ids", "a") as file:
        print(os.getpid(), file=file)
    time.sleep(100)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(None)' &
"#;

/// Lets `end` end the leadership of a command that has run `ESCAPE`, and asserts that its successor finds no process of it.
fn assert_no_overlap(cluster: &TestCluster, options: &[&str], end: impl FnOnce(&mut Wrapper)) -> Wrapper {
    let mut first =
        Wrapper::serve(cluster, &[&["--grace", "100ms", "--tag", "name=first"], options].concat(), ESCAPE);
    first.wait_for_run(0);
    wait_until("all descendants", || first.read("ids").lines().count() == 6);
    let check = format!(
        "(cd {}; for id in $(cat ids); do test ! -e /proc/$id || echo overlap $id; done; flock -n lock true || echo overlap)",
        first.files.path().display()
    );
    let second = Wrapper::serve(cluster, &[], &check);
    assert!(
        second.runs().is_empty() && File::open(first.files.path().join("lock")).unwrap().try_lock().is_err()
    );
    end(&mut first);
    second.wait_for_run(0);
    assert!(!second.read("stdout").contains("overlap"), "{}", second.read("stdout"));
    first
}

/// Only a resignation or a proof ends a leadership within the time of a test.
const LONG_LEASE: [&str; 2] = ["--lease", "60s"];

#[test]
fn exit_of_the_command_ends_them() {
    assert_eq!(assert_no_overlap(&form(&LONG_LEASE), &[], |first| first.type_line("3")).status(), Some(3));
}

#[test]
fn stop_ends_them() {
    let mut first = assert_no_overlap(&form(&LONG_LEASE), &[], |first| first.signal(Signal::TERM));
    assert_eq!(first.status(), Some(143));
}

#[test]
fn drain_ends_them() {
    let cluster = form(&LONG_LEASE);
    assert_no_overlap(&cluster, &[], |_| {
        assert_eq!(operate(&cluster, &["drain", "first", "--resign"]).2, Some(0));
    });
}

#[test]
fn failed_check_ends_them() {
    let check = ["--health-check=cmd:test ! -e hung", "--health-interval=50ms", "--health-timeout=20s"];
    let options = [&check[..], &["--health-start-period=1ms"]].concat();
    assert_no_overlap(&form(&LONG_LEASE), &options, |first| {
        drop(File::create(first.files.path().join("hung")).unwrap());
    });
}

#[test]
fn death_of_the_wrapper_ends_them() {
    assert_no_overlap(&form(&LONG_LEASE), &[], |first| first.signal(Signal::KILL));
}

#[test]
fn death_of_the_supervisor_ends_them() {
    let kill = |first: &mut Wrapper| kill_process(first.supervisor(), Signal::KILL).unwrap();
    assert_eq!(assert_no_overlap(&form(&LONG_LEASE), &[], kill).status(), Some(1));
}

#[test]
fn paused_supervisor_still_ends_them() {
    assert_no_overlap(&form(&LONG_LEASE), &[], |first| {
        kill_process(first.supervisor(), Signal::STOP).unwrap();
        first.type_line("0");
    });
}

#[test]
fn lease_of_a_paused_wrapper_ends_them() {
    assert_no_overlap(&form(&["--lease", "5s"]), &[], |first| first.signal(Signal::STOP));
}

#[test]
fn lost_lease_ends_them() {
    let mut cluster = form(&LEASE);
    let wrapper = Wrapper::serve(&cluster, &[], ESCAPE);
    wait_until("all descendants", || wrapper.read("ids").lines().count() >= 6);
    cluster.kill(0);
    wrapper.wait_for("stderr", "(lease_lapsed) and killed the command");
    assert!(wrapper.read("ids").lines().all(|id| state(id.parse().unwrap()).is_none()));
    File::open(wrapper.files.path().join("lock")).unwrap().try_lock().unwrap();
}

/// Starts a paused daemon that records its signals, and ends only when the file `done` exists.
const DAEMON: &str = r#"(setsid sh -c 'trap "echo TERM >> signals" TERM; trap "echo USR1 >> signals" USR1
echo $$ > id; kill -STOP $$; echo resumed >> state; until test -e done; do sleep 0.05; done' &)
trap 'echo got USR1' USR1"#;

fn wait_for_daemon(wrapper: &Wrapper) -> i32 {
    wrapper.wait_for("id", "\n");
    let daemon = wrapper.read("id").trim().parse().unwrap();
    wait_until("the daemon to pause", || state(daemon) == Some('T'));
    daemon
}

#[test]
fn stop_signals_a_daemon_once_and_waits_for_it() {
    let cluster = form(&[]);
    for (mode, signals) in [("group", "TERM\n"), ("mixed", "")] {
        let mut wrapper = Wrapper::serve(&cluster, &["--grace", "10m", "--kill-mode", mode], DAEMON);
        let run = wrapper.wait_for_run(0);
        wait_for_daemon(&wrapper);
        wrapper.signal(Signal::USR1);
        wrapper.wait_for("stdout", "got USR1");
        wrapper.signal(Signal::TERM);
        wrapper.wait_for("state", "resumed");
        run.kill_grandchild();
        wait_until("the group to end", || run.is_dead());
        assert!(
            operate(&cluster, &["elections", "--linearizable"]).0.contains(&format!("token={}", run.token))
        );
        File::create(wrapper.files.path().join("done")).unwrap();
        assert_eq!((wrapper.status(), &*wrapper.read("signals")), (Some(143), signals));
    }
}

#[test]
fn nested_peer_drains_before_its_command_gets_the_stop_signal() {
    let cluster = form(&[]);
    let (program, list) = (program(), seed_list_path(cluster.path()));
    let address = free(cluster.ip, 1).unwrap().remove(0).to_string();
    let peer = [program.to_str().unwrap(), "peer", &address, "--config", list.to_str().unwrap()];
    let options = ["--service=web:9", "--drain-time=10m", "--", "sh", "-c"];
    let script =
        "trap 'echo got TERM' TERM; trap 'echo got USR1' USR1; echo serving; while :; do sleep 0.05; done";
    let wrapper =
        Wrapper::start(&cluster, &["--grace", "10m"], &[&peer[..], &options[..], &[script][..]].concat());
    wrapper.wait_for("stdout", "serving");
    wait_until("the service", || operate(&cluster, &["services"]).0.contains("draining=false"));
    wrapper.signal(Signal::TERM);
    wait_until("the drain", || operate(&cluster, &["services"]).0.contains("draining=true"));
    wrapper.signal(Signal::USR1);
    wrapper.wait_for("stdout", "got USR1");
    assert!(!wrapper.read("stdout").contains("got TERM"));
}

#[test]
fn suspending_the_wrapper_suspends_a_daemon() {
    let cluster = form(&[]);
    let wrapper =
        Wrapper::serve(&cluster, &[], "(setsid sh -c 'echo $$ > id; kill -STOP $$; exec sleep 100' &)");
    let daemon = wait_for_daemon(&wrapper);
    kill_process(Pid::from_raw(daemon).unwrap(), Signal::CONT).unwrap();
    wrapper.signal(Signal::TSTP);
    let processes = [wrapper.id().as_raw_nonzero().get(), daemon];
    wait_until("both to pause", || processes.iter().all(|it| state(*it) == Some('T')));
    wrapper.signal(Signal::CONT);
    wait_until("the daemon to resume", || state(daemon) == Some('S'));
}

#[test]
fn command_gets_long_arguments_and_no_descriptor_of_its_supervisor() {
    let (cluster, long) = (form(&[]), "x".repeat(100_000));
    let script = "echo $# ${#1} ${#5}; readlink /proc/$$/fd/* | grep -c -e socket: -e anon_inode:; exit 0";
    let mut wrapper =
        Wrapper::start(&cluster, &[], &["sh", "-c", script, "sh", &long, &long, &long, &long, ""]);
    assert_eq!((wrapper.status(), &*wrapper.read("stdout")), (Some(0), "5 100000 0\n0\n"));
}
