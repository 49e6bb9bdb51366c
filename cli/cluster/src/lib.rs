//! Runs a cluster of real seed and peer processes on this machine. `coterie up`, the benchmarks and the process tests
//! use it.
//!
//! Lock a `Directory`, describe the cluster with a `Layout`, and pass both to `Cluster::prepare`. The `Cluster` then
//! starts and stops the nodes and reads their event logs as `LogEvent`s. Nodes are identified by their index in
//! `Cluster::nodes`.
//!
//! A directory that already holds a cluster is resumed with the same nodes and ports. Dropping the `Cluster` kills its
//! processes. On Linux they also die if this process is killed.

pub mod directory;
pub mod event;
pub mod process;
mod signal;
pub mod tail;
mod times;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use coterie_common::net::ports::{LISTENING, bind_advice, free};
use coterie_common::net::tcp;
use coterie_common::{Address, Role};
use rand::RngExt;

pub use directory::{Directory, NodeRecord};
pub use event::LogEvent;
pub use process::{Command, NodeProcess};
pub use tail::Tail;
pub use times::TimesArgs;

/// The size of a cluster and the settings with which its nodes start.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The number of seeds.
    pub seeds: usize,
    /// The number of peers.
    pub peers: usize,
    /// The IP address on which all nodes listen.
    pub ip: IpAddr,
    /// The first of the nodes' consecutive ports. With `None`, any free ports are used.
    pub base_port: Option<u16>,
    /// Further arguments for every seed.
    pub seed_args: Vec<String>,
    /// Further arguments for every peer.
    pub peer_args: Vec<String>,
    /// Whether this is a demo cluster. Its peers get a `name` tag, and its seeds serve HTTP and forward commands.
    pub is_demo: bool,
    /// Whether each peer serves a socket at [`Directory::socket_path`].
    pub has_sockets: bool,
    /// Whether the nodes have process groups of their own, so that Ctrl-C does not reach them.
    pub is_detached: bool,
    /// Whether the cluster is secure, with seed keys and a join token.
    pub secure: bool,
    /// The executable that has `seed` and `peer` as commands.
    pub program: PathBuf,
}

/// A node of the cluster, running or not.
#[derive(Debug)]
pub struct Node {
    /// The node's short name, such as `s1` or `p3`.
    pub name: String,
    /// The node's entry in `cluster.json`.
    pub record: NodeRecord,
    /// The node's process, if it was started.
    pub process: Option<NodeProcess>,
    /// The reader of the node's event log. It skips the events of earlier runs of the cluster.
    pub tail: Tail,
}

/// A local cluster. Its nodes are child processes that die with the calling process.
#[derive(Debug)]
pub struct Cluster {
    /// The directory with the cluster's files.
    pub directory: Directory,
    /// The nodes, seeds first.
    pub nodes: Vec<Node>,
    /// The settings with which the nodes start.
    pub layout: Layout,
}

impl Cluster {
    /// Creates a cluster's files in `directory`, or reuses those that exist. Starts no process.
    pub fn prepare(mut directory: Directory, layout: Layout) -> io::Result<Self> {
        if directory.nodes().is_empty() {
            let records = layout.records(&directory)?;
            directory.write(records)?;
        }
        let nodes = named(directory.nodes().to_vec()).map(|(name, record)| {
            let tail = Tail::from_end(&record.log);
            Node { name, record, process: None, tail }
        });
        let nodes = nodes.collect();
        Ok(Cluster { directory, nodes, layout })
    }

    /// Starts every node that is not running.
    pub fn start_all(&mut self) -> io::Result<()> {
        (0..self.nodes.len()).try_for_each(|index| self.start(index))
    }

