"""Measures the cost of a change of health on a member with 100 instances, against one instance and against Consul."""

import argparse
import http.client
import json
import shutil
import signal
import sys
from contextlib import ExitStack

import usage
from consul_clusters import Consul
from monitored_nodes import Node, Nodes, registration
from processes import wait_until
from programs import NotOk, Programs, wait_for

MIB = 2**20

INSTANCES = 100
WARM_UP_CHANGES = 50
COST_RATIO_MAX = 1.5


def send(connection: http.client.HTTPConnection, method: str, path: str) -> tuple[bytes, str]:
    """Returns the body and the index of a response of Consul's API."""
    connection.request(method, path)
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        raise NotOk(f"status {response.status}: {body.decode()}")
    return body, response.getheader("X-Consul-Index", "0")


class Subject:
    """A server, an agent that has the instances, and an agent that reads them. Both systems get the same requests."""

    def __init__(self, server: Node, host: Node, reader: Node, instances: int) -> None:
        self.nodes = {"seed": server, "host": host, "reader": reader}
        self.peak_memory = dict.fromkeys(self.nodes, 0)
        for index in range(instances):
            host.request("PUT", "/v1/agent/service/register", registration(f"app-{index}"), "consul")
        names = {f"app-{index}" for index in range(instances)}
        wait_for("the instances", lambda: names <= set(reader.get("/v1/catalog/services", "consul")))
        self._writes, self._reads = host.connect("consul"), reader.connect("consul")
        self._is_passing = True
        self._index = "0"

    def change_health(self) -> None:
        """Changes one instance's health, and waits for the reader so that no system can merge two changes."""
        self._is_passing = not self._is_passing
        send(self._writes, "PUT", f"/v1/agent/check/{'pass' if self._is_passing else 'fail'}/app-0")
        wait_until("the change at the reader", self._poll, interval=0.001)

    def _poll(self) -> bool:
        body, self._index = send(self._reads, "GET", f"/v1/health/service/app-0?passing&index={self._index}&wait=1s")
        return bool(json.loads(body)) == self._is_passing

    def sample_memory(self) -> None:
        for name, node in self.nodes.items():
            self.peak_memory[name] = max(self.peak_memory[name], usage.private_memory(node.process.child.pid))


class CoterieSubject(Subject):
    def __init__(self, programs: Programs, instances: int) -> None:
        nodes = Nodes(programs, seeds=1)
        self._port = programs.seed_ports[0]
        seed = nodes.start("seed", "seed", self._port, ["http"], "--log-file", "none")
        host, reader = (
            nodes.start(name, "peer", programs.port(), ["dns", "consul"], "--log-file", "none")
            for name in ("host", "reader")
        )
        nodes.wait_for_members(2)
        super().__init__(seed, host, reader, instances)

    def costs(self) -> dict[str, float]:
        """Returns the totals since the start."""
        received, sent = usage.tcp_bytes(self._port)
        cpu = {f"  {name}": usage.cpu_seconds(node.process.child.pid) * 1e6 for name, node in self.nodes.items()}
        return {
            "Bytes to the seed": received,
            "Bytes from the seed": sent,
            "Bytes to the seed's disk": usage.written_bytes(self.nodes["seed"].process.child.pid),
            "CPU of all nodes, microseconds": sum(cpu.values()),
            **cpu,
        }


def start_consul(programs: Programs) -> Subject:
    cluster = Consul(programs)
    server, host, reader = (
        Node(agent.name, "consul", {"consul": agent.port}, agent.process)
        for agent in (cluster.server, cluster.one, cluster.two)
    )
    return Subject(server, host, reader, INSTANCES)


def change_in_turn(subjects: list[Subject], changes: int) -> None:
    """Alternates between the clusters, so that other load on the machine affects them equally."""
    for remaining in reversed(range(changes)):
        for subject in subjects:
            subject.change_health()
            if remaining % 10 == 0:
                subject.sample_memory()


def print_row(name: str, value: float, reference: float, ratio_max: float | None) -> bool:
    """Prints a comparison, and returns whether it meets its target."""
    if value <= 0 or reference <= 0:
        print(f"{name:44}NOT MEASURED")
        return ratio_max is None
    is_met = ratio_max is None or value / reference <= ratio_max
    target = "" if ratio_max is None else f"{ratio_max:9.1f}  {'met' if is_met else 'MISSED'}"
    print(f"{name:44}{value:11.1f}{reference:11.1f}{value / reference:8.2f}{target}")
    return is_met


def compare(many: CoterieSubject, one: CoterieSubject, consul: Subject, changes: int) -> bool:
    change_in_turn([many, one, consul], WARM_UP_CHANGES)
    before = many.costs(), one.costs()
    change_in_turn([many, one, consul], changes)
    after = many.costs(), one.costs()

    metrics = many.nodes["seed"].metrics()
    size = metrics['coterie_capacity_used{resource="instance_bytes"}'] / INSTANCES
    version = metrics["coterie_cluster_version"]
    print(f"{changes} changes, {INSTANCES} instances of {size:.0f} bytes, cluster version {version:.0f}")
    columns = f"{'measured':>11}{'reference':>11}{'ratio':>8}{'at most':>9}"
    print(f"\n{'Peak private memory, MiB':44}{columns}")
    seed, reader = many.peak_memory["seed"] / MIB, many.peak_memory["reader"] / MIB
    results = [
        print_row("Seed with --http", seed, 64, 1),
        print_row("Other peer with --dns and --consul", reader, 16, 1),
        print_row("Seed, against a Consul server", seed, consul.peak_memory["seed"] / MIB, 1),
    ]
    print(f"\n{'Per change, against one instance':44}{columns}")
    for name in before[0]:
        value, reference = ((end[name] - start[name]) / changes for start, end in zip(before, after, strict=True))
        is_part = name.strip() in many.nodes
        results.append(print_row(name, value, reference, None if is_part else COST_RATIO_MAX))
    return all(results)


def main() -> int:
    parser = argparse.ArgumentParser("cargo benchmark health", description=__doc__)
    parser.add_argument("--changes", type=int, default=20_000, help="changes in each cluster (default: 20000)")
    parser.add_argument("--check", action="store_true", help="exit with status 1 if a target is missed")
    arguments = parser.parse_args()
    if arguments.changes <= 0:
        parser.error("--changes must be greater than zero")
    for tool in ("consul", "ss"):
        if not shutil.which(tool):
            parser.error(f"{tool} is not on the PATH; see testing/bench/README.md")
    # The exception ends the nodes too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        consul = start_consul(stack.enter_context(Programs()))
        many = CoterieSubject(stack.enter_context(Programs()), INSTANCES)
        one = CoterieSubject(stack.enter_context(Programs()), 1)
        are_met = compare(many, one, consul, arguments.changes)
    return 1 if arguments.check and not are_met else 0


if __name__ == "__main__":
    sys.exit(main())
