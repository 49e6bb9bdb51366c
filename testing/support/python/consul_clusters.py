"""A cluster of Coterie or of Consul with the same shape: one server, and the agents `one` and `two`.

With `COTERIE_TEST_AGAINST=consul`, the tests of real programs run against Consul. That shows whether a failure is a
fault of the test.
"""

import abc
import dataclasses
import os
from functools import partial
from pathlib import Path
from typing import Any

from programs import HOST, Process, Programs, ProgramsTest, Response, request, wait_for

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
    process: Process = dataclasses.field(init=False, repr=False, compare=False)

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"

    def request(self, method: str, path: str, body: object = None) -> Response:
        return request(self.port, method, f"/v1/{path}", body, {"X-Consul-Token": self.token} if self.token else {})

    def get(self, path: str) -> Any:
        return self.request("GET", path).json()

    def put(self, path: str, body: object = None) -> None:
        self.request("PUT", path, body).ok()

    def register(self, service: str, backend: Any, **fields: object) -> None:
        """Registers a backend with an HTTP check."""
        check = {"HTTP": f"http://{HOST}:{backend.port}/health", "Interval": "1s", "Timeout": "30s"}
        registration = {"ID": backend.name, "Name": service, "Address": HOST, "Port": backend.port, "Check": check}
        self.put("agent/service/register", registration | fields)

    def passing(self, service: str) -> list[str]:
        """Returns the IDs of the service's instances whose checks pass."""
        return sorted(entry["Service"]["ID"] for entry in self.get(f"health/service/{service}?passing"))


class Cluster(abc.ABC):
    def __init__(self, programs: Programs, token: str | None = None) -> None:
        self.programs = programs
        self.token = token
        self.server, self.one, self.two = (
            Agent(name, programs.port(), programs.port(), token) for name in ("server", *ZONES)
        )
        self.start_server()
        wait_for("a leader", lambda: bool(self.server.get("status/leader")))
        for agent in (self.one, self.two):
            agent.process = self.start_agent(agent)
        for agent in (self.server, self.one, self.two):
            wait_for(f"the nodes at {agent.name}", partial(self.zones, agent), ZONES)

    @abc.abstractmethod
    def start_server(self) -> None: ...

    @abc.abstractmethod
    def start_agent(self, agent: Agent) -> Process: ...

    @staticmethod
    def zones(agent: Agent) -> dict[str, str]:
        nodes = agent.get("catalog/nodes")
        return {node["Node"]: node["Meta"]["zone"] for node in nodes if "zone" in (node["Meta"] or {})}


class Coterie(Cluster):
    """With a token, the cluster is secure."""

    def start_server(self) -> None:
        [port] = self.programs.write_seed_list(1)
        if self.token:
            self.programs.run(self.programs.program, "keygen")
            self.programs.create_token("join.token", "--reusable")
        self.server.process = self.start_node("seed", (HOST, port), self.server)

    def start_agent(self, agent: Agent) -> Process:
        return self.start_peer(agent, "--tag", f"zone={ZONES[agent.name]}")

    def start_with_definitions(self, agent: Agent, directory: Path) -> Process:
        return self.start_peer(agent, "--services-dir", directory, "--enable-script-checks")

    def start_peer(self, agent: Agent, *options: object, at: tuple[str, int] | None = None) -> Process:
        """`at` is the member's IP address and port. Its Consul API is on 127.0.0.1 in any case."""
        options += ("--tag", f"name={agent.name}")
        if self.token:
            options += ("--token-file", "join.token")
        return self.start_node("peer", at or (HOST, self.programs.port()), agent, *options)

    def start_node(self, role: str, at: tuple[str, int], agent: Agent, *options: object) -> Process:
        if self.token:
            options += ("--http-token", self.programs.write(f"{agent.name}.token", self.token))
        options += ("--consul", agent.port, "--dns", agent.dns_port, "--dns-domain", "consul", "--log-file", "none")
        # The programs under test can take every core for seconds.
        options += ("--failure-timeout", "10s")
        return self.programs.start_node(f"coterie-{agent.name}", role, at[1], *options, host=at[0])


class Consul(Cluster):
    def start_server(self) -> None:
        self.server_port = self.programs.port()
        settings = {"server": True, "bootstrap": True, "performance": {"raft_multiplier": 1}}
        self.server.process = self.start_node(self.server, self.server_port, settings)

    def start_agent(self, agent: Agent) -> Process:
        settings = {"retry_join": [f"{HOST}:{self.server_port}"], "node_meta": {"zone": ZONES[agent.name]}}
        return self.start_node(agent, self.programs.port(), settings)

    def start_with_definitions(self, agent: Agent, directory: Path) -> Process:
        settings = {"retry_join": [f"{HOST}:{self.server_port}"], "enable_local_script_checks": True}
        return self.start_node(agent, self.programs.port(), settings, "-config-dir", directory)

    def start_node(self, agent: Agent, gossip_port: int, settings: dict[str, Any], *options: object) -> Process:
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
        process = self.programs.start(f"consul-{agent.name}", "consul", "agent", "-config-file", file, *options)
        if self.token:
            wait_for(f"the start of {agent.name}", partial(self.is_started, process))
        return process

    @staticmethod
    def is_started(process: Process) -> bool:
        """Restarts the agent after a race that can crash Consul 1.7.3 with ACLs (hashicorp/consul#7955)."""
        if process.child.poll() is not None and "monitorACLMode" in process.output():
            process.start()
        return "Consul agent running!" in process.output()


class ClusterTest(ProgramsTest):
    """Gives each test a new cluster."""

    token: str | None = None
    wait_for = staticmethod(wait_for)

    def setUp(self) -> None:
        super().setUp()
        self.cluster = (Consul if AGAINST_CONSUL else Coterie)(self.programs, self.token)
        self.server, self.one, self.two = self.cluster.server, self.cluster.one, self.cluster.two
