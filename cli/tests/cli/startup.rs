//! What a node does before it has started. The tests that need host names are in `testing/lab/tests/hosts`.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::Clock;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{EventLogOptions, Events, Format};
use coterie_common::net::{Authenticator, tcp};
use coterie_local_cluster::process::NodeProcess;
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{Options, start_since};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::common::http::get;
use crate::common::{ClusterLogs, DEADLINE, TestCluster, command, program, unique_ip, wait_until};

/// Holds a port at one address, which keeps it free at the addresses that only this test uses.
struct Port(TcpListener);

impl Port {
    fn reserve() -> Self {
        Port(TcpListener::bind((unique_ip(), 0)).unwrap())
    }

    fn at(&self, ip: IpAddr) -> SocketAddr {
        SocketAddr::new(ip, self.0.local_addr().unwrap().port())
    }
}

/// Another program's outgoing connection, which holds a port in the ephemeral range until it is dropped.
struct Outgoing {
    address: SocketAddr,
    _client: Socket,
    _server: TcpListener,
}

impl Outgoing {
    fn open() -> Self {
        let server = TcpListener::bind((unique_ip(), 0)).unwrap();
        let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        // A reset frees the port at once.
        client.set_linger(Some(Duration::ZERO)).unwrap();
        client.bind(&SocketAddr::new(unique_ip(), 0).into()).unwrap();
        client.connect(&server.local_addr().unwrap().into()).unwrap();
        let address = client.local_addr().unwrap().as_socket().unwrap();
        Outgoing { address, _client: client, _server: server }
    }
}

struct Node {
    process: NodeProcess,
    directory: TempDir,
}

impl Node {
    /// Runs the program with `args`, and with a seed list that has only `seed`.
    fn start(seed: SocketAddr, args: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config.csv"), format!("{seed}\n")).unwrap();
        let file = |name: &str| File::create(directory.path().join(name)).unwrap();
        let mut command = command();
        command.args(args.split(' ')).current_dir(directory.path());
        command.stdin(Stdio::null()).stdout(file("stdout")).stderr(file("stderr"));
        Node { process: NodeProcess::spawn(&mut command).unwrap(), directory }
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    /// Waits until the node gives `cause` on stderr and at `/ready`.
    fn wait_for_cause(&self, http: SocketAddr, cause: &str) {
        wait_until("the cause on stderr", || self.read("stderr").contains(cause));
        assert_eq!(get(http, "/health").0, 200);
        wait_until("the cause at /ready", || {
            let (status, _, body) = get(http, "/ready");
            assert_eq!(status, 503);
            body.contains(cause)
        });
    }

    fn terminate(&mut self) -> Option<i32> {
        self.process.terminate();
        self.process.wait_or_kill(DEADLINE)
    }
}

/// Returns the two ends of a new terminal: the user's and the program's.
fn open_terminal() -> (File, File) {
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&keyboard).unwrap();
    unlockpt(&keyboard).unwrap();
    let name = ptsname(&keyboard, Vec::new()).unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    (keyboard.into(), rustix::fs::open(name, flags, rustix::fs::Mode::empty()).unwrap().into())
}

#[test]
fn auto_peer_names_the_seed_serves_http_and_obeys_sigterm() {
    let port = Port::reserve();
    let (seed, http) = (port.at(unique_ip()), port.at(unique_ip()));
    let mut peer = Node::start(seed, &format!("peer auto {} --http {http}", seed.port()));
    peer.wait_for_cause(http, &format!("{seed} refused the connection"));
    assert_eq!(peer.terminate(), Some(0));
}

#[test]
fn join_timeout_ends_each_wait_with_its_cause() {
    let port = Port::reserve();
    let seed = port.at(unique_ip());
    let held = Outgoing::open();
    for (args, cause) in [
        (format!("peer auto {} --join-timeout 1s", seed.port()), "no seed was reachable"),
        ("lead jobs --join-timeout 1s -- true".to_owned(), "no seed was reachable"),
        (format!("peer {} --join-timeout 1s", held.address), "cannot listen on"),
    ] {
        let mut node = Node::start(seed, &args);
        assert_eq!(node.process.wait_or_kill(DEADLINE), Some(1), "{args}");
        let stderr = node.read("stderr");
        assert!(stderr.contains(&format!("failed to join within 1s: {cause}")), "{args}: {stderr}");
    }
}

