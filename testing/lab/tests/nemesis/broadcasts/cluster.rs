//! The processes of the cluster that broadcasts. It has one seed, because broadcasts do not pass through seeds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use coterie_lab::{HostKind, HostLayout, Lab};
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::directory::seed_list_path;

use super::member::{self, TOKEN_FILE};
use super::record::{Record, State};
use crate::common::{DEADLINE, program};

pub(super) const SEED_HOST: usize = 0;

/// The members by host.
pub(super) const MEMBERS: [(usize, Kind); 6] = [
    (1, Kind::Rust),
    (2, Kind::Python),
    (3, Kind::Http),
    (4, Kind::Rust),
    (5, Kind::Python),
    (6, Kind::Http),
];

/// A peer's HTTP server, on the loopback interface of its own host.
const HTTP_ADDRESS: &str = "127.0.0.1:8080";
const HTTP_TOKEN: &str = "the-http-token-of-the-broadcast-nemesis";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nemesis/broadcasts/member.py");
const PYTHON_CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python");

/// The API with which a member sends and receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rust,
    Python,
    Http,
}

/// One run of a member.
struct Member {
    kind: Kind,
    name: String,
    /// The HTTP client. It precedes `node`, so that it is killed first.
    client: Option<NodeProcess>,
    node: NodeProcess,
}

/// The reader of a journal.
struct Journal {
    name: String,
    reader: BufReader<File>,
    /// The start of a line whose end has not been written yet.
    line: String,
}

pub(super) fn create_lab() -> Lab {
    // Several faults last until the seed has removed a silent member.
    let seed_args = vec!["--pause-tolerance=0s".to_owned()];
    let layout = HostLayout { seeds: 1, peers: MEMBERS.len(), seed_args, peer_args: Vec::new() };
    Lab::new(HostKind::Namespaces { program: program() }, &layout).expect("the hosts are created")
}

