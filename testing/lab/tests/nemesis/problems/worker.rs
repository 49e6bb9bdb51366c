//! The application on each worker's host: a copy of this test program that runs only `worker_process`. It campaigns, owns
//! shards and serves an instance of the service. A fault changes its behaviour with a file in its working directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use coterie::{Error, LocalMember, Shard};
use coterie_lab::Lab;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::cluster::{
    HOSTS, HTTP_PORT, LEASE_SECONDS, MEMBER_PORT, MEMBER_WORKER, PORT_WORKER, SECRET, SERVICE_PORT, headers,
};
use super::record::{ELECTION, GROUP};
use super::{now, sleep};
use crate::harness::{request, send, socket_path, test_on};

/// All work produces nothing, and fails after the number of seconds in this file.
pub(super) const FAIL_FILE: &str = "fail-after";
/// The work on [`POISON_UNIT`] fails at once.
pub(super) const POISON_FILE: &str = "poison";
/// The health check fails.
pub(super) const UNHEALTHY_FILE: &str = "unhealthy";

const POISON_UNIT: &str = "jobs/3";
const SHARDS: u32 = 6;

/// The variables that give a worker its host, and the address that it has as a member.
const HOST: &str = "COTERIE_NEMESIS_HOST";
const ADDRESS: &str = "COTERIE_NEMESIS_ADDRESS";

const STEP: Duration = Duration::from_millis(300);
const RETRY: Duration = Duration::from_secs(1);

pub(super) fn command(lab: &Lab, host: usize) -> Command {
    let mut command = test_on(lab, host, "problems::worker::worker_process");
    command
        .env(HOST, host.to_string())
        .env(ADDRESS, format!("{}:{MEMBER_PORT}", lab.hosts[host].address.ip()));
    command
}

/// The main function of a worker. It does nothing in an ordinary run of the tests.
#[test]
fn worker_process() {
    let Ok(host) = std::env::var(HOST) else { return };
    let worker = Worker(host.parse().unwrap());
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, SERVICE_PORT)).unwrap();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(std::thread::spawn(move || serve(&it))));
    });
    if worker.0 == MEMBER_WORKER {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        if let Err(error) = runtime.block_on(worker.run_member()) {
            eprintln!("{error}");
            std::process::exit(1);
        }
    } else {
        std::thread::spawn(move || worker.run_client(&format!("elections/{ELECTION}/candidates?")));
        worker.run_client(&format!("shard-groups/{GROUP}/candidates?shards={SHARDS}&"));
    }
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let head: Vec<_> =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let is_failing =
        head.iter().any(|it| it.starts_with("GET /healthz")) && Path::new(UNHEALTHY_FILE).exists();
    let status = if is_failing { "500 Internal Server Error" } else { "200 OK" };
    stream
        .write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").as_bytes())
}

/// The application on the host with this index.
#[derive(Clone, Copy)]
struct Worker(usize);

impl Worker {
    fn write(self, unit: &str, token: u64, is_productive: bool) {
        let write = json!([unit, HOSTS[self.0], token, is_productive]).to_string();
        // The store ends before the workers.
        let _ = UnixDatagram::unbound().unwrap().send_to(write.as_bytes(), socket_path(Path::new("..")));
    }

    /// Writes to the store once. Returns false if the work fails.
    fn step(self, unit: &str, token: u64, held_since: f64) -> bool {
        let fails_after = std::fs::read_to_string(FAIL_FILE).ok().and_then(|it| it.parse().ok());
        let fails_after =
            if unit == POISON_UNIT && Path::new(POISON_FILE).exists() { Some(0.0) } else { fails_after };
        self.write(unit, token, fails_after.is_none());
        fails_after.is_none_or(|it| now() - held_since < it)
    }

    /// Works as a member, with the host's peer as its witness, until SIGTERM.
    async fn run_member(self) -> Result<(), Error> {
        let join = coterie::join(std::env::var(ADDRESS).unwrap())
            .seed_list("../config.csv")
            .token_file("join.token");
        let member = join
            .tag("name", format!("{}-app", HOSTS[self.0]))
            .witness("peer.sock")
            .log_file("member.log")
            .await?;
        let mut stop = signal(SignalKind::terminate()).unwrap();
        tokio::select! {
            _ = stop.recv() => member.leave().await,
            result = tokio::spawn(self.lead(member.clone())) => result.unwrap()?,
            result = tokio::spawn(self.own_shards(member.clone())) => result.unwrap()?,
        }
        Ok(())
    }