#[tokio::test]
async fn time_before_the_start_counts_against_the_join_timeout() {
    let cluster = TestCluster::form(1, 0, &[]);
    let limit = Duration::from_secs(1);
    let clock = Clock::start();
    tokio::time::sleep(limit).await;
    let listener = tcp::bind((cluster.ip, 0).into()).unwrap();
    let options = Options {
        address: listener.local_addr().unwrap().into(),
        seeds: vec![SeedEntry { host: cluster.ip.to_string(), port: cluster.address(0).port(), key: None }],
        config: String::new(),
        http: None,
        http_monitor: None,
        dns: None,
        consul: None,
        journal: EventLogOptions {
            files: Vec::new(),
            format: Format::Text,
            events: Events::None,
            stdout: false,
        },
        console: false,
        core: Config { join_timeout: Some(limit), ..Config::default() },
        auth: Authenticator::default(),
    };
    let (_peer, running) = start_since(clock, listener, options).unwrap();
    let ended = tokio::time::timeout(DEADLINE, running).await.expect("the peer must not join").unwrap();
    assert!(ended.unwrap_err().to_string().starts_with("failed to join within 1s"));
}

#[test]
fn nodes_wait_for_a_port_that_a_connection_holds() {
    let port = Port::reserve();
    let held = [Outgoing::open(), Outgoing::open()];
    let seed = held[0].address;
    let nodes = [(Role::Seed, seed), (Role::Peer, held[1].address)].map(|(role, address)| {
        let http = port.at(unique_ip());
        (Node::start(seed, &format!("{} {address} --http {http}", role.lower())), http)
    });
    nodes.iter().for_each(|(node, http)| node.wait_for_cause(*http, "ephemeral range"));
    drop(held);
    for (_, http) in &nodes {
        wait_until("the node to be ready", || get(*http, "/ready").0 == 200);
    }
}

#[test]
fn waiting_seed_obeys_sigterm() {
    let held = Outgoing::open();
    let mut seed = Node::start(held.address, &format!("seed {}", held.address));
    wait_until("the warning", || seed.read("stderr").contains("waiting to start: cannot listen on"));
    assert_eq!(seed.terminate(), Some(0));
}

#[test]
fn address_of_another_host_points_to_listen() {
    let port = Port::reserve();
    let seed = port.at(unique_ip());
    for (args, advice) in [
        ("peer 203.0.113.1 6001", "set --listen to 0.0.0.0:6001"),
        (
            "peer 203.0.113.1 6001 --listen 203.0.113.2:6002",
            "give --listen an address of this host, or 0.0.0.0:6002",
        ),
    ] {
        let mut peer = Node::start(seed, args);
        assert_eq!(peer.process.wait_or_kill(DEADLINE), Some(1));
        assert!(peer.read("stderr").contains(advice), "{}", peer.read("stderr"));
    }
}

#[test]
fn background_peer_joins_and_reads_its_terminal_in_the_foreground() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0"]);
    let port = Port::reserve();
    let address = port.at(unique_ip()).to_string();
    let (mut keyboard, terminal) = open_terminal();
    let mut shell = Command::new("setsid");
    // When the test drops the keyboard, SIGHUP ends the shell and the peer.
    shell.args(["--ctty", "bash", "-c", "set -m; \"$0\" \"$@\" & read -r; fg"]);
    shell.arg(program()).args(["peer", &address, "--messages", "0", "--log-file", "none"]);
    shell
        .current_dir(cluster.path())
        .stdin(terminal.try_clone().unwrap())
        .stdout(Stdio::null())
        .stderr(terminal);
    let _shell = NodeProcess::spawn(&mut shell).unwrap();
    cluster.wait_for("the join", 0, &[0], |_, e| e.event == "REGISTERED" && e.get("peer") == address);
    cluster.wait_for("a link", 0, &[1], |_, e| e.event == "LINK_UP");
    keyboard.write_all(b"for the shell\nfor the peer\n").unwrap();
    cluster
        .wait_for("the message", 0, &[1], |_, e| e.event == "GOSSIP" && e.get("content") == "for the peer");
}

#[test]
fn operator_command_names_the_silent_seed_on_a_terminal() {
    let silent = TcpListener::bind((unique_ip(), 0)).unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let (screen, terminal) = open_terminal();
    let _members = NodeProcess::spawn(command().args(["members", "--seed", &seed]).stderr(terminal)).unwrap();
    let first = BufReader::new(screen).lines().next().unwrap().unwrap();
    assert!(first.contains(&format!("waiting for {seed}")), "{first}");
}

/// A command that waited for the first seed would close that connection before it asked the second.
#[test]
fn operator_command_asks_the_next_seed_while_the_first_is_silent() {
    let listeners = [(); 2].map(|()| TcpListener::bind((unique_ip(), 0)).unwrap());
    let seeds = listeners.each_ref().map(|it| it.local_addr().unwrap().to_string()).join(",");
    let _members = NodeProcess::spawn(command().args(["members", "--seeds", &seeds])).unwrap();
    let [mut first, _second] = listeners.each_ref().map(|it| it.accept().unwrap().0);
    first.set_nonblocking(true).unwrap();
    let end = std::io::copy(&mut first, &mut std::io::sink());
    assert_eq!(end.map_err(|error| error.kind()), Err(std::io::ErrorKind::WouldBlock));
}