/// The members on a lab's hosts, and their record.
pub(super) struct Cluster<'a> {
    pub(super) lab: &'a mut Lab,
    pub(super) record: Record,
    is_secure: bool,
    members: BTreeMap<usize, Member>,
    /// The journals of all runs so far.
    journals: Vec<Journal>,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(lab: &'a mut Lab, is_secure: bool) -> Self {
        let mut cluster = Cluster {
            lab,
            record: Record::default(),
            is_secure,
            members: BTreeMap::new(),
            journals: Vec::new(),
        };
        fs::write(cluster.lab.path().join("http.token"), HTTP_TOKEN).unwrap();
        if is_secure {
            cluster.operate("keygen");
            cluster
                .operate(&format!("token {} --reusable --for 7days --to {TOKEN_FILE}", cluster.key_option()));
        }
        cluster.lab.start(SEED_HOST).expect("the seed starts");
        MEMBERS.into_iter().for_each(|(host, kind)| cluster.start_member(host, kind));
        cluster
    }

    fn namespace(&self, host: usize) -> String {
        format!("{}-{}", self.lab.name(), self.lab.hosts[host].name)
    }

    /// Returns a command that runs its arguments on a host, in the lab's directory.
    fn command(&self, host: usize) -> Command {
        let mut command = Command::new("ip");
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("PYTHONPATH", PYTHON_CLIENT).env("COTERIE_CONFIG", seed_list_path(self.lab.path()));
        command.args(["netns", "exec", &self.namespace(host)]).current_dir(self.lab.path());
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// Runs an operator's command on the seed's host.
    fn operate(&self, line: &str) {
        let output = self.command(SEED_HOST).arg(program()).args(line.split_whitespace()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn key_option(&self) -> String {
        let seed = self.lab.hosts[SEED_HOST].address;
        if self.is_secure {
            format!("--key-file seed_{}_{}.key", seed.ip(), seed.port())
        } else {
            String::new()
        }
    }

    /// Saves a backup, kills the seed, and starts a new cluster from the backup.
    pub(super) fn restore(&mut self) {
        self.operate(&format!("backup save cluster.backup {}", self.key_option()));
        self.lab.kill(SEED_HOST).unwrap();
        self.lab.lose_disk(SEED_HOST).unwrap();
        let (address, name) = (self.lab.hosts[SEED_HOST].address, self.namespace(SEED_HOST));
        self.operate(&format!("backup restore cluster.backup --address {address} --data-dir data/{name}"));
        self.lab.start(SEED_HOST).unwrap();
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.lab.path().join(name).with_extension(extension)
    }

    pub(super) fn start_member(&mut self, host: usize, kind: Kind) {
        let name = format!("{kind:?}{host}-{}", self.journals.len()).to_lowercase();
        let address = self.lab.hosts[host].address.to_string();
        let reader = BufReader::new(File::create_new(self.file(&name, "journal")).unwrap());
        let stderr = File::create_new(self.file(&name, "stderr")).unwrap();
        let spawn = |command: &mut Command| {
            NodeProcess::spawn(command.stderr(stderr.try_clone().unwrap())).expect("the member starts")
        };
        let mut command = self.command(host);
        let node = spawn(match kind {
            Kind::Rust => command
                .arg(std::env::current_exe().unwrap())
                .args(["--exact", "broadcasts::member::member_process", "--nocapture"])
                .env(member::VARIABLE, format!("{name} {address}")),
            Kind::Python => command
                .args(["python3", "-B", SCRIPT, "member", &name, &address])
                .arg(seed_list_path(self.lab.path())),
            // With two neighbours, the peer depends on relays for most senders.
            Kind::Http => command
                .arg(program())
                .args(["peer", &address, "--messages=0", "--max-neighbours=2", "--http", HTTP_ADDRESS])
                .args(["--http-token=http.token", &format!("--log-file={name}.log")])
                .args(self.is_secure.then(|| format!("--token-file={TOKEN_FILE}"))),
        });
        let client = ["python3", "-B", SCRIPT, "client", &name, HTTP_ADDRESS, HTTP_TOKEN];
        let client = (kind == Kind::Http).then(|| spawn(self.command(host).args(client)));
        self.record.set_state(&name, State::Running);
        self.journals.push(Journal { name: name.clone(), reader, line: String::new() });
        self.members.insert(host, Member { kind, name, client, node });
    }

    pub(super) fn name(&self, host: usize) -> &str {
        &self.members[&host].name
    }

    pub(super) fn kind(&self, host: usize) -> Kind {
        self.members[&host].kind
    }

    pub(super) fn node(&mut self, host: usize) -> &mut NodeProcess {
        &mut self.members.get_mut(&host).unwrap().node
    }

    /// Kills a member with SIGKILL.
    pub(super) fn kill(&mut self, host: usize) {
        self.record.set_state(&self.members.remove(&host).unwrap().name, State::Killed);
    }

    /// Makes a member send a burst and leave gracefully.
    pub(super) fn leave(&mut self, host: usize) {
        let Member { name, client, node, .. } = self.members.remove(&host).unwrap();
        for mut process in client.into_iter().chain([node]) {
            process.terminate();
            assert_eq!(process.wait_or_kill(DEADLINE), Some(0), "the exit code of {name}");
        }
        self.record.set_state(&name, State::Left);
    }

    /// Adds the journals' new lines to the record. Panics if a member has failed.
    pub(super) fn collect(&mut self) {
        for Journal { name, reader, line } in &mut self.journals {
            while reader.read_line(line).unwrap() > 0 && line.ends_with('\n') {
                self.record.add(name, &std::mem::take(line));
            }
        }
        for Journal { name, .. } in &self.journals {
            let stderr = fs::read_to_string(self.file(name, "stderr")).unwrap();
            assert!(!stderr.contains("panicked") && !stderr.contains("Traceback"), "{name} failed: {stderr}");
        }
        for Member { name, client, node, .. } in self.members.values_mut() {
            assert!(client.iter_mut().chain([node]).all(NodeProcess::is_alive), "{name} has exited");
        }
    }
}
