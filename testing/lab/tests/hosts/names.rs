//! Tests of name resolution. Each mounts its own resolver files over the system's, for one process only.

use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_local_cluster::process::DIES_WITH;

use super::common::{TestCluster, program, unique_ip};

/// Resolver options under which an unanswered lookup takes 20 s. The program must not wait for it.
const RESOLVER_OPTIONS: &str = "options timeout:10 attempts:2";
const EXIT_TIME_MAX: Duration = Duration::from_secs(4);

/// Returns a command that runs the program with `file` mounted over `path`.
fn with_file(file: &Path, path: &str, args: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    let script = "mount --bind \"$1\" \"$2\" && shift 2 && exec \"$@\"";
    command.args(["-m", "sh", "-c", script, "sh"]).arg(file).arg(path).arg(program()).args(args);
    command.env(DIES_WITH, std::process::id().to_string());
    command
}

pub(crate) fn silent_name_server_does_not_delay_exit() {
    let server = UdpSocket::bind((unique_ip(), 53)).unwrap();
    let files = tempfile::tempdir().unwrap();
    let resolver = files.path().join("resolv.conf");
    let ip = server.local_addr().unwrap().ip();
    std::fs::write(&resolver, format!("nameserver {ip}\n{RESOLVER_OPTIONS}\n")).unwrap();
    let clock = Clock::start();
    let checked =
        with_file(&resolver, "/etc/resolv.conf", &["seed", "--check", "seed.example:5001"]).output();
    let checked = checked.unwrap();
    assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    assert!(clock.now() < Instant::START + EXIT_TIME_MAX, "{checked:?} after {:?}", clock.now());
    server.set_read_timeout(Some(EXIT_TIME_MAX)).unwrap();
    server.recv(&mut [0; 512]).expect("the name server was asked");

    // A peer with such a name in its seed list exits promptly after it logs its shutdown.
    let mut cluster = TestCluster::form(1, 0, &[]);
    let seed = cluster.address(0);
    let list = files.path().join("config.csv");
    std::fs::write(&list, format!("{},{}\ngone.example,5002\n", seed.ip(), seed.port())).unwrap();
    let peer_address = format!("{}:{}", unique_ip(), seed.port());
    let args = [
        "peer",
        &peer_address,
        "--log-file=none",
        "--state-dir=none",
        "--messages=0",
        "--config",
        list.to_str().unwrap(),
    ];
    let mut peer = with_file(&resolver, "/etc/resolv.conf", &args).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(peer.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains(" JOINED ")));
    let clock = Clock::start();
    let pid = rustix::process::Pid::from_raw(i32::try_from(peer.id()).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert!(lines.any(|line| line.contains(" SHUTTING_DOWN")));
    assert_eq!(peer.wait().unwrap().code(), Some(0));
    assert!(clock.now() < Instant::START + EXIT_TIME_MAX, "the peer exited {:?} after SIGTERM", clock.now());
    assert!(cluster.cluster.is_alive(0));
}

pub(crate) fn all_addresses_of_name_are_tried() {
    // The lower address is tried first, and no process listens there.
    let unused_ip = unique_ip();
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let seed = cluster.address(0);
    assert!(unused_ip < seed.ip());
    let files = tempfile::tempdir().unwrap();
    let hosts = files.path().join("hosts");
    std::fs::write(&hosts, format!("{unused_ip} seeds.example\n{} seeds.example\n", seed.ip())).unwrap();
    let name = format!("seeds.example:{}", seed.port());
    let shown = with_file(&hosts, "/etc/hosts", &["members", "--seed", &name]).output().unwrap();
    assert!(shown.status.success(), "{shown:?}");
    assert!(String::from_utf8_lossy(&shown.stdout).contains("1 members"), "{shown:?}");
    assert!(cluster.cluster.is_alive(0));
}
