//! A cluster of either system on five hosts: one for each seed, and two for any number of peers.
//!
//! Consul's servers count as seeds here, and its client agents as peers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Address, Role};
use coterie_local_cluster::directory::{seed_list_path, stderr_path};
use coterie_local_cluster::{LogEvent, NodeProcess, NodeRecord};
use serde_json::{Value, json};

use super::api::{Api, TOKEN};
use super::pace::{Timer, Turn};
use super::point::{Case, Point, System};
use crate::loopback::Loopback;
use coterie_lab::tool::run;
use coterie_lab::{HostKind, HostLayout, Lab, within};

/// The indices of the seeds, both as nodes and as hosts.
pub(super) const SEEDS: Range<usize> = 0..3;

/// The host of the peers that always have a fast link, and the host of the others.
pub(super) const NEAR: usize = 3;
pub(super) const SITE: usize = 4;

/// The time limit for each step before the network becomes slow.
pub(super) const SETUP_TIMEOUT: Duration = Duration::from_secs(90);

/// The first port of each kind. A node adds its index.
const PEER_PORTS: u16 = 6000;
const API_PORTS: u16 = 8500;
const MONITOR_PORTS: u16 = 9000;

/// A seed or a peer.
#[derive(Debug)]
pub(super) struct Node {
    /// The name in the catalog.
    pub(super) name: String,
    pub(super) api: Api,
    /// The monitoring port. Consul has none.
    pub(super) monitor: Option<Api>,
    role: Role,
    address: Address,
    /// The directory of the node's service definitions, if it has any.
    services: Option<PathBuf>,
    log: PathBuf,
    process: Option<NodeProcess>,
}

impl Node {
    /// Returns the index of a seed's last applied entry.
    pub(super) fn applied(&self) -> io::Result<usize> {
        if let Some(monitor) = &self.monitor {
            return monitor.metric("coterie_applied");
        }
        let agent: Value = serde_json::from_str(&self.api.get("/v1/agent/self")?.body)?;
        agent["Stats"]["raft"]["applied_index"].as_str().unwrap_or_default().parse().map_err(io::Error::other)
    }
}

/// A running cluster. Dropping it removes everything but the logs.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) lab: Lab,
    pub(super) system: System,
    pub(super) case: Case,
    pub(super) program: PathBuf,
    logs: PathBuf,
    /// The names of the nodes that were killed before any removal.
    killed: Vec<String>,
    /// The namespace of the bridge. It keeps the packets away from this machine's firewall.
    _switch: Loopback,
}

impl Cluster {
    /// Starts the seeds, and waits until all of them vote. `program` is the executable of the point's system.
    pub(super) fn form(point: Point, program: &Path, logs: &Path) -> io::Result<Self> {
        let Point { system, case, .. } = point;
        let turn = Turn::take();
        let switch = Loopback::enter_new()?;
        let layout =
            HostLayout { seeds: SEEDS.len(), peers: 2, seed_args: Vec::new(), peer_args: Vec::new() };
        let lab = Lab::new(HostKind::Namespaces { program: program.into() }, &layout)?;
        let mut cluster = Cluster {
            nodes: Vec::new(),
            lab,
            system,
            case,
            program: program.into(),
            logs: logs.into(),
            killed: Vec::new(),
            _switch: switch,
        };
        if system == System::CoterieSecure {
            cluster.create_credentials()?;
        }
        for host in SEEDS {
            cluster.add(host, &[])?;
        }
        drop(turn);
        let timer = Timer::start(SETUP_TIMEOUT);
        for Node { api, .. } in &cluster.nodes {
            timer.wait_for("the seeds to form a cluster", || {
                api.get("/v1/catalog/nodes?consistent")?;
                Ok(api.list("/v1/status/peers")?.len() == SEEDS.len())
            })?;
        }
        Ok(cluster)
    }

