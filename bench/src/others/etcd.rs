//! Measures etcd's time from the failure of its leader to the next committed write.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use coterie_common::{Address, Instant};
use serde_json::Value;

use crate::fault::{Fault, reap};
use crate::logs;
use coterie_local_cluster::NodeProcess;

/// The timeout for one request.
///
/// New writes are sent while earlier ones are pending. A write that was forwarded to the dead leader is answered only
/// after seven seconds, long after a new leader is elected.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `rounds` rounds on `servers` etcd servers. Each round kills or pauses the leader and then restarts it.
pub(crate) fn failover(
    directory: &Path,
    servers: usize,
    fault: Fault,
    rounds: usize,
) -> Result<Vec<Duration>, Failure> {
    let mut clients = free(Ipv4Addr::LOCALHOST.into(), 2 * servers)?;
    let peers = clients.split_off(servers);
    let etcd = Etcd { directory, clients, peers };
    let mut processes = (0..servers).map(|server| etcd.start(server)).collect::<io::Result<Vec<_>>>()?;
    let mut times = Vec::new();
    for _ in 0..rounds {
        (0..servers).try_for_each(|server| etcd.write(server, Clock::start()).map(drop))?;
        let leader = logs::poll_until("a leader", || (0..servers).find(|server| etcd.is_leader(*server)));
        let leader = leader.map_err(Failure::running)?;
        let process = &mut processes[leader];
        let clock = Clock::start();
        fault.inject(process);
        times.push(etcd.write((leader + 1) % servers, clock)?.since(Instant::START));
        reap(process);
        *process = etcd.start(leader)?;
    }
    Ok(times)
}

/// An etcd cluster: its directory, and each server's client and peer address.
struct Etcd<'a> {
    directory: &'a Path,
    clients: Vec<Address>,
    peers: Vec<Address>,
}

impl Etcd<'_> {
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
