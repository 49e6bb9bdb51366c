//! The checks for Consul's API, DNS, the registrations file, broadcasts and the history.

use std::net::UdpSocket;
use std::path::Path;

use serde_json::Value;

use crate::common::http::{get, http_address, http_request, json};
use crate::common::{ClusterLogs, DEADLINE, wait_until, with_deadline};
use crate::{HTTP_TOKEN, Mixed};

/// The options of the *agent*: a peer that serves Consul's API and DNS.
const AGENT_OPTIONS: [&str; 4] =
    ["--consul=0", "--dns=0", "--registrations-file=registrations.json", "--services-dir=services"];

impl Mixed {
    /// Adds the agent with the old program, and registers a service with it.
    pub(crate) fn add_agent(&mut self) {
        let services = self.cluster.path().join("services");
        std::fs::create_dir(&services).unwrap();
        std::fs::write(services.join("mail.hcl"), "service {\n name = \"mail\"\n port = 25\n}").unwrap();
        let agent = self.with_agent_options(&self.old.clone(), |mixed| mixed.cluster.add_peer());
        self.agent = Some(agent);
        self.register(agent, "shop");
        // With this name, the registrations file has format 2.
        self.register(agent, "My_Cart");
    }

    /// Waits for the services that the agent got while it ran the old program.
    pub(crate) fn wait_for_first_registrations(&self, agent: usize) {
        ["shop", "My_Cart", "mail"].iter().for_each(|name| self.wait_for_registration(agent, name));
    }

    fn with_agent_options<T>(&mut self, program: &Path, start: impl FnOnce(&mut Self) -> T) -> T {
        let layout = &mut self.cluster.cluster.layout;
        let usual = layout.peer_args.clone();
        layout.peer_args.extend(AGENT_OPTIONS.map(String::from));
        // The old program broadcasts its stdin without this option, and rejects it.
        layout.peer_args.extend((program == self.new).then(|| "--broadcast-stdin".to_owned()));
        layout.program = program.into();
        let result = start(self);
        self.cluster.cluster.layout.peer_args = usual;
        result
    }

    fn consul(&self, agent: usize, request: &str, body: &str) -> (u16, String) {
        let head = format!("{request} HTTP/1.1\r\nX-Consul-Token: {HTTP_TOKEN}");
        let (status, _, body) = http_request(self.cluster.server_address(agent, "consul"), &head, body);
        (status, body)
    }

    fn register(&self, agent: usize, name: &str) {
        let body = format!(r#"{{"Name": "{name}", "Port": 80}}"#);
        let (status, answer) = self.consul(agent, "PUT /v1/agent/service/register", &body);
        assert_eq!(status, 200, "{answer}");
        self.wait_for_registration(agent, name);
    }

    /// Waits until the catalog has the service as it was spelled, and DNS has its address.
    fn wait_for_registration(&self, agent: usize, name: &str) {
        wait_until("the service in Consul's API", || {
            let (_, body) = self.consul(agent, &format!("GET /v1/health/service/{name}?passing"), "");
            serde_json::from_str::<Value>(&body).is_ok_and(|entries| entries[0]["Service"]["Service"] == name)
        });
        let header = b"\0\x01\0\0\0\x01\0\0\0\0\0\0";
        let query =
            [&header[..], &[name.len() as u8], name.as_bytes(), b"\x07service\x07coterie\0\0\x01\0\x01"]
                .concat();
        let server = self.cluster.server_address(agent, "dns");
        let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        wait_until("the service in DNS", || {
            let mut response = [0; 512];
            socket.send_to(&query, server).unwrap();
            socket.recv(&mut response).unwrap();
            let answers = u16::from_be_bytes([response[6], response[7]]);
            answers == 1
        });
    }

    /// Sends a broadcast from a writer to all peers, and one from the agent to that writer.
    pub(crate) fn check_broadcasts(&mut self, agent: usize) {
        let (writer, mark) = (self.writers[0].clone(), self.cluster.mark());
        let (request, reply) = (format!("request-{mark}"), format!("reply-{mark}"));
        let mut messages = writer.messages();
        self.runtime.block_on(writer.broadcast(request.clone())).unwrap();
        let peers = self.cluster.peers();
        self.cluster.wait_for("the broadcast", mark, &peers, |_, event| {
            event.event == "GOSSIP" && event.get("content") == request
        });
        self.cluster.write_stdin(agent, &reply);
        self.runtime.block_on(with_deadline("the agent's broadcast", async {
            while !messages.next().await.unwrap().content.ends_with(reply.as_bytes()) {}
        }));
    }

    /// Returns the epoch and the kind of each event in a seed's history of the cluster.
    pub(crate) fn cluster_events(&self, seed: usize) -> Vec<[Value; 2]> {
        let history = json(http_address(&self.cluster, seed), "/v1/history?cluster=true");
        let events = history["events"].as_array().unwrap();
        events.iter().map(|event| ["epoch", "kind"].map(|key| event[key].clone())).collect()
    }

    /// Waits until each seed's history has the `earlier` events, and the upgrade after them.
    pub(crate) fn check_history_continues(&self, earlier: &[[Value; 2]]) {
        assert!(!earlier.is_empty());
        for seed in self.cluster.seeds() {
            wait_until("the earlier events and the upgrade", || {
                let events = self.cluster_events(seed);
                let has_upgrade = events.iter().any(|[_, kind]| kind == "cluster_upgraded");
                events.starts_with(earlier) && has_upgrade
            });
        }
    }

    fn restart_agent(&mut self, agent: usize, program: &Path) {
        assert_eq!(self.cluster.stop(agent), Some(0));
        let mark = self.cluster.mark();
        self.with_agent_options(program, |mixed| mixed.cluster.start(agent));
        self.cluster.wait_for("the agent to listen", mark, &[agent], |_, event| event.event == "LISTENING");
        self.wait_for_first_registrations(agent);
    }

    /// Restarts the agent with the new program. It keeps its registrations, and accepts another. The old program then
    /// reads the file that the new program wrote.
    pub(crate) fn upgrade_agent(&mut self, agent: usize) {
        self.restart_agent(agent, &self.new.clone());
        self.register(agent, "My_Shop");
        for seed in self.cluster.seeds() {
            wait_until("the registration in the history", || {
                let (_, _, body) = get(http_address(&self.cluster, seed), "/v1/history?service=my_shop");
                serde_json::from_str::<Value>(&body).unwrap()["events"][0].is_object()
            });
        }
        self.restart_agent(agent, &self.old.clone());
        self.wait_for_registration(agent, "My_Shop");
        self.wait_for_agreement();
    }
}
