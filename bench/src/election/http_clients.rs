//! `coterie bench election --http-client`: kills a leader that campaigns through the HTTP API of its own peer.
//!
//! The client is a program with the arguments and output of `clients/examples/leader.go`. The benchmark acts as its
//! store, so a takeover ends when the successor's first write arrives.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_common::{Role, Timestamp};
use coterie_local_cluster::{Cluster, Layout, NodeProcess, Tail};

use super::{Case, PAUSE, SERVERS, with_logs};
use crate::fault::reap;
use crate::nodes::with_cluster;
use crate::{Series, logs};

/// The time in which a client must send its write after it has connected.
const WRITE_TIME_MAX: Duration = Duration::from_secs(1);

/// The number of kills that one peer may see in a row, and the rest that restarts its count. After a further kill, the
/// peer would delay the campaign of its next client.
const KILLS_BEFORE_REST: (usize, Duration) = (4, Duration::from_secs(5));

/// Times `rounds` takeovers among `candidates` copies of `program`, in a new cluster in `directory`.
pub(super) fn takeovers(
    program: &Path,
    directory: &Path,
    candidates: usize,
    rounds: usize,
) -> Result<Series, Failure> {
    let program = std::path::absolute(program)?;
    let peer_args = ["--http", "0", "--messages", "0"].map(str::to_owned).to_vec();
    let layout = Layout { peer_args, ..Layout::for_current_exe(SERVERS, candidates)? };
    with_cluster(Some(directory), layout, |cluster| {
        let measure = |peers| Clients::start(&program, directory, peers)?.measure(rounds);
        start_peers(cluster).and_then(measure).map_err(|problem| with_logs(&problem, directory))
    })
}

/// Starts the cluster, waits until all peers are members, and returns their URLs.
fn start_peers(cluster: &mut Cluster) -> Result<Vec<String>, Failure> {
    cluster.start_all()?;
    let mut joining = cluster.indexes_of(Role::Peer);
    let count = joining.len();
    let mut urls = Vec::new();
    let started = logs::wait(
        "the peers to join",
        || cluster.events(),
        |node, event| {
            match event.event.as_str() {
                "LISTENING" if joining.contains(&node) => urls.push(format!("http://{}", event.get("http"))),
                "JOINED" => joining.retain(|peer| *peer != node),
                _ => {}
            }
            joining.is_empty() && urls.len() == count
        },
    );
    started.map_err(Failure::running)?;
    Ok(urls)
}

/// A write that has reached the store.
#[derive(Clone, Copy)]
struct Arrival {
    token: u64,
    process: u32,
    time: Timestamp,
}

/// Starts a thread that accepts every write. It ends with the first write after the receiver is dropped.
fn start_store() -> io::Result<(SocketAddr, Receiver<Arrival>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let (sender, arrivals) = channel();
    std::thread::spawn(move || {
        let mut arrivals = listener.incoming().map_while(Result::ok).filter_map(receive_write);
        arrivals.try_for_each(|arrival| sender.send(arrival))
    });
    Ok((address, arrivals))
}

/// Reads and answers `TOKEN by LANGUAGE PID`. Returns `None` if the client sent something else or was killed first.
fn receive_write(mut stream: TcpStream) -> Option<Arrival> {
    stream.set_read_timeout(Some(WRITE_TIME_MAX)).ok()?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line).ok()?;
    let time = wall();
    let _ = stream.write_all(b"stored\n");
    let mut words = line.split_whitespace();
    Some(Arrival { token: words.next()?.parse().ok()?, process: words.last()?.parse().ok()?, time })
}

/// One client for each peer. Dropping it kills them.
struct Clients<'a> {
    program: &'a Path,
    directory: &'a Path,
    peers: Vec<String>,
    processes: Vec<NodeProcess>,
    store: SocketAddr,
    arrivals: Receiver<Arrival>,
}

impl<'a> Clients<'a> {
    fn start(program: &'a Path, directory: &'a Path, peers: Vec<String>) -> Result<Self, Failure> {
        let (store, arrivals) = start_store()?;
        let mut clients = Clients { program, directory, peers, processes: Vec::new(), store, arrivals };
        clients.processes =
            (0..clients.peers.len()).map(|client| clients.start_one(client)).collect::<Result<_, _>>()?;
        Ok(clients)
    }

    /// Starts a client, and waits until it campaigns.
    fn start_one(&self, client: usize) -> Result<NodeProcess, Failure> {
        let path = self.directory.join(format!("client_{client}.txt"));
        let output = File::options().create(true).append(true).open(&path)?;
        let mut tail = Tail::from_end(&path);
        let mut command = Command::new(self.program);
        command.arg(&self.peers[client]).arg(self.store.to_string());
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let process = NodeProcess::spawn(&mut command)
            .map_err(|error| Failure::running(format!("cannot run {}: {error}", self.program.display())))?;
        let is_waiting = || tail.lines().iter().any(|line| line == "waiting").then_some(());
        logs::poll_until("the client to print \"waiting\"", is_waiting).map_err(Failure::running)?;
        Ok(process)
    }

    fn measure(mut self, rounds: usize) -> Result<Series, Failure> {
        let mut leader = self.wait_for_token_above(0)?;
        let mut times = Vec::new();
        for round in 0..rounds {
            // The clients lead in turn. The kill of a leader that has rested counts as its first.
            if round > 0 && round % (KILLS_BEFORE_REST.0 * self.peers.len()) == 0 {
                logs::settle(KILLS_BEFORE_REST.1, Vec::new);
            }
            logs::settle(PAUSE + rand::random_range(Case::Kill.jitter()), Vec::new);
            let client = self.processes.iter().position(|process| process.id() == leader.process);
            let client = client.ok_or_else(|| {
                Failure::running(format!(
                    "process {} wrote, but the benchmark did not start it",
                    leader.process
                ))
            })?;
            let began = wall();
            self.processes[client].kill();
            leader = self.wait_for_token_above(leader.token)?;
            if leader.time < began {
                return Err(Failure::running(format!("token {} was used before the fault", leader.token)));
            }
            times.push(leader.time.since(began));
            reap(&mut self.processes[client]);
            self.processes[client] = self.start_one(client)?;
        }
        Ok(Series::new(times))
    }

    /// Returns the first write with a higher token.
    fn wait_for_token_above(&self, token: u64) -> Result<Arrival, Failure> {
        let found = || self.arrivals.try_iter().find(|arrival| arrival.token > token);
        logs::poll_until("a write with a higher token", found).map_err(Failure::running)
    }
}