    /// Starts a node, unless it is running.
    pub fn start(&mut self, index: usize) -> io::Result<()> {
        if self.is_alive(index) {
            return Ok(());
        }
        let node = &mut self.nodes[index];
        let mut args = match node.record.role() {
            Role::Seed => self.layout.seed_args.clone(),
            Role::Peer => self.layout.peer_args.clone(),
        };
        match node.record.role() {
            Role::Seed if self.layout.is_demo => {
                // Reuse the previous port if it is free, so that an open web page keeps working.
                let is_free = |http: &String| http.parse().is_ok_and(|http| tcp::bind(http).is_ok());
                let http = node.record.http.clone().filter(is_free).unwrap_or_else(|| "0".to_owned());
                let orders = self.directory.orders_path().display().to_string();
                args.extend(["--http".to_owned(), http, "--orders".to_owned(), orders]);
                if self.directory.token_path().exists() {
                    let token = self.directory.http_token_path()?.display().to_string();
                    args.extend(["--http-token".to_owned(), token]);
                }
            }
            Role::Peer if self.layout.is_demo => {
                args.extend(["--tag".to_owned(), format!("name={}", node.name)]);
            }
            Role::Seed | Role::Peer => {}
        }
        if node.record.role() == Role::Peer && self.layout.has_sockets {
            args.extend([
                "--socket".to_owned(),
                self.directory.socket_path(&node.name).display().to_string(),
            ]);
        }
        if node.record.role() == Role::Peer && self.directory.token_path().exists() {
            args.extend(["--token-file".to_owned(), self.directory.token_path().display().to_string()]);
        }
        #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix has process groups"))]
        let mut program = std::process::Command::new(&self.layout.program);
        #[cfg(unix)]
        if self.layout.is_detached {
            std::os::unix::process::CommandExt::process_group(&mut program, 0);
        }
        let process = Command::new(program, &node.record, self.directory.path(), &args).spawn()?;
        node.record.pid = Some(process.id());
        node.process = Some(process);
        self.write_records()
    }

    /// Returns the token that HTTP writes need, if the cluster is secure.
    pub fn http_token(&self) -> io::Result<Option<String>> {
        if !self.directory.token_path().exists() {
            return Ok(None);
        }
        // During a rotation, the file has two secrets.
        let secrets = std::fs::read_to_string(self.directory.http_token_path()?)?;
        Ok(secrets.trim().split(['\r', '\n']).next().map(|secret| secret.trim().to_owned()))
    }

    /// Records the HTTP address that a node has logged.
    pub fn set_http_address(&mut self, index: usize, http: &str) -> io::Result<()> {
        self.nodes[index].record.http = Some(http.to_owned());
        self.write_records()
    }

    fn write_records(&mut self) -> io::Result<()> {
        let records = self.nodes.iter().map(|node| node.record.clone()).collect();
        self.directory.write(records)
    }

    /// Adds a node on a free port, without starting it, and returns its index. A seed is also added to the seed list.
    pub fn add(&mut self, role: Role) -> io::Result<usize> {
        let address = free(self.layout.ip, 1)?.remove(0);
        let mut record = self.directory.new_record(role, address);
        if role == Role::Seed && self.directory.token_path().exists() {
            record.key = Some(self.directory.make_key(address)?.to_string());
        }
        let name = name_of(role, self.indexes_of(role).len() + 1);
        let tail = Tail::from_end(&record.log);
        self.nodes.push(Node { name, record, process: None, tail });
        self.write_records()?;
        Ok(self.nodes.len() - 1)
    }

    /// Whether a node's process is running.
    pub fn is_alive(&mut self, index: usize) -> bool {
        self.nodes[index].process.as_mut().is_some_and(NodeProcess::is_alive)
    }

    /// Returns the index of the node with this name, such as `p3`, or this address.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name || node.record.address.to_string() == name)
    }

    /// Returns the indexes of the nodes with this role.
    pub fn indexes_of(&self, role: Role) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&index| self.nodes[index].record.role() == role).collect()
    }

    /// Reads the new events of all nodes. Returns them sorted by time, each with its node's index.
    pub fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let mut events: Vec<(usize, LogEvent)> = Vec::new();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            events.extend(node.tail.events().into_iter().map(|event| (index, event)));
        }
        events.sort_by(|(_, a), (_, b)| a.time.cmp(&b.time));
        events
    }

    /// Stops all nodes gracefully, peers first. Kills those that do not stop in time.
    pub fn stop_all(&mut self) {
        for role in [Role::Peer, Role::Seed] {
            let indexes = self.indexes_of(role);
            for index in &indexes {
                if let Some(process) = &mut self.nodes[*index].process {
                    process.terminate();
                }
            }
            for index in &indexes {
                if let Some(mut process) = self.nodes[*index].process.take() {
                    process.wait_or_kill(process::STOP_TIME_MAX);
                }
                self.nodes[*index].record.pid = None;
            }
        }
        let _ = self.write_records();
    }
}

