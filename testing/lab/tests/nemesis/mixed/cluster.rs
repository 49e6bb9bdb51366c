//! The hosts and processes of the mixed cluster, and the state that its members should publish.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use coterie_common::Address;
use coterie_lab::{HostKind, HostLayout, Lab};
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::directory::seed_list_path;
use serde_json::json;

use crate::common::{DEADLINE, program};

/// The hosts for seeds. One of them is a spare.
pub(super) const SEED_HOSTS: Range<usize> = 0..4;
pub(super) const MEMBER_HOSTS: Range<usize> = 4..9;
pub(super) const OPERATOR_HOST: usize = 9;

/// What runs on each of [`MEMBER_HOSTS`].
const MEMBERS: [Kind; 5] = [Kind::Peer, Kind::Peer, Kind::Wrapper, Kind::Wrapper, Kind::Python];

/// The peer and the wrapper that ask for a lease at their join. The other peer holds none.
const OWN_LEASE_HOSTS: [usize; 2] = [5, 6];

/// The length that they ask for if the seeds have no `--lease`. Otherwise they ask for that of the seeds.
const OWN_LEASE: &str = "2s";

const HTTP_PORT: u16 = 8080;
pub(super) const DNS_PORT: u16 = 8600;

/// The port of the service `web`, on which nothing listens.
pub(super) const SERVICE_PORT: u16 = 8000;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nemesis/mixed/member.py");
const PYTHON_CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python");

/// The program that runs on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Seed,
    /// `coterie peer`, with a service whose check is a command.
    Peer,
    /// `coterie lead`.
    Wrapper,
    /// A Python member that campaigns and has a service.
    Python,
}

pub(super) fn kind_of(host: usize) -> Kind {
    host.checked_sub(MEMBER_HOSTS.start).map_or(Kind::Seed, |index| MEMBERS[index])
}

pub(super) fn members_of(kind: Kind) -> Vec<usize> {
    MEMBER_HOSTS.filter(|host| kind_of(*host) == kind).collect()
}

/// The state that a member with a service should publish.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Desired {
    /// The value of the tag `turn`.
    pub(super) turn: u64,
    pub(super) is_healthy: bool,
    pub(super) is_draining: bool,
    /// The number of times that a peer's service has become unhealthy since the peer started.
    pub(super) failures: u32,
}

pub(super) fn create_lab() -> Lab {
    let (seeds, peers) = (SEED_HOSTS.len(), MEMBER_HOSTS.len() + 1);
    let layout = HostLayout { seeds, peers, seed_args: Vec::new(), peer_args: Vec::new() };
    Lab::new(HostKind::Namespaces { program: program() }, &layout).expect("the hosts are created")
}

