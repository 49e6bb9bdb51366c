"""A cluster of Coterie or of Consul with the same shape: one server, and the agents `one` and `two`.

With `COTERIE_TEST_AGAINST=consul`, the tests of real programs run against Consul. That shows whether a failure is a
fault of the test.
"""

import dataclasses
import os
import subprocess
import unittest

from processes import PROGRAM
from programs import HOST, Programs, request, wait_for

AGAINST_CONSUL = os.environ.get("COTERIE_TEST_AGAINST") == "consul"

# The token for Consul's API in the tests of a secure cluster.
TOKEN = "5b1f0c9e-7a43-4d2b-9c68-0e3f5a7d1b24"

# Each agent's name and its tag or node metadata `zone`.
ZONES = {"one": "a", "two": "b"}


@dataclasses.dataclass
class Agent:
    """A node that serves Consul's HTTP API and DNS."""

    name: str
    port: int
    dns_port: int
    token: str | None
    process: subprocess.Popen | None = None

    @property
    def address(self):
        return f"{HOST}:{self.port}"

    def request(self, method, path, body=None):
        return request(self.port, method, f"/v1/{path}", body, {"X-Consul-Token": self.token} if self.token else {})

    def get(self, path):
        return self.request("GET", path).json()

    def put(self, path, body=None):
        self.request("PUT", path, body).ok()

    def register(self, service, backend, **fields):
        """Registers a backend with an HTTP check."""
        check = {"HTTP": f"http://{HOST}:{backend.port}/health", "Interval": "1s", "Timeout": "30s"}
        registration = {"ID": backend.name, "Name": service, "Address": HOST, "Port": backend.port, "Check": check}
        self.put("agent/service/register", registration | fields)

    def passing(self, service):
        """Returns the IDs of the service's instances whose checks pass."""
        return sorted(entry["Service"]["ID"] for entry in self.get(f"health/service/{service}?passing"))


class Cluster:
    def __init__(self, programs, token=None):
        self.programs = programs
        self.token = token
        self.server_port = programs.port()
        self.server, self.one, self.two = (
            Agent(name, programs.port(), programs.port(), token) for name in ("server", *ZONES)
        )
        self.start_server()
        wait_for("a leader", lambda: bool(self.server.get("status/leader")))
        for agent in (self.one, self.two):
            agent.process = self.start_agent(agent)
        for agent in (self.server, self.one, self.two):
            wait_for(f"the nodes at {agent.name}", lambda agent=agent: self.zones(agent), ZONES)

    @staticmethod
    def zones(agent):
        nodes = agent.get("catalog/nodes")
        return {node["Node"]: node["Meta"]["zone"] for node in nodes if "zone" in (node["Meta"] or {})}


class Coterie(Cluster):
    """With a token, the cluster is secure."""

    def start_server(self):
        self.programs.write("seeds.csv", f"{HOST},{self.server_port}\n")
        if self.token:
            self.programs.run(PROGRAM, "keygen", "--config", "seeds.csv")
            self.create_join_token("join.token")
        self.server.process = self.start_node("seed", (HOST, self.server_port), self.server)

    def create_join_token(self, file):
        key = f"seed_{HOST}_{self.server_port}.key"
        self.programs.run(PROGRAM, "token", "--key-file", key, "--reusable", "--to", file)

    def start_agent(self, agent):
        return self.start_peer(agent, "--tag", f"zone={ZONES[agent.name]}")

    def start_with_definitions(self, agent, directory):
        return self.start_peer(agent, "--services-dir", directory, "--enable-script-checks")

    def start_peer(self, agent, *options, at=None):
        """`at` is the member's IP address and port. Its Consul API is on 127.0.0.1 in any case."""
        options += ("--messages", 0, "--tag", f"name={agent.name}")
        if self.token:
            options += ("--token-file", "join.token")
        return self.start_node("peer", at or (HOST, self.programs.port()), agent, *options)

    def start_node(self, role, at, agent, *options):
        if self.token:
            options += ("--http-token", self.programs.write(f"{agent.name}.token", self.token))
        return self.programs.start(
            f"coterie-{agent.name}",
            *(PROGRAM, role, *at, "--config", "seeds.csv", "--log-file", "none"),
            *("--consul", agent.port, "--dns", agent.dns_port, "--dns-domain", "consul"),
            # The programs under test can take every core for seconds.
            *("--failure-timeout", "10s", *options),
        )


class Consul(Cluster):
    def start_server(self):
        settings = {"server": True, "bootstrap": True, "performance": {"raft_multiplier": 1}}
        self.server.process = self.start_node(self.server, self.server_port, settings)

    def start_agent(self, agent):
        settings = {"retry_join": [f"{HOST}:{self.server_port}"], "node_meta": {"zone": ZONES[agent.name]}}
        return self.start_node(agent, self.programs.port(), settings)

    def start_with_definitions(self, agent, directory):
        settings = {"retry_join": [f"{HOST}:{self.server_port}"], "enable_local_script_checks": True}
        return self.start_node(agent, self.programs.port(), settings, "-config-dir", directory)

    def start_node(self, agent, gossip_port, settings, *options):
        ports = {"http": agent.port, "dns": agent.dns_port, "serf_lan": gossip_port, "serf_wan": -1, "grpc": -1}
        settings |= {
            "node_name": agent.name,
            "data_dir": f"consul-{agent.name}",
            "bind_addr": HOST,
            "client_addr": HOST,
            "ports": ports | {"server": self.programs.port()},
            "disable_update_check": True,
            "disable_coordinates": True,
        }
        if self.token:
            tokens = {"master": self.token, "agent": self.token}
            settings["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        file = self.programs.write(f"consul-{agent.name}.json", settings)
        return self.programs.start(f"consul-{agent.name}", "consul", "agent", "-config-file", file, *options)


class ClusterTest(unittest.TestCase):
    """Gives each test a new cluster. A wait that times out shows the end of every program's output."""

    token = None

    def setUp(self):
        self.programs = self.enterContext(Programs())
        try:
            self.cluster = (Consul if AGAINST_CONSUL else Coterie)(self.programs, self.token)
        except AssertionError as error:
            self.fail(f"{error}{self.programs.log_tails()}")
        self.server, self.one, self.two = self.cluster.server, self.cluster.one, self.cluster.two

    def wait_for(self, description, read, expected=True):
        try:
            wait_for(description, read, expected)
        except AssertionError as error:
            raise AssertionError(f"{error}{self.programs.log_tails()}") from None
