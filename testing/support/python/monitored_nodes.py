"""Starts the nodes of the long run and of the benchmarks, and reads their state over HTTP."""

import http.client
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from programs import HOST, NotOk, Process, Programs, Response, request, wait_for

HTTP_TOKEN = "soak"
AUTHORIZATION = {"Authorization": f"Bearer {HTTP_TOKEN}"}

# The seconds after which one step of an operation fails.
TIMEOUT = 20

# The default timeout would remove members whenever the load takes every core for a second.
COMMON_OPTIONS = ("--failure-timeout", "2s")


def registration(name: str) -> dict[str, Any]:
    """Returns the body for Consul's API of an instance that takes about 500 bytes."""
    return {
        "ID": name,
        "Name": name,
        "Port": 8000,
        "Tags": ["public", f"host={name}.example"],
        "Meta": {f"label{index}": f"{index}-{name}-".ljust(81, "x") for index in range(5)},
        "Check": {"CheckID": name, "TTL": "24h", "Status": "passing"},
    }


@dataclass
class Node:
    name: str
    # `seed`, `peer`, `python` or `consul`.
    role: str
    # The ports by the name of their option, such as `http`.
    ports: dict[str, int]
    process: Process

    def request(self, method: str, path: str, body: object = None, port: str = "http") -> Response:
        """Sends a request that must succeed, on a new connection."""
        return request(self.ports[port], method, path, body, AUTHORIZATION).ok()

    def get(self, path: str, port: str = "http") -> Any:
        return self.request("GET", path, port=port).json()

    def member_count(self) -> int:
        return len(self.get("/v1/members"))

    def connect(self, port: str = "http") -> http.client.HTTPConnection:
        return http.client.HTTPConnection(HOST, self.ports[port], timeout=TIMEOUT)

    @contextmanager
    def stream(self, method: str, path: str) -> Iterator[http.client.HTTPResponse]:
        with closing(self.connect()) as connection:
            connection.request(method, path, headers=AUTHORIZATION)
            with connection.getresponse() as response:
                if response.status >= 300:
                    raise NotOk(f"status {response.status}: {response.read().decode()}")
                yield response

    def metrics(self) -> dict[str, float]:
        """Returns the value of each series. The keys include the labels."""
        lines = self.request("GET", "/metrics").text.splitlines()
        series = (line.rpartition(" ") for line in lines if line and not line.startswith("#"))
        return {name: float(value) for name, _, value in series}


class Nodes:
    """The seed list and the long-lived nodes of one cluster."""

    def __init__(self, programs: Programs, seeds: int) -> None:
        self.programs = programs
        self.all: list[Node] = []
        programs.write_seed_list(seeds)

    def start(self, name: str, role: str, port: int, servers: list[str], *options: object, **variables: str) -> Node:
        """Starts a node. Each of `servers` names an option that gets a free port."""
        ports = {server: self.programs.port() for server in servers}
        options += tuple(f"--{server}={number}" for server, number in ports.items())
        if role == "peer":
            options += ("--tag", f"name={name}")
        process = self.programs.start_node(name, role, port, *COMMON_OPTIONS, *options, **variables)
        self.all.append(Node(name, role, ports, process))
        return self.all[-1]

    def wait_for_members(self, count: int) -> None:
        for node in self.all:
            if "http" in node.ports:
                wait_for(f"the members at {node.name}", node.member_count, count)
