//! A whole cluster of real processes on this machine.

pub mod directory;
pub mod event;
pub mod process;
mod signal;
pub mod tail;
mod times;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use coterie_common::net::ports::{LISTENING, free};
use coterie_common::net::tcp;
use coterie_common::{Address, Role};
use rand::RngExt;

pub use directory::{Directory, NodeRecord};
pub use event::LogEvent;
pub use process::{Command, NodeProcess};
pub use tail::Tail;
pub use times::{LeaseArgs, TimesArgs};

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Layout {
    /// How many seeds.
    pub seeds: usize,
    /// How many peers.
    pub peers: usize,
    /// Where they all listen.
    pub ip: IpAddr,
    /// The first of consecutive ports; none: free ones.
    pub base_port: Option<u16>,
    /// Further arguments for every seed.
    pub seed_args: Vec<String>,
    /// Further arguments for every peer.
    pub peer_args: Vec<String>,
    /// Whether somebody watches: peers carry their names as tags, and seeds serve HTTP and take orders there.
    pub watched: bool,
    /// Whether its seeds have keys.
    pub closed: bool,
    /// The executable that has `seed` and `peer` as commands.
    pub program: PathBuf,
    /// As which user the nodes run; none: as the one who starts them.
    pub uid: Option<u32>,
}

/// A node of the cluster: what it is, and its process while it has one.
#[derive(Debug)]
pub struct Node {
    /// `s1`, `p3`.
    pub name: String,
    /// What stands in `cluster.json`.
    pub record: NodeRecord,
    /// Its process.
    pub process: Option<NodeProcess>,
    /// Its log, from where it was when the cluster was started.
    pub tail: Tail,
}

/// A cluster whose processes die with this one.
#[derive(Debug)]
pub struct Cluster {
    /// Where its files are.
    pub directory: Directory,
    /// The nodes, seeds first.
    pub nodes: Vec<Node>,
    /// How its nodes are started.
    pub layout: Layout,
}

impl Cluster {
    /// Makes the files of a cluster in `directory`, or takes those that are there; starts nothing yet.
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

    /// Starts every node that has no process.
    pub fn start_all(&mut self) -> io::Result<()> {
        (0..self.nodes.len()).try_for_each(|index| self.start(index))
    }

    /// Starts a node, unless its process lives.
    pub fn start(&mut self, index: usize) -> io::Result<()> {
        if self.is_alive(index) {
            return Ok(());
        }
        let node = &mut self.nodes[index];
        let mut args = match node.record.role() {
            Role::Seed => self.layout.seed_args.clone(),
            Role::Peer => self.layout.peer_args.clone(),
        };
        // It will tell where it serves now; until then, it was there.
        let http = node.record.http.clone();
        match node.record.role() {
            Role::Seed if self.layout.watched => {
                // At the same port as ever, for the page that is open in a browser; unless somebody else has it now.
                let is_free = |http: &String| http.parse().is_ok_and(|http| tcp::bind(http).is_ok());
                let http = http.filter(is_free).unwrap_or_else(|| "0".to_owned());
                let orders = self.directory.orders().display().to_string();
                args.extend(["--http".to_owned(), http, "--orders".to_owned(), orders]);
                if self.directory.token().exists() {
                    args.extend([
                        "--http-token".to_owned(),
                        self.directory.http_token()?.display().to_string(),
                    ]);
                }
            }
            Role::Peer if self.layout.watched => {
                args.extend(["--tag".to_owned(), format!("name={}", node.name)]);
            }
            Role::Seed | Role::Peer => {}
        }
        if node.record.role() == Role::Peer && self.directory.token().exists() {
            args.extend(["--token-file".to_owned(), self.directory.token().display().to_string()]);
        }
        let program = self.layout.command();
        let process = Command::new(program, &node.record, self.directory.path(), &args).spawn()?;
        node.record.pid = Some(process.id());
        node.process = Some(process);
        self.write_records()
    }

    /// The token that HTTP writes need, if the cluster is secure.
    pub fn http_token(&self) -> io::Result<Option<String>> {
        if !self.directory.token().exists() {
            return Ok(None);
        }
        Ok(Some(std::fs::read_to_string(self.directory.http_token()?)?.trim().to_owned()))
    }

    /// A node tells where it serves HTTP.
    pub fn serves(&mut self, index: usize, http: &str) -> io::Result<()> {
        self.nodes[index].record.http = Some(http.to_owned());
        self.write_records()
    }

    fn write_records(&mut self) -> io::Result<()> {
        let records = self.nodes.iter().map(|node| node.record.clone()).collect();
        self.directory.write(records)
    }

    /// Adds a node at a free port, not started yet; returns its place. The cluster's seed list has it from now on.
    pub fn add(&mut self, role: Role) -> io::Result<usize> {
        let address = free(self.layout.ip, 1)?.remove(0);
        let mut record = self.directory.record(role, address);
        if role == Role::Seed && self.directory.token().exists() {
            record.key = Some(self.directory.make_key(address)?.to_string());
        }
        let name = name_of(role, self.of(role).len() + 1);
        let tail = Tail::from_end(&record.log);
        self.nodes.push(Node { name, record, process: None, tail });
        self.write_records()?;
        Ok(self.nodes.len() - 1)
    }