    fn create_credentials(&self) -> io::Result<()> {
        let path = |name: &str| self.lab.path().join(name).display().to_string();
        let (program, seed) = (self.program.to_string_lossy(), self.lab.hosts[0].address);
        run(&program, &["keygen", "--config", &seed_list_path(self.lab.path()).to_string_lossy()])?;
        let key = path(&format!("seed_{}_{}.key", seed.ip(), seed.port()));
        run(&program, &["token", "--key-file", &key, "--uses", "100", "--to", &path("join.token")])?;
        fs::write(path("http.token"), TOKEN)
    }

    /// Starts a new node on a host, and returns its index.
    pub(super) fn add(&mut self, host: usize, definitions: &[Value]) -> io::Result<usize> {
        let index = self.nodes.len();
        let (role, mut address) = (self.lab.hosts[host].role, self.lab.hosts[host].address);
        if role == Role::Peer {
            address = Address::new(address.ip(), PEER_PORTS + index as u16);
        }
        let name = node_name(role, &address.to_string());
        let services = (!definitions.is_empty()).then(|| self.lab.path().join(format!("{name}.services")));
        if let Some(directory) = &services {
            fs::create_dir(directory)?;
            fs::write(directory.join("all.json"), json!({ "services": definitions }).to_string())?;
        }
        let api = Api { network: Arc::new(self.lab.network(host)?), port: API_PORTS + index as u16 };
        let monitor = (self.system != System::Consul)
            .then(|| Api { port: MONITOR_PORTS + index as u16, ..api.clone() });
        let log = self.logs.join(format!("{name}.txt"));
        self.nodes.push(Node { name, api, monitor, role, address, services, log, process: None });
        self.start(index)?;
        Ok(index)
    }

    /// Starts or restarts a node.
    pub(super) fn start(&mut self, index: usize) -> io::Result<()> {
        let node = &self.nodes[index];
        let process = within(&node.api.network, || match &node.monitor {
            Some(monitor) => self.spawn_coterie(node, monitor.port),
            None => self.spawn_consul(node),
        })?;
        self.nodes[index].process = Some(process);
        Ok(())
    }

    pub(super) fn kill(&mut self, index: usize) -> io::Result<()> {
        if !self.removed()?.contains(&self.nodes[index].name) {
            self.killed.push(self.nodes[index].name.clone());
        }
        self.nodes[index].process = None;
        Ok(())
    }

    fn spawn_coterie(&self, node: &Node, monitor_port: u16) -> io::Result<NodeProcess> {
        let options = match (node.role, self.system == System::CoterieSecure) {
            (Role::Seed, false) => "",
            (Role::Seed, true) => "--http-token http.token --lease 10s",
            (Role::Peer, false) => "--messages 0",
            (Role::Peer, true) => "--messages 0 --http-token http.token --token-file join.token --lease 10s",
        };
        let line = format!("--consul {} --http-monitor {monitor_port} {options}", node.api.port);
        let mut args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        args.extend(node.services.iter().map(|directory| format!("--services-dir={}", directory.display())));
        let mut program = Command::new(&self.program);
        if (self.case, node.role) == (Case::Snapshot, Role::Seed) {
            // `has_purged` needs this level, because no metric or event shows a purge.
            program.env("RUST_LOG", "info");
        }
        coterie_local_cluster::Command::new(program, &self.record(node), self.lab.path(), &args).spawn()
    }

    fn record(&self, node: &Node) -> NodeRecord {
        NodeRecord {
            role: node.role.lower().to_owned(),
            address: node.address,
            http: None,
            pid: None,
            log: node.log.clone(),
            data: (node.role == Role::Seed).then(|| self.lab.path().join(&node.name)),
            key: None,
        }
    }

