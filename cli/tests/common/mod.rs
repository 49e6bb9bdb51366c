//! A cluster of real processes for one test. Each cluster has its own address in 127/8.

#![allow(dead_code, unreachable_pub, reason = "each test program uses only some of these helpers")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod logs;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coterie_common::clock::{Clock, sleep_thread};
use coterie_common::{Address, Instant, Role};
use coterie_local_cluster::{Cluster, Directory, Layout, LogEvent, Tail};

pub use logs::ClusterLogs;

/// The timeout of every wait. It is far longer than any wait on an idle machine, so only a failing test reaches it.
pub const DEADLINE: Duration = Duration::from_secs(30);

pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Node options for tests that load a node, or assert that no node is suspected. With the default timeouts such a test
/// would assert that an unoptimized node on a busy machine answers within a second.
pub const LONG_TIMEOUTS: [&str; 2] = ["--failure-timeout", "4s"];

/// Returns the path of the program under test: `coterie`, or `lab` in that crate's tests. `lab` has every subcommand of
/// `coterie`. `COTERIE_TESTED_PROGRAM` names another one, such as that of a release.
pub fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("COTERIE_TESTED_PROGRAM") {
        return program.into();
    }
    let program = option_env!("CARGO_BIN_EXE_coterie").or(option_env!("CARGO_BIN_EXE_lab"));
    PathBuf::from(program.expect("cargo sets the program's path for integration tests"))
}

/// Returns a command for the program. The process is killed when the test thread that spawned it exits.
pub fn command() -> Command {
    let mut command = Command::new(program());
    command.env(coterie_local_cluster::process::DIES_WITH, std::process::id().to_string());
    command
}

/// Runs the program with `args` until it exits.
pub fn run(args: &[&str]) -> Output {
    command().args(args).stdin(std::process::Stdio::null()).output().expect("the program runs")
}

/// Runs the program until it exits with 0, and returns that run's output. For commands that give a node less than a
/// second to answer, such as `--check` and `reach`.
pub fn wait_for_success(args: &[&str]) -> Output {
    let mut output = None;
    wait_until(&format!("{args:?} to succeed"), || output.insert(run(args)).status.success());
    output.expect("the program ran at least once")
}

/// Returns the output of `coterie status` for a seed.
pub fn status(seed: SocketAddr) -> String {
    let output = run(&["status", "--seed", &seed.to_string()]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns an address in 127/8 that no other test uses, in this process or in another one.
pub fn unique_ip() -> IpAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // The 24 host bits hold 14 bits that depend on the process ID and 10 bits that count the tests.
    let test = NEXT.fetch_add(1, Ordering::Relaxed);
    assert!(test < 1_000, "a test program has only 1,000 addresses");
    let process = std::process::id() % 16_000 + 1;
    let [_, high, middle, low] = (process << 10 | test).to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(127, high, middle, low))
}

/// Polls `condition` until it holds or the deadline passes, and returns whether it held.
pub fn became_true(mut condition: impl FnMut() -> bool) -> bool {
    let clock = Clock::start();
    while !condition() {
        if clock.now() >= Instant::START + DEADLINE {
            return false;
        }
        sleep_thread(POLL_INTERVAL);
    }
    true
}

/// Polls `done` until it returns true. Panics with `description` after `DEADLINE`.
pub fn wait_until(description: &str, done: impl FnMut() -> bool) {
    assert!(became_true(done), "waited {DEADLINE:?} for {description}");
}

