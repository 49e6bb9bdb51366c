//! Runs etcd: measures the time from the failure of its leader to the next committed write, and calls its election API.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use coterie_common::{Address, Instant};
use serde_json::{Value, json};

use crate::fault::{Fault, reap};
use crate::logs;
use coterie_local_cluster::NodeProcess;

/// The timeout for one request.
///
/// New writes are sent while earlier ones are pending. A write that was forwarded to the dead leader is answered only
/// after seven seconds, long after a new leader is elected.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a candidate renews its lease per lease time. etcd's Go client aims at three. With two, less of the lease
/// remains at a fault, which favours etcd.
pub(crate) const RENEWALS_PER_LEASE: u32 = 2;

/// Runs `rounds` rounds on `servers` etcd servers. Each round kills or pauses the leader and then restarts it.
pub(crate) fn failover(
    directory: &Path,
    servers: usize,
    fault: Fault,
    rounds: usize,
) -> Result<Vec<Duration>, Failure> {
    let etcd = Etcd::new(directory, servers)?;
    let mut processes = (0..servers).map(|server| etcd.start(server)).collect::<io::Result<Vec<_>>>()?;
    let mut times = Vec::new();
    for _ in 0..rounds {
        let leader = etcd.wait_for_leader()?;
        let process = &mut processes[leader];
        let clock = Clock::start();
        fault.inject(process)?;
        times.push(etcd.write((leader + 1) % servers, clock)?.since(Instant::START));
        reap(process);
        *process = etcd.start(leader)?;
    }
    Ok(times)
}

/// Starts a new cluster in `directory`, and calls `measure` with the client address of its Raft leader. That server
/// answers soonest, because it forwards nothing.
pub(crate) fn with_leader<T>(
    directory: &Path,
    servers: usize,
    measure: impl FnOnce(Address) -> Result<T, Failure>,
) -> Result<T, Failure> {
    std::fs::create_dir_all(directory)?;
    for server in 0..servers {
        // The data of an earlier run names other ports.
        let _ = std::fs::remove_dir_all(directory.join(format!("{server}.etcd")));
    }
    let etcd = Etcd::new(directory, servers)?;
    let _processes = (0..servers).map(|server| etcd.start(server)).collect::<io::Result<Vec<_>>>()?;
    measure(etcd.clients[etcd.wait_for_leader()?])
}

/// An etcd cluster: its directory, and each server's client and peer address.
struct Etcd<'a> {
    directory: &'a Path,
    clients: Vec<Address>,
    peers: Vec<Address>,
}

impl<'a> Etcd<'a> {
    fn new(directory: &'a Path, servers: usize) -> io::Result<Self> {
        let mut clients = free(Ipv4Addr::LOCALHOST.into(), 2 * servers)?;
        let peers = clients.split_off(servers);
        Ok(Etcd { directory, clients, peers })
    }

    /// Waits until every server accepts writes, and returns the leader.
    fn wait_for_leader(&self) -> Result<usize, Failure> {
        let servers = self.clients.len();
        (0..servers).try_for_each(|server| self.write(server, Clock::start()).map(drop))?;
        logs::poll_until("a leader", || (0..servers).find(|server| self.is_leader(*server)))
            .map_err(Failure::running)
    }

