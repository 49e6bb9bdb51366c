//! The notifications for systemd, received on a real socket.

#![cfg(target_os = "linux")]

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use coterie_local_cluster::directory::seed_list_path;
use coterie_local_cluster::process::NodeProcess;
use tempfile::TempDir;

use crate::common::{DEADLINE, TestCluster, command, wait_for_success, wait_until};

/// The manager's end of the socket.
struct Manager {
    socket: UnixDatagram,
    files: TempDir,
}

impl Manager {
    fn new() -> Self {
        let files = tempfile::tempdir().unwrap();
        let socket = UnixDatagram::bind(files.path().join("notify")).unwrap();
        socket.set_nonblocking(true).unwrap();
        Manager { socket, files }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Gives `program` the environment of a service whose watchdog expires after 40 ms.
    fn manage(&self, mut program: Command) -> Command {
        program.env("NOTIFY_SOCKET", self.path("notify")).env("WATCHDOG_USEC", "40000");
        program.current_dir(self.files.path()).stdin(Stdio::null()).stdout(Stdio::null());
        program.stderr(std::fs::File::create(self.path("stderr")).unwrap());
        program
    }

    /// Returns the command for a node of `cluster` that the cluster itself does not start.
    fn node(&self, cluster: &TestCluster, index: usize) -> Command {
        let mut node = self.manage(command());
        node.arg(&cluster.cluster.nodes[index].record.role).arg(cluster.address(index).to_string());
        node.arg("--config").arg(seed_list_path(cluster.path()));
        node
    }

    /// Returns the assignments that have arrived since the last call.
    fn received(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut datagram = [0; 4096];
        while let Ok(length) = self.socket.recv(&mut datagram) {
            lines.extend(String::from_utf8_lossy(&datagram[..length]).lines().map(str::to_owned));
        }
        lines
    }

    /// Returns the assignments that arrive up to the `count`th `line`, and possibly some later ones.
    fn wait_for(&self, line: &str, count: usize) -> Vec<String> {
        let mut lines = Vec::new();
        wait_until(line, || {
            lines.extend(self.received());
            lines.iter().filter(|other| *other == line).count() >= count
        });
        lines
    }
}

fn spawn(command: &mut Command) -> NodeProcess {
    NodeProcess::spawn(command).unwrap()
}

fn has(lines: &[String], line: &str) -> bool {
    lines.iter().any(|other| other == line)
}

fn check_seed(seed: SocketAddr) {
    wait_for_success(&["seed", "--check", &seed.to_string()]);
}

/// Returns whether every thread of the process is stopped.
fn is_stopped(process: &NodeProcess) -> bool {
    std::fs::read_dir(format!("/proc/{}/task", process.id())).unwrap().all(|thread| {
        let status = std::fs::read_to_string(thread.unwrap().path().join("status"));
        status.is_ok_and(|status| status.contains("State:\tT"))
    })
}

#[test]
fn nodes_start_without_a_quorum_and_report_their_state() {
    let mut cluster = TestCluster::prepare(2, 1, &[], &[]);
    let waiting = ["STATUS=not ready; `coterie status` shows the cause", "STATUS=joining"];
    let mut services = [(0, waiting[0]), (2, waiting[1])].map(|(index, status)| {
        let manager = Manager::new();
        // Heartbeats would fill the socket, and an exiting node waits only briefly for room.
        let process = spawn(manager.node(&cluster, index).env_remove("WATCHDOG_USEC"));
        let lines = manager.wait_for("READY=1", 1);
        assert!(has(&lines, status), "{lines:?}");
        TcpStream::connect(cluster.socket(index)).expect("the port listens");
        (manager, process)
    });
    cluster.start(1);
    for (manager, _) in &services {
        assert!(!has(&manager.wait_for("STATUS=ready", 1), "READY=1"), "READY=1 is sent once");
    }
    for (manager, process) in services.iter_mut().rev() {
        process.terminate();
        manager.wait_for("STOPPING=1", 1);
        assert_eq!(process.wait_or_kill(DEADLINE), Some(0));
    }
}

#[test]
fn waiting_peer_reports_the_cause_and_does_not_hold_up_the_boot() {
    let mut cluster = TestCluster::prepare(1, 1, &[], &[]);
    let manager = Manager::new();
    let mut peer = manager.manage(command());
    // `auto` needs a seed to find the peer's address.
    peer.args([
        "peer",
        "auto",
        &cluster.address(1).port().to_string(),
        "--listen",
        &cluster.address(1).to_string(),
    ]);
    let _peer = spawn(peer.arg("--config").arg(seed_list_path(cluster.path())));
    let lines = manager.wait_for("WATCHDOG=1", 3);
    let seed = cluster.address(0).to_string();
    assert!(lines.iter().any(|line| line.starts_with("STATUS=") && line.contains(&seed)), "{lines:?}");
    assert!(has(&lines, "READY=1"), "{lines:?}");
    cluster.start(0);
    // The peer finds the address 127.0.0.1, at which it does not listen, so it starts and keeps joining.
    assert!(!has(&manager.wait_for("STATUS=joining", 1), "READY=1"), "READY=1 is sent once");
}

#[test]
fn starting_seed_extends_the_start_timeout() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let manager = Manager::new();
    let _seed = spawn(&mut manager.node(&cluster, 0));
    let lines = manager.wait_for("READY=1", 1);
    assert!(has(&lines, "EXTEND_TIMEOUT_USEC=60000000"), "{lines:?}");
}

