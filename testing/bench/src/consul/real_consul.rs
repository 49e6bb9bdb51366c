//! Runs Consul's servers and client agents on loopback, with their default timing.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use coterie_common::Address;
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use serde_json::json;

use super::api;
use super::cases::{Agent, System};
use crate::{logs, others};

/// A Consul cluster. Dropping it kills the servers.
#[derive(Debug)]
pub(crate) struct Consul {
    directory: PathBuf,
    servers: Vec<Agent>,
    /// The gossip address of each server.
    join: Vec<Address>,
    /// The API address of each node that was started, whether or not it still runs.
    nodes: Vec<Address>,
}

impl Consul {
    /// Starts the servers, and waits until they have a leader.
    pub(crate) fn start(directory: &Path, servers: usize) -> Result<Self, Failure> {
        let join = free(Ipv4Addr::LOCALHOST.into(), servers)?;
        let mut consul = Consul {
            directory: directory.to_owned(),
            servers: Vec::new(),
            join: join.clone(),
            nodes: Vec::new(),
        };
        for gossip in join {
            let server = consul.start_node(gossip, true)?;
            consul.servers.push(server);
        }
        for server in &consul.servers {
            logs::poll_until("a leader", || api::get(server.api, "/v1/catalog/nodes").ok())
                .map_err(Failure::running)?;
        }
        Ok(consul)
    }

    fn start_node(&mut self, gossip: Address, is_server: bool) -> Result<Agent, Failure> {
        let name = node_name(self.nodes.len());
        let ports = free(gossip.ip(), 2)?;
        let (api, raft) = (ports[0], ports[1]);
        let join: Vec<String> = self.join.iter().map(ToString::to_string).collect();
        let settings = json!({
            "node_name": name,
            "data_dir": name,
            "server": is_server,
            "bootstrap_expect": if is_server { join.len() } else { 0 },
            "retry_join": join,
            // This only shortens the start, if no server listens yet.
            "retry_interval": "1s",
            "bind_addr": gossip.ip(),
            "client_addr": gossip.ip(),
            "ports": {
                "http": api.port(), "server": raft.port(), "serf_lan": gossip.port(),
                "serf_wan": -1, "dns": -1, "grpc": -1,
            },
            "disable_update_check": true,
        });
        let file = format!("{name}.json");
        std::fs::write(self.directory.join(&file), settings.to_string())?;
        let mut command = Command::new("consul");
        command.args(["agent", "-config-file", &file]).current_dir(&self.directory);
        let process = others::start(&mut command, &self.directory.join(format!("{name}.txt")))?;
        self.nodes.push(api);
        Ok(Agent { api, metrics: None, process })
    }
}

impl System for Consul {
    /// Also waits until every running node knows the agent. A node that does not would not probe it.
    fn start_agent(&mut self) -> Result<Agent, Failure> {
        let name = node_name(self.nodes.len());
        let gossip = free(Ipv4Addr::LOCALHOST.into(), 1)?.remove(0);
        let agent = self.start_node(gossip, false)?;
        let lists = |node: Address, path: &str, key: &str| {
            let listed = api::get(node, path).and_then(|answer| answer.elements());
            listed.map(|listed| listed.iter().any(|each| each[key] == name.as_str()))
        };
        logs::poll_until("an agent to join", || {
            // A node that was killed gives an error.
            let is_known = lists(agent.api, "/v1/catalog/nodes", "Node").unwrap_or(false)
                && self.nodes.iter().all(|node| lists(*node, "/v1/agent/members", "Name").unwrap_or(true));
            is_known.then_some(())
        })
        .map_err(Failure::running)?;
        Ok(agent)
    }
}

fn node_name(number: usize) -> String {
    format!("node-{number}")
}
