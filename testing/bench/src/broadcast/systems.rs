//! Starts a cluster of each compared system.

use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fmt, io};

use clap::ValueEnum;
use coterie_common::base::clock::{sleep_thread, time_including_suspend};
use coterie_local_cluster::directory::seed_list_path;
use coterie_local_cluster::{Cluster, Directory, Layout, NodeProcess};
use tempfile::TempDir;

use super::members::Members;
use crate::loopback::Loopback;
use crate::measured;

/// The number of seeds in a Coterie cluster.
pub(super) const SEEDS: usize = 3;

/// The first port for traffic between nodes, and the first for clients. The namespace has no other listeners.
const NODE_PORTS: u16 = 7000;
const CLIENT_PORTS: u16 = 8000;

/// The wait after the last member's start, during which the overlay or mesh is completed.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The time limit for a server to listen, and the interval between attempts to connect.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_INTERVAL: Duration = Duration::from_millis(10);

/// A system and its security. The secure ones sign messages and encrypt connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum System {
    Coterie,
    Gossipsub,
    CoterieSecure,
    GossipsubSecure,
    Serf,
    Nats,
}

impl System {
    pub(super) fn is_coterie(self) -> bool {
        matches!(self, System::Coterie | System::CoterieSecure)
    }

    /// Returns the program that the system needs, unless it is on the `PATH`.
    pub(super) fn missing_program(self) -> Option<&'static str> {
        let program = match self {
            System::Coterie | System::CoterieSecure => return None,
            System::Gossipsub | System::GossipsubSecure => "gossipsub-member",
            System::Serf => "serf",
            System::Nats => "nats-server",
        };
        let path = env::var_os("PATH").unwrap_or_default();
        env::split_paths(&path).all(|directory| !directory.join(program).is_file()).then_some(program)
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// A running cluster in its own network namespace. Dropping it kills the members, and then their servers.
pub(super) struct Deployment {
    pub(super) members: Members,
    pub(super) network: Loopback,
    servers: Vec<NodeProcess>,
    seeds: Option<(Cluster, TempDir)>,
}

impl Deployment {
    /// Starts `size` members, one after the other.
    pub(super) fn start(system: System, size: u16) -> io::Result<Self> {
        let network = Loopback::enter_new()?;
        let mut deployment =
            Deployment { members: Members::new()?, network, servers: Vec::new(), seeds: None };
        match system {
            System::Coterie => deployment.start_coterie(size, false),
            System::CoterieSecure => deployment.start_coterie(size, true),
            System::Gossipsub => deployment.start_gossipsub(size, "insecure"),
            System::GossipsubSecure => deployment.start_gossipsub(size, "secure"),
            System::Serf => deployment.start_serf(size),
            System::Nats => deployment.start_nats(size),
        }?;
        sleep_thread(SETTLE_TIME);
        Ok(deployment)
    }

    fn start_coterie(&mut self, size: u16, secure: bool) -> io::Result<()> {
        let files = tempfile::tempdir()?;
        let layout = Layout { secure, ..measured::layout(SEEDS, 0)? };
        let mut seeds = Cluster::prepare(Directory::open(files.path())?, layout)?;
        seeds.start_all()?;
        let mut command = member_command("coterie")?;
        command.arg(seed_list_path(files.path())).args(secure.then(|| files.path().join("join.token")));
        self.seeds = Some((seeds, files));
        (0..size).try_for_each(|_| self.members.add(&mut command))
    }

    fn start_gossipsub(&mut self, size: u16, mode: &str) -> io::Result<()> {
        for port in NODE_PORTS..NODE_PORTS + size {
            let own_and_earlier = (NODE_PORTS..=port).rev().map(|port| port.to_string());
            self.members.add(Command::new("gossipsub-member").arg(mode).args(own_and_earlier))?;
        }
        Ok(())
    }

    fn start_serf(&mut self, size: u16) -> io::Result<()> {
        for index in 0..size {
            let (port, rpc) = (NODE_PORTS + index, CLIENT_PORTS + index);
            let mut line =
                format!("serf agent -node={index} -bind=127.0.0.1:{port} -rpc-addr=127.0.0.1:{rpc}");
            line.extend((NODE_PORTS..port).map(|earlier| format!(" -join=127.0.0.1:{earlier}")));
            self.start_server(&line, rpc)?;
            self.members.add(member_command("serf")?.arg(rpc.to_string()))?;
        }
        Ok(())
    }

    fn start_nats(&mut self, size: u16) -> io::Result<()> {
        self.start_server(&format!("nats-server --addr 127.0.0.1 --port {CLIENT_PORTS}"), CLIENT_PORTS)?;
        (0..size).try_for_each(|_| self.members.add(member_command("nats")?.arg(CLIENT_PORTS.to_string())))
    }

    /// Runs a command line, and waits until it listens on `port`. The server dies with this process.
    fn start_server(&mut self, line: &str, port: u16) -> io::Result<()> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).args(line.split(' '));
        let mut server = NodeProcess::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
        let deadline = time_including_suspend() + LISTEN_TIMEOUT;
        while let Err(error) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
            if !server.is_alive() || time_including_suspend() > deadline {
                return Err(io::Error::other(format!("cannot connect to `{line}`: {error}")));
            }
            sleep_thread(CONNECT_INTERVAL);
        }
        self.servers.push(server);
        Ok(())
    }
}

fn member_command(system: &str) -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command
        .args(["broadcast-member", system])
        .env(coterie_local_cluster::process::DIES_WITH, std::process::id().to_string());
    Ok(command)
}