/// The processes on a lab's hosts. The lab itself starts none.
pub(super) struct Cluster<'a> {
    pub(super) lab: &'a mut Lab,
    /// The seeds' `--lease`. With one they have no pause tolerance, and without one they have the defaults for both.
    lease: Option<&'static str>,
    /// The hosts of the current seeds.
    pub(super) seeds: Vec<usize>,
    /// The processes that should be running, by host.
    processes: BTreeMap<usize, NodeProcess>,
    /// The desired state of each member that has a service.
    pub(super) desired: BTreeMap<usize, Desired>,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(lab: &'a mut Lab, lease: Option<&'static str>) -> Self {
        let seeds: Vec<usize> = SEED_HOSTS.skip(1).collect();
        let mut cluster =
            Cluster { lab, lease, seeds: Vec::new(), processes: BTreeMap::new(), desired: BTreeMap::new() };
        cluster.set_seeds(seeds.clone());
        for host in [members_of(Kind::Peer), members_of(Kind::Python)].concat() {
            cluster.set_desired(host, Desired { is_healthy: true, ..Desired::default() });
        }
        seeds.into_iter().chain(MEMBER_HOSTS).for_each(|host| cluster.start_node(host));
        cluster
    }

    pub(super) fn address(&self, host: usize) -> Address {
        self.lab.hosts[host].address
    }

    pub(super) fn http_address(&self, host: usize) -> SocketAddr {
        SocketAddr::new(self.address(host).ip(), HTTP_PORT)
    }

    pub(super) fn name(&self, host: usize) -> String {
        format!("{:?}{host}", kind_of(host)).to_lowercase()
    }

    /// Returns the path of one of a host's files.
    pub(super) fn file(&self, host: usize, extension: &str) -> PathBuf {
        self.lab.path().join(self.name(host)).with_extension(extension)
    }

    /// Records the current seeds, and writes their list for the processes that start later.
    pub(super) fn set_seeds(&mut self, seeds: Vec<usize>) {
        let addresses = seeds.iter().map(|seed| self.address(*seed));
        let list: String = addresses.map(|it| format!("{},{}\n", it.ip(), it.port())).collect();
        replace_file(&seed_list_path(self.lab.path()), &list);
        self.seeds = seeds;
    }

    /// Records a member's desired state, and writes the files that its check or its program reads. A peer's tag and
    /// maintenance mode also need the operator's commands.
    pub(super) fn set_desired(&mut self, host: usize, desired: Desired) {
        let Desired { turn, is_healthy, is_draining, .. } = desired;
        let state = json!({"turn": turn, "healthy": is_healthy, "draining": is_draining});
        replace_file(&self.file(host, "desired"), &state.to_string());
        replace_file(&self.file(host, "healthy"), if is_healthy { "yes" } else { "" });
        self.desired.insert(host, desired);
    }

    pub(super) fn start_node(&mut self, host: usize) {
        self.start_with(host, &[]);
    }

    /// Starts a host's program with its usual options and `options`.
    pub(super) fn start_with(&mut self, host: usize, options: &[&str]) {
        let stderr = File::options().create(true).append(true).open(self.file(host, "stderr")).unwrap();
        let mut command = Command::new("ip");
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.args(["netns", "exec", &format!("{}-{}", self.lab.name(), self.lab.hosts[host].name)]);
        self.add_program(&mut command, host);
        command.args(options).stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr);
        let before = self.processes.insert(host, NodeProcess::spawn(&mut command).expect("the node starts"));
        assert!(before.is_none(), "{} was started twice", self.name(host));
        if kind_of(host) == Kind::Peer {
            // A peer without a state directory forgets its maintenance mode and its failures.
            self.set_desired(host, Desired { is_draining: false, failures: 0, ..self.desired[&host] });
        }
    }

    fn add_program(&self, command: &mut Command, host: usize) {
        let (address, list) = (self.address(host).to_string(), seed_list_path(self.lab.path()));
        let add_node = |command: &mut Command, words: &[&str]| {
            command.arg(program()).args(words).arg(&address).arg("--config").arg(&list);
            command.env("COTERIE_INSECURE", "true");
            command.args(["--failure-timeout", "2s", "--log-file"]).arg(self.file(host, "log"));
            if OWN_LEASE_HOSTS.contains(&host) {
                command.args(["--lease", self.lease.unwrap_or(OWN_LEASE)]);
            }
        };
        let dns = SocketAddr::new(self.address(host).ip(), DNS_PORT);
        let servers = [format!("--http={}", self.http_address(host)), format!("--dns={dns}")];
        match kind_of(host) {
            Kind::Seed => {
                add_node(command, &["seed"]);
                command.args(servers);
                if let Some(lease) = self.lease {
                    command.args(["--lease", lease, "--pause-tolerance=0s"]);
                }
                command.args(["--changes-from=anywhere", "--data-dir"]).arg(self.file(host, "data"));
            }
            Kind::Peer => {
                add_node(command, &["peer"]);
                command.args(servers).args([
                    "--messages=0",
                    "--accept-changes-from=anywhere",
                    "--state-dir=none",
                ]);
                command.arg(format!("--tag=turn={}", self.desired[&host].turn));
                command.arg(format!("--service=web:{SERVICE_PORT}"));
                command.arg(format!("--health-check=cmd:test -s '{}'", self.file(host, "healthy").display()));
                command.args(["--health-interval=300ms", "--health-timeout=1m", "--health-fall=1"]);
            }
            Kind::Wrapper => {
                add_node(command, &["lead", "jobs", "--address"]);
                // The process that acts is the command's child, so a kill of the command alone would miss it.
                command.args(["--", "sh", "-c", r#"python3 -S "$0" command "$1" & wait"#, SCRIPT]);
                command.arg(self.file(host, "report"));
            }
            Kind::Python => {
                command.env("PYTHONPATH", PYTHON_CLIENT).args(["python3", "-B", SCRIPT, "member"]);
                command
                    .arg(self.file(host, "report"))
                    .arg(&address)
                    .arg(&list)
                    .arg(self.file(host, "desired"));
            }
        }
    }

    pub(super) fn process(&mut self, host: usize) -> &mut NodeProcess {
        self.processes.get_mut(&host).expect("the node was started")
    }

    /// Kills a host's process with SIGKILL, if it has one.
    pub(super) fn kill(&mut self, host: usize) {
        self.processes.remove(&host);
    }

    /// Sends SIGTERM, and waits for the exit.
    pub(super) fn stop(&mut self, host: usize) {
        self.process(host).terminate();
        self.wait_for_exit(host);
    }

    pub(super) fn wait_for_exit(&mut self, host: usize) {
        let status = self.process(host).wait_or_kill(DEADLINE);
        assert!(status.is_some(), "{} did not exit by itself: {}", self.name(host), self.stderr(host));
        self.processes.remove(&host);
    }

    /// Kills a seed and deletes its data directory.
    pub(super) fn erase(&mut self, seed: usize) {
        self.kill(seed);
        if self.file(seed, "data").exists() {
            std::fs::remove_dir_all(self.file(seed, "data")).unwrap();
        }
    }

    fn stderr(&self, host: usize) -> String {
        std::fs::read_to_string(self.file(host, "stderr")).unwrap_or_default()
    }

    /// Panics if a process has exited, has panicked or has raised an exception.
    pub(super) fn assert_running(&mut self) {
        for host in 0..OPERATOR_HOST {
            let is_alive = self.processes.get_mut(&host).is_none_or(NodeProcess::is_alive);
            let stderr = self.stderr(host);
            let has_failed = !is_alive || stderr.contains("panicked") || stderr.contains("Traceback");
            assert!(!has_failed, "{} failed: {stderr}", self.name(host));
        }
    }
}

/// Replaces a file so that no reader sees a part of it.
fn replace_file(path: &std::path::Path, content: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, content).unwrap();
    std::fs::rename(new, path).unwrap();
}