impl Layout {
    /// Returns a layout that runs the current executable on free loopback ports.
    pub fn for_current_exe(seeds: usize, peers: usize) -> io::Result<Self> {
        Ok(Layout {
            seeds,
            peers,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            base_port: None,
            seed_args: Vec::new(),
            peer_args: Vec::new(),
            is_demo: false,
            has_sockets: false,
            is_detached: false,
            secure: false,
            program: std::env::current_exe()?,
        })
    }

    fn records(&self, directory: &Directory) -> io::Result<Vec<NodeRecord>> {
        let count = self.seeds + self.peers;
        let addresses = match self.base_port {
            Some(base) => consecutive_addresses(self.ip, base, count)?,
            None => free(self.ip, count)?,
        };
        let role = |index| if index < self.seeds { Role::Seed } else { Role::Peer };
        let record = |index: usize| directory.new_record(role(index), addresses[index]);
        let mut records: Vec<NodeRecord> = (0..addresses.len()).map(record).collect();
        if self.is_demo {
            let others =
                free(self.ip, count + self.seeds)?.into_iter().filter(|http| !addresses.contains(http));
            for (record, http) in records.iter_mut().take(self.seeds).zip(others) {
                record.http = Some(http.to_string());
            }
        }
        if self.secure {
            for record in records.iter_mut().take(self.seeds) {
                record.key = Some(directory.make_key(record.address)?.to_string());
            }
            directory.make_token(addresses[0])?;
        }
        Ok(records)
    }
}

/// Returns the name of the `count`th node of a role, such as `s1` or `p3`.
fn name_of(role: Role, count: usize) -> String {
    let letter = if role == Role::Seed { 's' } else { 'p' };
    format!("{letter}{count}")
}

/// Pairs each record with its name, which follows from its position.
fn named(records: Vec<NodeRecord>) -> impl Iterator<Item = (String, NodeRecord)> {
    let mut seeds = 0;
    let mut peers = 0;
    records.into_iter().map(move |record| {
        let count = if record.role() == Role::Seed { &mut seeds } else { &mut peers };
        *count += 1;
        (name_of(record.role(), *count), record)
    })
}

/// Returns the address of the node called `name` in the cluster in `directory`.
pub fn address_of(directory: &Path, name: &str) -> io::Result<Option<Address>> {
    let mut nodes = named(directory::read_records(directory)?);
    Ok(nodes.find(|(called, _)| called == name).map(|(_, record)| record.address))
}

/// Returns `count` addresses with consecutive ports from `base`. Fails if one of the ports is in use.
fn consecutive_addresses(ip: IpAddr, base: u16, count: usize) -> io::Result<Vec<Address>> {
    let mut addresses = Vec::new();
    for offset in 0..count {
        let port = u16::try_from(offset).ok().and_then(|offset| base.checked_add(offset));
        let port = port.ok_or_else(|| {
            io::Error::other(format!("{count} consecutive ports from {base} would exceed 65535"))
        })?;
        let address = Address::new(ip, port);
        let explain = |e: io::Error| {
            io::Error::new(e.kind(), format!("{address}: {e}{}", bind_advice(address.socket(), &e)))
        };
        tcp::bind(address.socket()).map_err(explain)?;
        addresses.push(address);
    }
    Ok(addresses)
}

/// Returns the first of `count` consecutive free ports outside the ephemeral range.
pub fn free_base_port(ip: IpAddr, count: usize) -> io::Result<u16> {
    let last = u16::try_from(count).ok().and_then(|count| LISTENING.end.checked_sub(count));
    let range = LISTENING.start..last.unwrap_or_default();
    if range.is_empty() {
        return Err(io::Error::other(format!("the port range {LISTENING:?} is too small for {count} nodes")));
    }
    let mut tries = (0..100).map(|_| rand::rng().random_range(range.clone()));
    let free = tries.find(|base| consecutive_addresses(ip, *base, count).is_ok());
    free.ok_or_else(|| {
        io::Error::other(format!("cannot find {count} consecutive free ports in {LISTENING:?}"))
    })
}