    fn start(&self, server: usize) -> io::Result<NodeProcess> {
        let all: Vec<String> =
            self.peers.iter().enumerate().map(|(name, at)| format!("{name}=http://{at}")).collect();
        let client = format!("http://{}", self.clients[server]);
        let peer = format!("http://{}", self.peers[server]);
        let mut command = Command::new("etcd");
        command
            .args(["--name", &server.to_string(), "--initial-cluster", &all.join(",")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .current_dir(self.directory);
        super::start(&mut command, &self.directory.join(format!("etcd_{server}.txt")))
    }

    fn is_leader(&self, server: usize) -> bool {
        let status = post(self.clients[server], "maintenance/status", "{}");
        status.is_some_and(|status| status["leader"] == status["header"]["member_id"])
    }

    /// Repeats a write until one is committed, and returns the time of the answer.
    fn write(&self, server: usize, clock: Clock) -> Result<Instant, Failure> {
        let server = self.clients[server];
        let (done, written) = mpsc::channel();
        logs::poll_until("a write", || {
            let done = done.clone();
            std::thread::spawn(move || {
                post(server, "kv/put", r#"{"key":"aw=="}"#).map(|_| done.send(clock.now()))
            });
            written.try_recv().ok()
        })
        .map_err(Failure::running)
    }
}

/// A lease that etcd has granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    id: u64,
    pub(crate) time: Duration,
}

impl Lease {
    /// Renews the lease for as long as the process runs.
    pub(crate) fn keep_alive(self, server: Address) {
        loop {
            sleep_thread(self.time / RENEWALS_PER_LEASE);
            post(server, "lease/keepalive", &json!({"ID": self.id.to_string()}).to_string());
        }
    }
}

/// A connection to a server's JSON gateway. It stays open, so that no measured request waits for a handshake.
#[derive(Debug)]
pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) fn connect(server: Address) -> io::Result<Self> {
        let stream = TcpStream::connect(server.socket())?;
        stream.set_nodelay(true)?;
        Ok(Client(BufReader::new(stream)))
    }

    /// Asks for a lease of one second, which etcd raises to its minimum.
    pub(crate) fn grant_shortest_lease(&mut self) -> Result<Lease, Failure> {
        let answer = self.call("lease/grant", &json!({"TTL": 1}))?;
        Ok(Lease { id: integer(&answer, "ID")?, time: Duration::from_secs(integer(&answer, "TTL")?) })
    }

    /// Waits until the holder of `lease` leads. Returns the revision of its key, which is etcd's fencing token, and the
    /// key.
    pub(crate) fn campaign(&mut self, lease: Lease) -> Result<(u64, Value), Failure> {
        // The name is "bench" in Base64.
        let request = json!({"name": "YmVuY2g=", "lease": lease.id.to_string()});
        let key = self.call("election/campaign", &request)?["leader"].take();
        Ok((integer(&key, "rev")?, key))
    }

    pub(crate) fn resign(&mut self, key: &Value) -> Result<(), Failure> {
        self.call("election/resign", &json!({"leader": key})).map(drop)
    }

    /// Times reads that need no consensus. They show about how much a gRPC client could save at most.
    pub(crate) fn round_trip_times(&mut self) -> Result<Vec<Duration>, Failure> {
        let time = |_| {
            logs::settle(Duration::from_millis(20), Vec::new);
            let clock = Clock::start();
            self.call("kv/range", &json!({"key": "aw==", "serializable": true}))?;
            Ok(clock.now().since(Instant::START))
        };
        (0..15).map(time).collect()
    }

    /// Sends a request, and waits for the answer without a time limit.
    fn call(&mut self, path: &str, body: &Value) -> Result<Value, Failure> {
        let body = body.to_string();
        let length = body.len();
        let request =
            format!("POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}");
        self.0.get_mut().write_all(request.as_bytes())?;
        let mut length = 0;
        for line in self.0.by_ref().lines() {
            let line = line?;
            if line.is_empty() {
                break;
            }
            length = line.strip_prefix("Content-Length: ").and_then(|n| n.parse().ok()).unwrap_or(length);
        }
        let mut answer = vec![0; length];
        self.0.read_exact(&mut answer)?;
        let parsed =
            serde_json::from_slice::<Value>(&answer).ok().filter(|answer| answer["header"].is_object());
        parsed.ok_or_else(|| {
            Failure::running(format!("etcd answered {path} with {:?}", String::from_utf8_lossy(&answer)))
        })
    }
}

/// Returns a 64-bit field of an answer, which the gateway writes as a string.
fn integer(answer: &Value, field: &str) -> Result<u64, Failure> {
    let number = answer[field].as_str().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Failure::running(format!("etcd's answer has no {field}: {answer}")))
}

/// Sends a request to a server's JSON gateway. Returns `None` on a timeout or an error.
fn post(server: Address, path: &str, body: &str) -> Option<Value> {
    let mut stream = TcpStream::connect(server.socket()).ok()?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).ok()?;
    let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
    answer["header"].is_object().then_some(answer)
}