    async fn lead(self, member: LocalMember) -> Result<(), Error> {
        loop {
            let (leadership, held_since) = (member.election(ELECTION).campaign().await?, now());
            while tokio::time::timeout(STEP, leadership.lost()).await.is_err() {
                if leadership.is_leader() && !self.step(ELECTION, leadership.token(), held_since) {
                    leadership.fail();
                    break;
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn own_shards(self, member: LocalMember) -> Result<(), Error> {
        loop {
            let mut candidacy = member.shard_group(GROUP, SHARDS).join().await?;
            while let Some(shard) = candidacy.next().await {
                tokio::spawn(self.own(shard));
            }
        }
    }

    async fn own(self, shard: Shard) {
        let (unit, held_since) = (format!("{GROUP}/{}", shard.index()), now());
        while shard.is_owner() {
            if shard.is_release_requested() {
                return self.write(&unit, shard.token(), false);
            } else if !self.step(&unit, shard.token(), held_since) {
                return shard.fail();
            }
            tokio::time::sleep(STEP).await;
        }
    }

    /// Works as a client of the peer's HTTP API, with one candidate after the other.
    fn run_client(self, target: &str) {
        let pid = if self.0 == PORT_WORKER {
            String::new()
        } else {
            format!("&ends_with_pid={}", std::process::id())
        };
        loop {
            if let Err(error) = self.run_candidate(&format!("POST /v1/{target}ttl={LEASE_SECONDS}s{pid}")) {
                eprintln!("{error}");
            }
            sleep(RETRY.as_secs_f64());
        }
    }

    /// Returns a connection to the peer whose reads wait for `timeout`, and the headers of a request.
    fn connect(self, timeout: Duration) -> io::Result<(File, String)> {
        if self.0 == PORT_WORKER {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, HTTP_PORT))?;
            stream.set_read_timeout(Some(timeout))?;
            return Ok((OwnedFd::from(stream).into(), headers(SECRET)));
        }
        let stream = UnixStream::connect("peer.sock")?;
        stream.set_read_timeout(Some(timeout))?;
        Ok((OwnedFd::from(stream).into(), "\r\nHost: localhost\r\nContent-Type: application/json".to_owned()))
    }

    fn call(self, call: &str, body: &str) -> io::Result<Value> {
        let (stream, headers) = self.connect(Duration::from_secs(LEASE_SECONDS))?;
        match request(stream, call, &headers, body)? {
            (..300, body) => Ok(serde_json::from_str(&body).unwrap_or_default()),
            other => Err(io::Error::other(format!("{call}: {other:?}"))),
        }
    }

    /// Follows one stream of events. The peer counts a stream that closes without `DELETE` as a failure.
    fn run_candidate(self, call: &str) -> io::Result<()> {
        let (stream, headers) = self.connect(STEP)?;
        send(&stream, call, &headers, "")?;
        let (mut stream, mut text, mut path) = (BufReader::new(stream), Vec::new(), String::new());
        let (mut deadline, mut step_at) = (0.0, 0.0);
        // The `leading` line of each unit, and when that has arrived.
        let mut held = BTreeMap::<String, (Value, f64)>::new();
        loop {
            // A chunk holds whole lines, so the other lines are headers and the sizes of chunks.
            let line: Value = match stream.read_until(b'\n', &mut text) {
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock) => Value::Null,
                Ok(0) | Err(_) => return Err(io::Error::other(format!("{call}: the stream has ended"))),
                Ok(_) => serde_json::from_slice(&std::mem::take(&mut text)).unwrap_or_default(),
            };
            let unit = line["shard"].as_u64().map_or(ELECTION.to_owned(), |it| format!("{GROUP}/{it}"));
            match line["event"].as_str() {
                Some("waiting") => path = format!("/v1/candidates/{}", line["candidate"].as_str().unwrap()),
                Some("heartbeat") => {
                    deadline = now()
                        + self.call(&format!("POST {path}/renew"), "")?["valid_ms"].as_f64().unwrap() / 1e3;
                }
                Some("leading") => drop(held.insert(unit, (line, now()))),
                Some("release") if held.get(&unit).is_some_and(|(it, _)| it["token"] == line["token"]) => {
                    held.remove(&unit);
                    self.write(&unit, line["token"].as_u64().unwrap(), false);
                    self.call(&format!("POST {path}/release"), &line.to_string())?;
                }
                Some("lost") => return self.call(&format!("DELETE {path}"), "").map(drop),
                _ => {}
            }
            if (step_at..deadline).contains(&now()) {
                step_at = now() + STEP.as_secs_f64();
                let failed = held.extract_if(.., |unit, (line, since)| {
                    !self.step(unit, line["token"].as_u64().unwrap(), *since)
                });
                for (unit, (mut line, _)) in failed {
                    if unit == ELECTION {
                        return Err(io::Error::other("the leader's work has failed"));
                    }
                    line["failed"] = true.into();
                    self.call(&format!("POST {path}/release"), &line.to_string())?;
                }
            }
        }
    }
}
