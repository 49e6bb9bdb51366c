//! The recommended set-up: three seeds with keys and default times, and a peer on each other host. It restarts failed processes,
//! as a service manager does.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use coterie_common::Address;
use coterie_common::base::limits::LEASE_DEFAULT;
use coterie_lab::{ControlGroup, HostKind, HostLayout, Lab, within};
use coterie_local_cluster::NodeProcess;
use serde_json::Value;

use super::record::SERVICE;
use super::{now, worker};
use crate::common::program;
use crate::harness::{command_on, request};

/// The names of the hosts, by their index in the lab.
pub(super) const HOSTS: [&str; 7] =
    ["seed-1", "seed-2", "seed-3", "worker-1", "worker-2", "worker-3", "gateway"];
pub(super) const SEEDS: [usize; 3] = [0, 1, 2];

/// The program of the first worker uses its peer's socket, and that of the second its port. The third is a member itself.
pub(super) const WORKERS: [usize; 3] = [SOCKET_WORKER, PORT_WORKER, MEMBER_WORKER];
pub(super) const SOCKET_WORKER: usize = 3;
pub(super) const PORT_WORKER: usize = 4;
pub(super) const MEMBER_WORKER: usize = 5;

/// No fault touches this host. It runs the operator's commands, and the peer through which clients find the service.
pub(super) const GATEWAY: usize = 6;

// Each host has its own network namespace, so fixed ports cannot collide.
pub(super) const HTTP_PORT: u16 = 8080;
pub(super) const SERVICE_PORT: u16 = 8000;
pub(super) const MEMBER_PORT: u16 = 7001;

/// The seeds' default lease.
pub(super) const LEASE_SECONDS: u64 = LEASE_DEFAULT.as_secs();

/// The secret of every node's HTTP API.
pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";
pub(super) const CONFIG: &str = "--config=../config.csv";

/// The delay of a restart in the shipped unit of a seed, in seconds.
const RESTART_DELAY: f64 = 2.0;

/// A peer may wait 5 s for its programs. After this time, a stop becomes a kill.
const STOP_TIME_MAX: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Program {
    Node,
    Worker,
    /// A loop that uses up the host's CPU quota.
    Busy,
}

pub(super) fn programs_of(host: usize) -> &'static [Program] {
    if WORKERS.contains(&host) { &[Program::Node, Program::Worker] } else { &[Program::Node] }
}

/// One program of one host.
#[derive(Default)]
pub(super) struct Service {
    /// The process, from a start until a stop. It may have failed.
    pub(super) process: Option<NodeProcess>,
    pub(super) is_paused: bool,
    /// The time after which each process is killed.
    pub(super) lifetime: Option<f64>,
    started_at: f64,
    failed_at: Option<f64>,
}

pub(super) fn create_lab() -> Lab {
    let (seeds, peers) = (SEEDS.len(), HOSTS.len() - SEEDS.len());
    let layout = HostLayout { seeds, peers, seed_args: Vec::new(), peer_args: Vec::new() };
    Lab::new(HostKind::Namespaces { program: program() }, &layout).expect("the hosts are created")
}

/// Returns the headers of a request to a node.
pub(super) fn headers(secret: &str) -> String {
    format!("\r\nHost: localhost\r\nAuthorization: Bearer {secret}\r\nContent-Type: application/json")
}

pub(super) struct Cluster<'a> {
    pub(super) lab: &'a Lab,
    networks: Vec<File>,
    services: Mutex<BTreeMap<(usize, Program), Service>>,
    /// The group that the new processes of each host enter. This field follows `services`, so that it is dropped later.
    pub(super) groups: [OnceLock<ControlGroup>; HOSTS.len()],
}

impl<'a> Cluster<'a> {
    /// Creates the keys, tokens and secrets. It starts no process.
    pub(super) fn new(lab: &'a mut Lab) -> Self {
        let networks = (0..HOSTS.len()).map(|host| lab.network(host).unwrap()).collect();
        let cluster = Cluster { lab, networks, services: Mutex::default(), groups: Default::default() };
        for host in 0..HOSTS.len() {
            std::fs::create_dir(cluster.file(host, "")).unwrap();
            std::fs::write(cluster.file(host, "http.token"), SECRET).unwrap();
        }
        assert_success(&cluster.run(GATEWAY, &format!("keygen {CONFIG}")));
        cluster.issue_token(GATEWAY, "--name=operator --drain --for=90days --to=operator.token");
        (SEEDS.len()..HOSTS.len()).for_each(|host| cluster.issue_join_token(host, "90days"));
        cluster
    }

    pub(super) fn address(&self, host: usize) -> Address {
        self.lab.hosts[host].address
    }

    /// Returns a path in the working directory of a host.
    pub(super) fn file(&self, host: usize, name: &str) -> PathBuf {
        self.lab.path().join(HOSTS[host]).join(name)
    }

    fn key_option(&self, seed: usize) -> String {
        format!("--key-file=../seed_{}_{}.key", self.address(seed).ip(), self.address(seed).port())
    }

    fn coterie(&self, host: usize, line: &str) -> Command {
        let mut command = command_on(self.lab, host, program());
        command.args(line.split_whitespace()).current_dir(self.file(host, ""));
        command
    }

    fn run(&self, host: usize, line: &str) -> Output {
        self.coterie(host, line).output().expect("the program runs")
    }

    /// Runs a command as an operator on the gateway.
    pub(super) fn operate(&self, line: &str) -> Output {
        self.run(GATEWAY, &format!("{line} {CONFIG} --token-file=operator.token"))
    }

    /// Runs a command on a seed's host, with its key.
    pub(super) fn administer(&self, seed: usize, line: &str) -> Output {
        self.run(seed, &format!("{line} {CONFIG} {}", self.key_option(seed)))
    }