/// Returns whether the stream is open and has no data to read.
pub fn is_open(stream: &std::net::TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

/// A cluster, its directory, and the log events read so far.
pub struct TestCluster {
    pub cluster: Cluster,
    pub seen: Vec<(usize, LogEvent)>,
    pub ip: IpAddr,
    _files: tempfile::TempDir,
}

impl TestCluster {
    /// Prepares a cluster without starting any node.
    pub fn prepare(seeds: usize, peers: usize, seed_args: &[&str], peer_args: &[&str]) -> Self {
        Self::prepare_at(unique_ip(), seeds, peers, seed_args, peer_args)
    }

    /// Prepares a cluster at `ip` without starting any node.
    pub fn prepare_at(
        ip: IpAddr,
        seeds: usize,
        peers: usize,
        seed_args: &[&str],
        peer_args: &[&str],
    ) -> Self {
        coterie_common::net::process::raise_descriptor_limit();
        let files = tempfile::tempdir().expect("a temporary directory");
        let owned = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let layout = Layout {
            seeds,
            peers,
            ip,
            base_port: None,
            seed_args: owned(seed_args),
            peer_args: owned(peer_args),
            program: program(),
            is_demo: false,
            secure: false,
            uid: None,
        };
        Self::from_layout(files, layout)
    }

    /// Starts a secure cluster.
    pub fn form_secure(seeds: usize, peers: usize) -> Self {
        Self::form_secure_with(seeds, peers, &[])
    }

    /// Starts a secure cluster and passes `options` to every node.
    pub fn form_secure_with(seeds: usize, peers: usize, options: &[&str]) -> Self {
        let owned = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let files = tempfile::tempdir().expect("a temporary directory");
        let layout = Layout {
            ip: unique_ip(),
            seed_args: owned(options),
            peer_args: owned(&[&["--messages", "0"], options].concat()),
            program: program(),
            secure: true,
            ..Layout::for_current_exe(seeds, peers).expect("the test program's path is known")
        };
        let mut cluster = Self::from_layout(files, layout);
        cluster.start_all();
        cluster
    }

    /// Prepares a cluster in `files` without starting any node.
    pub fn from_layout(files: tempfile::TempDir, layout: Layout) -> Self {
        let ip = layout.ip;
        let directory = Directory::open(files.path()).expect("no other cluster uses the directory");
        let cluster = Cluster::prepare(directory, layout).expect("the cluster is prepared");
        TestCluster { cluster, seen: Vec::new(), ip, _files: files }
    }

    /// Starts a cluster and waits until all peers are members.
    pub fn form(seeds: usize, peers: usize, peer_args: &[&str]) -> Self {
        let mut cluster = Self::prepare(seeds, peers, &[], peer_args);
        cluster.start_all();
        cluster
    }

    /// Starts a cluster with [`LONG_TIMEOUTS`] and without demo messages.
    pub fn form_with_long_timeouts(seeds: usize, peers: usize, peer_args: &[&str]) -> Self {
        let peer_args = [&["--messages", "0"], &LONG_TIMEOUTS[..], peer_args].concat();
        let mut cluster = Self::prepare(seeds, peers, &LONG_TIMEOUTS, &peer_args);
        cluster.start_all();
        cluster
    }

    /// Starts all nodes and waits until every seed has applied every peer's join. A lagging seed would otherwise answer
    /// a query with too few members.
    pub fn start_all(&mut self) {
        self.cluster.start_all().expect("the processes start");
        self.wait_for_all("JOINED", &self.peers());
        self.wait_for_all("LEADER", &self.seeds());
        let seeds = self.seeds();
        let peers = self.peers().len();
        self.wait("every seed to know all peers", 0, |events| {
            let known = |seed: &usize| {
                let at = events.iter().filter(|(index, e)| index == seed && e.event == "REGISTERED");
                at.map(|(_, e)| e.get("peer")).collect::<BTreeSet<_>>().len()
            };
            seeds.iter().all(|seed| known(seed) == peers)
        });
    }

    /// Returns the leader according to the latest `LEADER` event.
    pub fn leader(&mut self) -> usize {
        self.poll_logs();
        let latest = self.seen.iter().rev().find(|(_, e)| e.event == "LEADER").expect("a leader was elected");
        let name = latest.1.get("leader").to_owned();
        self.cluster.find(&name).expect("the leader is a node of this cluster")
    }

    pub fn path(&self) -> &Path {
        self.cluster.directory.path()
    }

    pub fn seeds(&self) -> Vec<usize> {
        self.cluster.indexes_of(Role::Seed)
    }

    pub fn peers(&self) -> Vec<usize> {
        self.cluster.indexes_of(Role::Peer)
    }

    pub fn address(&self, index: usize) -> Address {
        self.cluster.nodes[index].record.address
    }

    pub fn socket(&self, index: usize) -> SocketAddr {
        self.address(index).socket()
    }

    pub fn kill(&mut self, index: usize) {
        let mut process = self.cluster.nodes[index].process.take().expect("the node is running");
        process.kill();
        process.wait_or_kill(DEADLINE);
    }

    pub fn pause(&mut self, index: usize) {
        self.cluster.nodes[index].process.as_mut().expect("the node is running").pause();
    }

    pub fn resume(&mut self, index: usize) {
        self.cluster.nodes[index].process.as_mut().expect("the node is running").resume();
    }

    /// Stops a node with SIGTERM and returns its exit code.
    pub fn stop(&mut self, index: usize) -> Option<i32> {
        let mut process = self.cluster.nodes[index].process.take().expect("the node is running");
        process.terminate();
        process.wait_or_kill(DEADLINE)
    }

    pub fn start(&mut self, index: usize) {
        self.cluster.start(index).expect("the process starts");
    }

    /// Starts one more peer with the layout's present arguments, and waits until it has joined.
    pub fn add_peer(&mut self) -> usize {
        let peer = self.cluster.add(Role::Peer).expect("a free port");
        self.start(peer);
        self.wait_for_all("JOINED", &[peer]);
        peer
    }

    pub fn write_stdin(&mut self, index: usize, line: &str) {
        self.cluster.nodes[index]
            .process
            .as_mut()
            .expect("the node is running")
            .write_line(line)
            .expect("the node reads its stdin");
    }

    /// Returns all events in a node's log file, including those already seen.
    pub fn whole_log(&self, index: usize) -> Vec<LogEvent> {
        Tail::from_start(&self.cluster.nodes[index].record.log).events()
    }
}

impl ClusterLogs for TestCluster {
    fn read_logs(&mut self) -> Vec<(usize, LogEvent)> {
        self.cluster.events()
    }

    fn seen(&self) -> &[(usize, LogEvent)] {
        &self.seen
    }

    fn seen_mut(&mut self) -> &mut Vec<(usize, LogEvent)> {
        &mut self.seen
    }

    fn stderr(&self) -> String {
        let read = |node: &coterie_local_cluster::Node| {
            let path = coterie_local_cluster::directory::stderr_path(&node.record);
            let text = std::fs::read_to_string(path).unwrap_or_default();
            if text.is_empty() { String::new() } else { format!("{}: {text}", node.name) }
        };
        self.cluster.nodes.iter().map(read).collect()
    }
}
