//! Helpers for the wire abuse tests.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use serde_json::{Value, json};

use super::sockets::{json_frame, read_message, round_trip};
use crate::common::{ClusterLogs, TestCluster, status, wait_until};

/// The memory growth that a node is allowed in one test, in KiB. It is generous because allocators retain freed memory.
pub(crate) const GROWTH_MAX: u64 = 64 << 10;

/// A minimal JSON member that only answers pings.
pub(crate) struct StubMember {
    pub(crate) me: SocketAddr,
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) accept_thread: Option<JoinHandle<()>>,
}

impl StubMember {
    pub(crate) fn start(cluster: &TestCluster) -> Self {
        let listener = TcpListener::bind((cluster.ip, 0)).expect("a port is free");
        let me = listener.local_addr().expect("the listener is bound");
        let stopped = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&stopped);
        let accept_thread = std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                if end.load(Ordering::SeqCst) {
                    return;
                }
                std::thread::spawn(move || answer_pings(me, &stream));
            }
        });
        StubMember { me, stopped, accept_thread: Some(accept_thread) }
    }

    pub(crate) fn request(&self) -> Value {
        register_request(self.me)
    }
}

impl Drop for StubMember {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // Wake the accept thread. The connect fails only if that thread has already exited.
        let _ = TcpStream::connect(self.me);
        if let Some(accept_thread) = self.accept_thread.take() {
            let _ = accept_thread.join();
        }
    }
}

pub(crate) fn answer_pings(me: SocketAddr, mut stream: &TcpStream) {
    let pong = json_frame(&json!({"type": "PONG", "from_ip": me.ip().to_string(), "from_port": me.port()}));
    while let Ok(message) = read_message(stream) {
        if message["type"] == "PING" && stream.write_all(&pong).is_err() {
            return;
        }
    }
}

pub(crate) fn register_request(address: SocketAddr) -> Value {
    json!({"type": "REGISTER_REQUEST", "ip": address.ip().to_string(), "port": address.port()})
}

pub(crate) fn native_cluster(seeds: usize, peers: usize) -> TestCluster {
    let mut cluster = TestCluster::form_with_long_timeouts(seeds, peers, &[]);
    let seeds = cluster.seeds();
    let peers = cluster.peers();
    cluster.wait_for_all("LEADER", &seeds);
    cluster.wait_for_all("NEIGHBOURS", &peers);
    // A peer may join before the last seed logs it. Wait, so that all later events belong to the test.
    for peer in peers {
        let name = cluster.address(peer).to_string();
        cluster.wait_for("a registration at every seed", 0, &seeds, |_, e| {
            e.event == "REGISTERED" && e.get("peer") == name
        });
    }
    cluster
}

/// Waits until every peer has a link, so that broadcasts arrive.
pub(crate) fn wait_for_links(cluster: &mut TestCluster) {
    let peers = cluster.peers();
    cluster.wait_for_all("LINK_UP", &peers);
}

/// Returns the value of a seed's counter.
pub(crate) fn counter(seed: SocketAddr, name: &str) -> u64 {
    parse_counter(&status(seed), name)
}

/// Returns the value of a counter in the output of `coterie status`, or 0 if it is absent.
pub(crate) fn parse_counter(status: &str, name: &str) -> u64 {
    let count = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    count.unwrap_or(0)
}

/// Returns the value of a peer's counter, read through its console.
pub(crate) fn peer_counter(cluster: &mut TestCluster, peer: usize, name: &str) -> u64 {
    let before = stderr_of(cluster, peer).lines().count();
    cluster.write_stdin(peer, "/counters");
    // The error for this unknown command marks the end of the counters.
    cluster.write_stdin(peer, "/end-of-counters");
    let mut console_output = String::new();
    wait_until("the counters on the console", || {
        console_output = stderr_of(cluster, peer);
        console_output.lines().skip(before).any(|line| line.contains("end-of-counters"))
    });
    let of = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    console_output.lines().skip(before).find_map(of).unwrap_or(0)
}

pub(crate) fn stderr_of(cluster: &TestCluster, node: usize) -> String {
    let path = coterie_local_cluster::directory::stderr_path(&cluster.cluster.nodes[node].record);
    fs::read_to_string(path).unwrap_or_default()
}

pub(crate) fn pid(cluster: &TestCluster, node: usize) -> u32 {
    cluster.cluster.nodes[node].record.pid.expect("the node is running")
}

/// Returns a node's resident memory in KiB.
pub(crate) fn resident_kib(cluster: &TestCluster, node: usize) -> u64 {
    let status =
        fs::read_to_string(format!("/proc/{}/status", pid(cluster, node))).expect("the node is running");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the status has VmRSS");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

pub(crate) fn descriptor_count(cluster: &TestCluster, node: usize) -> usize {
    fs::read_dir(format!("/proc/{}/fd", pid(cluster, node))).expect("the node is running").count()
}

pub(crate) fn assert_memory_bounded(cluster: &TestCluster, before: &[u64]) {
    for (node, before) in before.iter().enumerate() {
        let now = resident_kib(cluster, node);
        assert!(now <= before + GROWTH_MAX, "node {node} grew from {before} to {now} KiB");
    }
}

pub(crate) fn resident_kib_per_node(cluster: &TestCluster) -> Vec<u64> {
    (0..cluster.cluster.nodes.len()).map(|node| resident_kib(cluster, node)).collect()
}

pub(crate) fn assert_no_panics(cluster: &mut TestCluster) {
    assert!(!cluster.stderr().contains("panicked"), "{}", cluster.stderr());
    for node in 0..cluster.cluster.nodes.len() {
        assert!(cluster.cluster.is_alive(node), "node {node} has exited: {}", cluster.stderr());
    }
}

/// Asserts that a new member can join and that a broadcast reaches all peers. Returns the new member.
pub(crate) fn assert_serves(cluster: &mut TestCluster, content: &str) -> StubMember {
    let mark = cluster.mark();
    let newcomer = StubMember::start(cluster);
    let answer = round_trip(cluster.socket(0), &newcomer.request());
    assert_eq!(answer["status"], "ok", "{answer}");
    let seeds = cluster.seeds();
    let peers = cluster.peers();
    let name = newcomer.me.to_string();
    cluster.wait_for("the newcomer at every seed", mark, &seeds, |_, e| {
        e.event == "REGISTERED" && e.get("peer") == name
    });
    cluster.wait_for("the newcomer in every view", mark, &peers, |_, e| e.event == "VIEW");
    let (origin, others) = peers.split_first().expect("there are peers");
    cluster.write_stdin(*origin, content);
    cluster.wait_for("gossip", mark, others, |_, e| e.event == "GOSSIP" && e.get("content") == content);
    newcomer
}

/// Kills the last peer and waits until all other nodes have logged its death.
pub(crate) fn assert_detects_death(cluster: &mut TestCluster) {
    let mark = cluster.mark();
    let victim = *cluster.peers().last().expect("there are peers");
    let dead = cluster.address(victim);
    cluster.kill(victim);
    let others: Vec<usize> = (0..cluster.cluster.nodes.len()).filter(|node| *node != victim).collect();
    cluster.wait_for_death(mark, dead, &others);
}