#[test]
fn abstract_socket_is_notified() {
    use std::os::linux::net::SocketAddrExt;

    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let name = format!("coterie-{}", cluster.address(0));
    let socket =
        UnixDatagram::bind_addr(&std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let manager = Manager { socket, ..Manager::new() };
    let _seed = spawn(manager.node(&cluster, 0).env("NOTIFY_SOCKET", format!("@{name}")));
    manager.wait_for("READY=1", 1);
}

#[test]
fn watchdog_is_fed_only_while_the_node_runs() {
    let cluster = TestCluster::prepare(1, 1, &[], &[]);
    let managers = [Manager::new(), Manager::new()];
    let mut nodes = [0, 1].map(|index| spawn(&mut managers[index].node(&cluster, index)));
    for (stopped, other) in [(0, 1), (1, 0)] {
        managers[stopped].wait_for("WATCHDOG=1", 3);
        nodes[stopped].pause();
        wait_until("the node to stop", || is_stopped(&nodes[stopped]));
        managers[stopped].received();
        // The other node measures the time: twenty heartbeats are five timeouts.
        managers[other].received();
        managers[other].wait_for("WATCHDOG=1", 20);
        assert_eq!(managers[stopped].received(), [""; 0]);
        nodes[stopped].resume();
        managers[stopped].wait_for("WATCHDOG=1", 3);
    }
}

#[test]
fn watchdog_of_another_process_is_not_fed() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let manager = Manager::new();
    let _seed = spawn(manager.node(&cluster, 0).env("WATCHDOG_PID", std::process::id().to_string()));
    assert!(!has(&manager.wait_for("STATUS=ready", 1), "WATCHDOG=1"));
}

#[test]
fn node_that_cannot_start_is_never_ready() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let manager = Manager::new();
    std::fs::write(manager.path("file"), "").unwrap();
    let mut seed = spawn(manager.node(&cluster, 0).args(["--data-dir", "file"]));
    assert!(matches!(seed.wait_or_kill(DEADLINE), Some(1 | 2)), "{}", manager.read("stderr"));
    assert!(!has(&manager.received(), "READY=1"));
}

#[test]
fn full_socket_blocks_neither_the_node_nor_its_exit() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let manager = Manager::new();
    // A sender's own buffer may fill before the manager's queue does, so each datagram gets a new sender.
    let send = || {
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to(b"FILLER=1", manager.path("notify"))
    };
    let refusal = (0..100_000).find_map(|_| send().err()).expect("the queue has a limit");
    assert_eq!(refusal.kind(), ErrorKind::WouldBlock);
    let mut seed = spawn(&mut manager.node(&cluster, 0));
    check_seed(cluster.socket(0));
    seed.terminate();
    assert_eq!(seed.wait_or_kill(DEADLINE), Some(0));

    let _seed = spawn(&mut manager.node(&cluster, 0));
    check_seed(cluster.socket(0));
    manager.wait_for("READY=1", 1);
}

#[test]
fn missing_socket_is_reported_and_retried() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let manager = Manager::new();
    let _seed = spawn(manager.node(&cluster, 0).env("NOTIFY_SOCKET", manager.path("late")));
    let warnings = || manager.read("stderr").matches("cannot notify the service manager").count();
    wait_until("a warning", || warnings() > 0);
    std::fs::rename(manager.path("notify"), manager.path("late")).unwrap();
    manager.wait_for("READY=1", 1);
    assert_eq!(warnings(), 1);
}

#[test]
fn hooks_and_led_commands_do_not_inherit_the_socket() {
    let cluster = TestCluster::prepare(1, 0, &[], &[]);
    let script = "env >partial && mv partial environment";
    let [seed_manager, lead_manager] = [Manager::new(), Manager::new()];
    let _seed = spawn(seed_manager.node(&cluster, 0).args(["--on-event", script]));
    let mut lead = lead_manager.manage(command());
    lead.args(["lead", "jobs", "--config"]).arg(seed_list_path(cluster.path()));
    let _lead = spawn(lead.args(["--", "sh", "-c", script]));
    for manager in [&lead_manager, &seed_manager] {
        manager.wait_for("READY=1", 1);
        wait_until("the child's environment", || manager.read("environment").contains("PATH="));
        let environment = manager.read("environment");
        assert!(!environment.contains("NOTIFY_SOCKET") && !environment.contains("WATCHDOG_"));
    }
}

#[test]
fn nodes_of_a_demo_cluster_send_nothing() {
    let manager = Manager::new();
    let mut up = manager.manage(command());
    let mut up = spawn(up.args(["up", "--seeds", "1", "--peers", "1", "--dir", "demo"]));
    let list = seed_list_path(&manager.path("demo"));
    wait_until("the seed list", || list.exists());
    wait_for_success(&["members", "--config", list.to_str().unwrap()]);
    up.terminate();
    up.wait_or_kill(DEADLINE);
    assert_eq!(manager.received(), [""; 0]);
}

#[test]
fn embedded_node_sends_nothing() {
    let manager = Manager::new();
    let mut application = manager.manage(Command::new(std::env::current_exe().unwrap()));
    let output = application
        .args(["--exact", "elections::library::killed_leader_is_succeeded_and_queues_last_after_its_restart"])
        .stdout(Stdio::piped())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
    assert_eq!(manager.received(), [""; 0]);
}