    fn issue_token(&self, host: usize, options: &str) {
        assert_success(&self.run(host, &format!("token {} {options}", self.key_option(SEEDS[0]))));
    }

    pub(super) fn issue_join_token(&self, host: usize, lifetime: &str) {
        self.issue_token(host, &format!("--reusable --for={lifetime} --to=join.token"));
    }

    fn node_command(&self, host: usize) -> Command {
        let common = format!("{} {CONFIG} --log-file=none --http={HTTP_PORT}", self.address(host));
        if SEEDS.contains(&host) {
            let options = "--data-dir=data --changes-from=anywhere --http-read-token=http.token";
            return self.coterie(host, &format!("seed {common} {} {options}", self.key_option(host)));
        }
        let options = "--token-file=join.token --http-token=http.token --socket=peer.sock --state-dir=state";
        let tags = format!("--tag=name={},zone={}", HOSTS[host], ["a", "b", "c"][host % 3]);
        let mut command = self.coterie(host, &format!("peer {common} {options} {tags} --messages=0"));
        if host != GATEWAY {
            command.arg(format!("--service={SERVICE}:{SERVICE_PORT}"));
            command.arg(format!("--health-check={SERVICE}=http:/healthz"));
        }
        command
    }

    fn spawn(&self, host: usize, program: Program, service: &mut Service) {
        let mut command = match program {
            Program::Node => self.node_command(host),
            Program::Worker => worker::command(self.lab, host),
            Program::Busy => {
                let mut command = command_on(self.lab, host, "sh");
                command.args(["-c", "while :; do :; done"]);
                command
            }
        };
        let log = File::options().create(true).append(true).open(self.log_path(host, program)).unwrap();
        command.current_dir(self.file(host, "")).stdout(log.try_clone().unwrap()).stderr(log);
        let process = NodeProcess::spawn(&mut command).expect("the process starts");
        // The process may have exited already.
        let _ = self.groups[host].get().map(|group| group.add(process.id()));
        (service.process, service.started_at, service.failed_at) = (Some(process), now(), None);
    }

    fn log_path(&self, host: usize, program: Program) -> PathBuf {
        self.file(host, &format!("{program:?}.log").to_lowercase())
    }

    fn services(&self) -> MutexGuard<'_, BTreeMap<(usize, Program), Service>> {
        self.services.lock().unwrap()
    }

    pub(super) fn with<T>(&self, host: usize, program: Program, change: impl FnOnce(&mut Service) -> T) -> T {
        change(self.services().entry((host, program)).or_default())
    }

    pub(super) fn start(&self, host: usize, program: Program) {
        self.with(host, program, |service| self.spawn(host, program, service));
    }

    pub(super) fn kill(&self, host: usize, program: Program) {
        drop(self.with(host, program, |it| it.process.take()));
    }

    pub(super) fn stop(&self, host: usize, program: Program) {
        if let Some(mut process) = self.with(host, program, |it| it.process.take()) {
            process.terminate();
            process.wait_or_kill(STOP_TIME_MAX);
        }
    }

    pub(super) fn restart(&self, host: usize, program: Program) {
        self.stop(host, program);
        self.start(host, program);
    }

    pub(super) fn is_running(&self, host: usize) -> bool {
        self.with(host, Program::Node, |it| {
            !it.is_paused && it.process.as_mut().is_some_and(NodeProcess::is_alive)
        })
    }

    /// Kills the processes whose lifetime has passed, and restarts those that have failed.
    pub(super) fn supervise(&self) {
        for (&(host, program), service) in &mut *self.services() {
            let Some(process) = &mut service.process else { continue };
            if service.lifetime.is_some_and(|it| now() >= service.started_at + it) {
                process.kill();
            }
            let has_failed = !process.is_alive() && process.wait_or_kill(Duration::ZERO) != Some(0);
            if has_failed && now() >= *service.failed_at.get_or_insert_with(now) + RESTART_DELAY {
                self.spawn(host, program, service);
            }
        }
    }

    pub(super) fn assert_no_panic(&self) {
        for &(host, program) in self.services().keys() {
            let path = self.log_path(host, program);
            assert!(!std::fs::read_to_string(&path).unwrap().contains("panicked"), "{path:?} has a panic");
        }
    }

    /// Sends a request from `host` to `to`. Returns the body of the response, unless that fails or takes `seconds`.
    pub(super) fn request(
        &self,
        host: usize,
        to: SocketAddr,
        call: &str,
        body: &str,
        seconds: f64,
    ) -> Option<String> {
        let timeout = Duration::from_secs_f64(seconds);
        let stream = within(&self.networks[host], || TcpStream::connect_timeout(&to, timeout)).ok()?;
        stream.set_read_timeout(Some(timeout)).unwrap();
        let (status, body) = request(stream, call, &headers(SECRET), body).ok()?;
        (status < 300).then_some(body)
    }

    /// Like [`Cluster::request`], to the host's own node.
    pub(super) fn call(&self, host: usize, call: &str, body: &str, seconds: f64) -> Option<String> {
        self.request(host, (Ipv4Addr::LOCALHOST, HTTP_PORT).into(), call, body, seconds)
    }

    /// Returns the JSON at `path`, or null if the request fails.
    pub(super) fn get(&self, host: usize, path: &str) -> Value {
        // A peer asks the seeds in turn, and each silent one takes seconds.
        self.call(host, &format!("GET {path}"), "", 20.0)
            .map_or_default(|it| serde_json::from_str(&it).unwrap())
    }

    pub(super) fn is_ready(&self, host: usize) -> bool {
        self.call(host, "GET /ready", "", 2.0).is_some()
    }
}

#[track_caller]
pub(super) fn assert_success(output: &Output) {
    assert!(output.status.success(), "{output:?}");
}