    /// Whether a node's process lives.
    pub fn is_alive(&mut self, index: usize) -> bool {
        self.nodes[index].process.as_mut().is_some_and(NodeProcess::is_alive)
    }

    /// The place of the node called `name`, such as `p3`, or listening at `name`.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name || node.record.address.to_string() == name)
    }

    /// The places of the nodes of a role.
    pub fn of(&self, role: Role) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&index| self.nodes[index].record.role() == role).collect()
    }

    /// The new events of all nodes, each with its node's place, in the order of their times.
    pub fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let mut events: Vec<(usize, LogEvent)> = Vec::new();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            events.extend(node.tail.events().into_iter().map(|event| (index, event)));
        }
        events.sort_by(|(_, a), (_, b)| a.time.cmp(&b.time));
        events
    }

    /// Stops all nodes in order, peers first; those that do not stop are killed.
    pub fn stop_all(&mut self) {
        for role in [Role::Peer, Role::Seed] {
            let places = self.of(role);
            for index in &places {
                if let Some(process) = &mut self.nodes[*index].process {
                    process.terminate();
                }
            }
            for index in &places {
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
    /// So many nodes on loopback, at free ports, of the program that this is.
    pub fn of_this_program(seeds: usize, peers: usize) -> io::Result<Self> {
        Ok(Layout {
            seeds,
            peers,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            base_port: None,
            seed_args: Vec::new(),
            peer_args: Vec::new(),
            watched: false,
            closed: false,
            program: std::env::current_exe()?,
            uid: None,
        })
    }

    /// The program, or another that becomes it.
    fn command(&self) -> std::process::Command {
        let Some(uid) = self.uid else { return std::process::Command::new(&self.program) };
        let mut command = std::process::Command::new("setpriv");
        command.arg(format!("--reuid={uid}")).arg(format!("--regid={uid}")).arg("--clear-groups");
        command.arg(&self.program);
        command
    }

    fn records(&self, directory: &Directory) -> io::Result<Vec<NodeRecord>> {
        let count = self.seeds + self.peers;
        let addresses = match self.base_port {
            Some(base) => consecutive(self.ip, base, count)?,
            None => free(self.ip, count)?,
        };
        let role = |index| if index < self.seeds { Role::Seed } else { Role::Peer };
        let mut records: Vec<NodeRecord> =
            addresses.iter().enumerate().map(|(i, address)| directory.record(role(i), *address)).collect();
        if self.watched {
            let others =
                free(self.ip, count + self.seeds)?.into_iter().filter(|http| !addresses.contains(http));
            for (record, http) in records.iter_mut().take(self.seeds).zip(others) {
                record.http = Some(http.to_string());
            }
        }
        if self.closed {
            for record in records.iter_mut().take(self.seeds) {
                record.key = Some(directory.make_key(record.address)?.to_string());
            }
            directory.make_token(addresses[0])?;
        }
        Ok(records)
    }
}

/// What the first, second .. node of a role is called: `s1`, `p3`.
fn name_of(role: Role, count: usize) -> String {
    let letter = if role == Role::Seed { 's' } else { 'p' };
    format!("{letter}{count}")
}

/// The nodes with their names, which follow from their order.
fn named(records: Vec<NodeRecord>) -> impl Iterator<Item = (String, NodeRecord)> {
    let mut seeds = 0;
    let mut peers = 0;
    records.into_iter().map(move |record| {
        let count = if record.role() == Role::Seed { &mut seeds } else { &mut peers };
        *count += 1;
        (name_of(record.role(), *count), record)
    })
}

/// Where the node called `name` listens, of the cluster that was made in `directory`.
pub fn address_of(directory: &Path, name: &str) -> io::Result<Option<Address>> {
    let mut nodes = named(directory::records_in(directory)?);
    Ok(nodes.find(|(called, _)| called == name).map(|(_, record)| record.address))
}

/// So many consecutive ports, all of them free now; an error names the one that is not.
fn consecutive(ip: IpAddr, base: u16, count: usize) -> io::Result<Vec<Address>> {
    let mut addresses = Vec::new();
    for offset in 0..count {
        let port = u16::try_from(offset).ok().and_then(|offset| base.checked_add(offset));
        let port = port.ok_or_else(|| {
            io::Error::other(format!("{count} consecutive ports from {base} would exceed 65535"))
        })?;
        let address = Address::new(ip, port);
        tcp::bind(address.socket()).map_err(|e| io::Error::new(e.kind(), format!("{address}: {e}")))?;
        addresses.push(address);
    }
    Ok(addresses)
}

/// The first of so many consecutive ports that are free now, and that no dialled connection takes.
pub fn free_base_port(ip: IpAddr, count: usize) -> io::Result<u16> {
    let last = u16::try_from(count).ok().and_then(|count| LISTENING.end.checked_sub(count));
    let range = LISTENING.start..last.unwrap_or_default();
    if range.is_empty() {
        return Err(io::Error::other(format!("the port range {LISTENING:?} is too small for {count} nodes")));
    }
    let mut tries = (0..100).map(|_| rand::rng().random_range(range.clone()));
    let free = tries.find(|base| consecutive(ip, *base, count).is_ok());
    free.ok_or_else(|| {
        io::Error::other(format!("cannot find {count} consecutive free ports in {LISTENING:?}"))
    })
}