    fn spawn_consul(&self, node: &Node) -> io::Result<NodeProcess> {
        let servers: Vec<String> =
            self.lab.hosts[SEEDS].iter().map(|host| host.address.to_string()).collect();
        let settings = json!({
            "node_name": node.name,
            "data_dir": node.name,
            "server": node.role == Role::Seed,
            "bootstrap_expect": if node.role == Role::Seed { servers.len() } else { 0 },
            "retry_join": servers,
            "bind_addr": node.address.ip(),
            "ports": { "http": node.api.port, "serf_lan": node.address.port(), "serf_wan": -1, "dns": -1 },
            "disable_update_check": true,
        });
        let file = self.lab.path().join(format!("{}.json", node.name));
        fs::write(&file, settings.to_string())?;
        let log = File::options().create(true).append(true).open(&node.log)?;
        let mut command = Command::new(&self.program);
        command.args(["agent", "-config-file"]).arg(file).current_dir(self.lab.path());
        command.args(node.services.iter().map(|directory| format!("-config-dir={}", directory.display())));
        NodeProcess::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    /// Returns the index of the leader, as the first seed knows it.
    pub(super) fn leader(&self) -> io::Result<usize> {
        let mut leader = None;
        Timer::start(SETUP_TIMEOUT).wait_for("a leader", || {
            let address = self.nodes[0].api.get("/v1/status/leader")?.body;
            leader = self.nodes[SEEDS]
                .iter()
                .position(|seed| address.contains(&format!("{}:", seed.address.ip())));
            Ok(leader.is_some())
        })?;
        Ok(leader.unwrap_or_default())
    }

    pub(super) fn follower(&self) -> io::Result<usize> {
        Ok((self.leader()? + 1) % SEEDS.len())
    }

    /// Returns whether a peer is ready, and the node `witness` lists it as alive.
    pub(super) fn has_joined(&self, peer: usize, witness: usize) -> io::Result<bool> {
        let node = &self.nodes[peer];
        match &node.monitor {
            Some(monitor) => monitor.get("/ready"),
            None => node.api.get("/v1/status/leader"),
        }?;
        self.nodes[witness].api.lists_alive(&node.name)
    }

    pub(super) fn log(&self, index: usize) -> io::Result<String> {
        fs::read_to_string(&self.nodes[index].log)
    }

    /// Returns whether a Coterie seed has discarded entries of its Raft log.
    pub(super) fn has_purged(&self, seed: usize) -> io::Result<bool> {
        let stderr = fs::read_to_string(stderr_path(&self.record(&self.nodes[seed])))?;
        Ok(stderr.lines().any(|line| line.contains("purge log,") && !line.contains("purge_upto: None")))
    }

    /// Returns the names of the members that the seeds have declared dead although they were running.
    pub(super) fn removed_alive(&self) -> io::Result<Vec<String>> {
        Ok(self.removed()?.into_iter().filter(|name| !self.killed.contains(name)).collect())
    }

    /// Returns the names of the members that the seeds have declared dead so far.
    pub(super) fn removed(&self) -> io::Result<Vec<String>> {
        Ok(self.removals()?.into_keys().collect())
    }

    /// Returns how often the seeds have declared each member dead. Consul's count is that of one leader.
    pub(super) fn removals(&self) -> io::Result<BTreeMap<String, usize>> {
        let dead_in = |line: &str| match self.system {
            System::Consul => Some(line.split_once("marking health critical: member=")?.1.to_owned()),
            System::Coterie | System::CoterieSecure => {
                let event = LogEvent::parse(line).filter(|it| it.event == "DEAD_CONFIRMED")?;
                Some(node_name(Role::Peer, event.get("dead")))
            }
        };
        let mut counts = BTreeMap::new();
        for seed in SEEDS {
            let names: Vec<String> = self.log(seed)?.lines().filter_map(dead_in).collect();
            for name in &names {
                let count = counts.entry(name.clone()).or_default();
                *count = names.iter().filter(|other| *other == name).count().max(*count);
            }
        }
        Ok(counts)
    }
}

/// Returns Coterie's default name for a node. Consul's nodes get the same.
fn node_name(role: Role, address: &str) -> String {
    format!("{}-{}", role.lower(), address.replace(['.', ':'], "-"))
}
