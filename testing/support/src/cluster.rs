//! A cluster of real processes for one test. Each cluster has its own address in 127/8.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use coterie_common::{Address, Role};
use coterie_local_cluster::{Cluster, Directory, Layout, LogEvent, Tail};

use crate::http::{lacks_first_view, set_token_file};
use crate::{ClusterLogs, DEADLINE, command, program, wait_until};

/// Node options for tests that load a node, or assert that no node is removed. With the default timeouts such a test
/// would assert that an unoptimized node on a busy machine answers within a second.
pub const LONG_TIMEOUTS: [&str; 2] = ["--failure-timeout", "4s"];

/// Peer options for tests that assert that no peer is suspected. A link's ping timeouts do not grow with
/// [`LONG_TIMEOUTS`], so a busy machine could cause a suspicion. Without pings, only a broken link causes one.
pub const NO_LINK_PINGS: [&str; 2] = ["--ping-interval", "1h"];

/// The seed option that holds a new cluster at the previous release's version, so that a test can upgrade it.
pub const OLDEST_VERSION: &str = "--max-cluster-version=8";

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

/// A cluster, its directory, and the log events read so far.
pub struct TestCluster {
    /// The nodes and their files.
    pub cluster: Cluster,
    /// The log events read so far, each with the index of its node.
    pub seen: Vec<(usize, LogEvent)>,
    /// The address of all nodes.
    pub ip: IpAddr,
    /// The file with the token for HTTP reads, for each node of a secure cluster that has one.
    token_files: BTreeMap<usize, PathBuf>,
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
            has_sockets: false,
            is_detached: false,
            secure: false,
        };
        Self::from_layout(files, layout)
    }

    /// Starts a secure cluster.
    pub fn form_secure(seeds: usize, peers: usize) -> Self {
        Self::form_secure_with(seeds, peers, &[])
    }

    /// Starts a secure cluster and passes `options` to every node.
    pub fn form_secure_with(seeds: usize, peers: usize, options: &[&str]) -> Self {
        Self::form_secure_with_peer_args(seeds, peers, options, &[])
    }

    /// Starts a secure cluster without peers, whose version `coterie upgrade` can raise. Every node gets `options`.
    pub fn form_secure_before_upgrade(seeds: usize, options: &[&str]) -> Self {
        let mut cluster = Self::form_secure_with(seeds, 0, &[options, &[OLDEST_VERSION]].concat());
        let layout = &mut cluster.cluster.layout;
        layout.seed_args.retain(|arg| arg != OLDEST_VERSION);
        layout.peer_args.retain(|arg| arg != OLDEST_VERSION);
        for seed in cluster.seeds() {
            cluster.stop(seed);
            cluster.start(seed);
        }
        for seed in cluster.seeds() {
            let mut check = command();
            check.args(["seed", "--check", &cluster.address(seed).to_string()]).current_dir(cluster.path());
            wait_until("the restarted seed", || check.output().expect("the program runs").status.success());
        }
        cluster
    }

    /// Like [`Self::form_secure_with`], but the peers broadcast their stdin and log each broadcast.
    pub fn form_secure_with_gossip(seeds: usize, peers: usize, options: &[&str]) -> Self {
        Self::form_secure_with_peer_args(seeds, peers, options, &["--broadcast-stdin", "--log-events=all"])
    }

    fn form_secure_with_peer_args(seeds: usize, peers: usize, options: &[&str], peer_args: &[&str]) -> Self {
        let owned = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let files = tempfile::tempdir().expect("a temporary directory");
        let layout = Layout {
            ip: unique_ip(),
            seed_args: owned(options),
            peer_args: owned(&[&["--messages", "0"], options, peer_args].concat()),
            program: program(),
            secure: true,
            ..Layout::for_current_exe(seeds, peers).expect("the test program's path is known")
        };
        let mut cluster = Self::from_layout(files, layout);
        cluster.start_all();
        if peers == 0 {
            cluster.wait_for_bootstrap();
        }
        cluster
    }

    /// Waits until a seed has applied the bootstrap, which fixes the cluster version. Only a join shows that in the logs.
    fn wait_for_bootstrap(&self) {
        wait_until("the bootstrap", || {
            let output = command().current_dir(self.path()).arg("status").output().expect("the program runs");
            let status = String::from_utf8_lossy(&output.stdout);
            status.lines().any(|line| line.starts_with("cluster ") && !line.starts_with("cluster none"))
        });
    }

    /// Prepares a cluster in `files` without starting any node.
    pub fn from_layout(files: tempfile::TempDir, layout: Layout) -> Self {
        let ip = layout.ip;
        let directory = Directory::open(files.path()).expect("no other cluster uses the directory");
        let cluster = Cluster::prepare(directory, layout).expect("the cluster is prepared");
        TestCluster { cluster, seen: Vec::new(), ip, token_files: BTreeMap::new(), _files: files }
    }

    /// Starts a cluster and waits until all peers are members.
    pub fn form(seeds: usize, peers: usize, peer_args: &[&str]) -> Self {
        let mut cluster = Self::prepare(seeds, peers, &[], peer_args);
        cluster.start_all();
        cluster
    }

    /// Starts a cluster without peers. Spaces separate the `options`.
    pub fn form_seeds(count: usize, options: &str) -> Self {
        let mut cluster = Self::prepare(count, 0, &options.split(' ').collect::<Vec<_>>(), &[]);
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

    /// Starts all nodes and waits until every seed has applied every peer's join, and every node's servers have a view.
    /// A node would otherwise answer a query with too few members, or with 503.
    pub fn start_all(&mut self) {
        (0..self.cluster.nodes.len()).for_each(|node| self.start(node));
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
        (0..self.cluster.nodes.len()).for_each(|node| self.wait_for_first_view(node));
    }

    /// Waits until a node's servers have a view. They run in a thread of low priority, so they get it after the node has
    /// logged `JOINED` or `LEADER`.
    pub fn wait_for_first_view(&self, node: usize) {
        let log = self.whole_log(node);
        let listening = log.iter().rev().find(|event| event.event == "LISTENING").unwrap();
        for (server, path) in [("http", "/v1/members"), ("consul", "/v1/catalog/services")] {
            if listening.get(server).parse::<SocketAddr>().is_ok() {
                let address = self.server_address(node, server);
                wait_until("the node's first view", || !lacks_first_view(address, path));
            }
        }
    }

    /// Returns the leader according to the latest `LEADER` event.
    pub fn leader(&mut self) -> usize {
        self.poll_logs();
        let latest = self.seen.iter().rev().find(|(_, e)| e.event == "LEADER").expect("a leader was elected");
        let name = latest.1.get("leader").to_owned();
        self.cluster.find(&name).expect("the leader is a node of this cluster")
    }

    /// Returns the cluster's directory.
    pub fn path(&self) -> &Path {
        self.cluster.directory.path()
    }

    /// Returns the indexes of the seeds.
    pub fn seeds(&self) -> Vec<usize> {
        self.cluster.indexes_of(Role::Seed)
    }

    /// Returns the indexes of the peers.
    pub fn peers(&self) -> Vec<usize> {
        self.cluster.indexes_of(Role::Peer)
    }

    /// Returns a node's address.
    pub fn address(&self, index: usize) -> Address {
        self.cluster.nodes[index].record.address
    }

    /// Returns a node's address as a socket address.
    pub fn socket(&self, index: usize) -> SocketAddr {
        self.address(index).socket()
    }

    /// Returns a seed's data directory.
    pub fn data_dir(&self, seed: usize) -> PathBuf {
        self.cluster.nodes[seed].record.data.clone().expect("a seed has a directory")
    }

    /// Sends SIGKILL, and waits until the node has exited.
    pub fn kill(&mut self, index: usize) {
        let mut process = self.cluster.nodes[index].process.take().expect("the node is running");
        process.kill();
        process.wait_or_kill(DEADLINE);
    }

    /// Sends SIGSTOP.
    pub fn pause(&mut self, index: usize) {
        self.cluster.nodes[index].process.as_mut().expect("the node is running").pause();
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self, index: usize) {
        self.cluster.nodes[index].process.as_mut().expect("the node is running").resume();
    }

    /// Stops a node with SIGTERM and returns its exit code.
    pub fn stop(&mut self, index: usize) -> Option<i32> {
        let mut process = self.cluster.nodes[index].process.take().expect("the node is running");
        process.terminate();
        process.wait_or_kill(DEADLINE)
    }

    /// Starts a node, unless it is running. A secure node that serves HTTP gets a read token, unless it has a token.
    pub fn start(&mut self, index: usize) {
        if self.cluster.is_alive(index) {
            return;
        }
        let args = self.args_of(index).clone();
        let is_secure = self.cluster.layout.secure || self.cluster.directory.token_path().exists();
        let serves_http = ["--http", "--consul"].iter().any(|option| value_of(&args, option).is_some());
        let own = ["--http-read-token", "--http-token"].iter().find_map(|option| value_of(&args, option));
        if is_secure && serves_http {
            let file = self.path().join(own.unwrap_or("reads.token"));
            // Every release that lacks the option allows local reads.
            if own.is_none() && self.cluster.layout.program == program() {
                if !file.exists() {
                    std::fs::write(&file, "the-read-token-of-the-tests").expect("the directory is writable");
                }
                self.args_of(index).push(format!("--http-read-token={}", file.display()));
            }
            self.token_files.insert(index, file);
        }
        self.cluster.start(index).expect("the process starts");
        *self.args_of(index) = args;
    }

    /// Returns the options of all nodes that have the role of this one.
    fn args_of(&mut self, index: usize) -> &mut Vec<String> {
        match self.cluster.nodes[index].record.role() {
            Role::Seed => &mut self.cluster.layout.seed_args,
            Role::Peer => &mut self.cluster.layout.peer_args,
        }
    }

    /// Restarts the first seed with `options`, and waits until it listens.
    pub fn restart_seed(&mut self, options: &[&str]) {
        self.stop(0);
        self.cluster.layout.seed_args = options.iter().map(|option| (*option).to_owned()).collect();
        let mark = self.mark();
        self.start(0);
        self.wait_for("the seed to listen", mark, &[0], |_, event| event.event == "LISTENING");
    }

    /// Returns the address of a node's `server`, which is `http` or `dns`, from its latest `LISTENING` event.
    pub fn server_address(&self, index: usize, server: &str) -> SocketAddr {
        let log = self.whole_log(index);
        let address =
            log.iter().rev().find(|event| event.event == "LISTENING").unwrap().get(server).parse().unwrap();
        set_token_file(address, self.token_files.get(&index).cloned());
        address
    }

    /// Starts one more peer with the layout's present arguments, and waits until it has joined and serves its view.
    pub fn add_peer(&mut self) -> usize {
        let peer = self.cluster.add(Role::Peer).expect("a free port");
        self.start(peer);
        self.wait_for_all("JOINED", &[peer]);
        self.wait_for_first_view(peer);
        peer
    }

    /// Writes a line to a peer's console.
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

/// Returns the value of `option`, which is the next argument or follows `=`.
fn value_of<'a>(args: &'a [String], option: &str) -> Option<&'a str> {
    args.iter().enumerate().find_map(|(index, arg)| match arg.strip_prefix(option)? {
        "" => args.get(index + 1).map(String::as_str),
        rest => rest.strip_prefix('='),
    })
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
