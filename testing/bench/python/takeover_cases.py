"""The clusters and the cases of the takeover benchmark. The lease benchmark uses some of them too.

A case starts the processes of one round, and returns a trial. The trial injects the fault, and returns the seconds
until the work continues. The round's `ExitStack` stops the processes.
"""

import itertools
import os
import random
import signal
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from monitored_nodes import HTTP_TOKEN, Node
from processes import DEADLINE_SECONDS, ROOT, run, wait_until
from programs import HOST, Process, Programs, request, wait_for
from takeover_probes import Owners, Resolver, Store

LEASE_SECONDS = 10
SHARDS = 12
WORKERS = 3

WORKER = (sys.executable, Path(__file__).absolute().with_name("takeover_worker.py"))
PYTHON_PATH = str(ROOT / "clients/python")

# Shorter than that of `wait_for`, because every round has several waits.
POLL_INTERVAL = 0.02

# The seconds without a new entry before a fault. A seed reuses the result of a joiner's probe for 500 ms.
QUIET_BEFORE = 0.6

Trial = Callable[[], float]

_numbers = itertools.count(1)


def fresh(prefix: str) -> str:
    return f"{prefix}-{next(_numbers)}"


@dataclass
class Tools:
    rust_leader: Path = Path()
    go_worker: Path = Path()
    node_worker: Path = Path()
    # The image with the coterie program.
    image: str = ""


def stop(process: Process) -> None:
    """Ends a process gracefully, unless it has ended."""
    process.child.terminate()
    process.child.wait(DEADLINE_SECONDS)


def start(programs: Programs, stack: ExitStack, name: str, *command: object, **variables: str) -> Process:
    """Starts a process that lasts for one round."""
    process = programs.start(fresh(name), *command, **variables)
    stack.callback(stop, process)
    return process


def wait_for_output(process: Process, text: str) -> None:
    def has_text() -> bool:
        assert process.child.poll() is None, f"{process.log.stem} has exited:\n{process.output()}"
        return text in process.output()

    wait_until(f"{text!r} from {process.log.stem}", has_text, interval=POLL_INTERVAL)


class Cluster:
    """A secure cluster with default timeouts: three seeds, the peers of three hosts, and a peer that serves DNS."""

    idle_members = WORKERS + 1

    def __init__(
        self,
        programs: Programs,
        tools: Tools | None = None,
        seed_options: tuple[str, ...] = (),
        peer_options: tuple[str, ...] = (),
    ) -> None:
        self.programs, self.tools, self.peer_options = programs, tools or Tools(), peer_options
        programs.write_seed_list(3)
        programs.run(programs.program, "keygen")
        programs.create_token("join.token", "--for", "1days", "--reusable")
        programs.write("http.token", HTTP_TOKEN)
        self.seeds = []
        for port in programs.seed_ports:
            name, http = fresh("seed"), programs.port()
            options = ("--http", http, "--http-token", "http.token", "--data-dir", name, "--log-file", "none")
            process = programs.start_node(name, "seed", port, *options, *seed_options)
            self.seeds.append(Node(name, "seed", {"http": http}, process))
        self.hosts = [fresh("host") for _ in range(WORKERS)]
        self.resolver = Resolver(programs.port())
        self.peers = [programs.start(host, programs.program, *self.peer_arguments(host)) for host in self.hosts]
        reader = (*self.peer_arguments("reader"), "--dns", self.resolver.port)
        self.peers.append(programs.start("reader", programs.program, *reader))
        for seed in self.seeds:
            wait_for(f"the members at {seed.name}", seed.member_count, self.idle_members)

    def socket(self, host: str) -> Path:
        return self.programs.directory / f"{host}.sock"

    def peer_arguments(self, host: str) -> tuple[object, ...]:
        """Returns the arguments of a host's peer, at a new address."""
        return (
            *("peer", HOST, self.programs.port(), "--messages", 0, "--log-file", "none", "--token-file", "join.token"),
            *("--socket", self.socket(host), "--state-dir", f"{host}.state", *self.peer_options),
        )

    def applied(self) -> int:
        return max(int(seed.metrics()["coterie_applied"]) for seed in self.seeds)

    def wait_for_quiet(self) -> None:
        def is_quiet() -> bool:
            before = self.applied()
            time.sleep(QUIET_BEFORE)
            return before == self.applied()

        wait_until(f"{QUIET_BEFORE} s without a Raft entry", is_quiet, interval=0)
        # The processor is idle again after that read.
        time.sleep(POLL_INTERVAL)

    def wait_for_members(self, count: int) -> None:
        wait_until(f"{count} members", lambda: self.seeds[0].member_count() == count, interval=POLL_INTERVAL)

    def add_member(self, stack: ExitStack, name: str, *command: object, **variables: str) -> Process:
        """Starts a process for one round, and waits until it has joined."""
        count = self.seeds[0].member_count()
        process = start(self.programs, stack, name, *command, **variables)

        def has_joined() -> bool:
            assert process.child.poll() is None, f"{name} has exited:\n{process.output()}"
            return self.seeds[0].member_count() > count

        wait_until(f"the join of {name}", has_joined, interval=POLL_INTERVAL)
        return process

    def add_program(self, stack: ExitStack, host: str, *command: object) -> Process:
        """Starts a member whose witness is the peer of `host`."""
        variables = {
            "COTERIE_CONFIG": "config.csv",
            "COTERIE_TOKEN_FILE": "join.token",
            "PEER_SOCKET": str(self.socket(host)),
        }
        return self.add_member(stack, "member", *command, PYTHONPATH=PYTHON_PATH, **variables)


def new_store(stack: ExitStack) -> Store:
    return stack.enter_context(closing(Store()))


def _elect(cluster: Cluster, stack: ExitStack, store: Store, *command: object) -> tuple[Process, Owners]:
    """Starts the command as a leader on one host, and as a candidate on another. Returns the leader and its write."""
    leader = cluster.add_program(stack, cluster.hosts[0], *command)
    held = store.wait_for("the first leader", bool)
    cluster.add_program(stack, cluster.hosts[1], *command)
    # A stopped process does not react to SIGTERM.
    stack.callback(leader.kill)
    return leader, held


def rust(cluster: Cluster, stack: ExitStack, fault: signal.Signals = signal.SIGKILL) -> Trial:
    store = new_store(stack)
    leader, held = _elect(cluster, stack, store, cluster.tools.rust_leader, store.address)
    return lambda: store.time_takeover(held, lambda: leader.child.send_signal(fault))


def stopped(cluster: Cluster, stack: ExitStack) -> Trial:
    return rust(cluster, stack, signal.SIGSTOP)


def lead(cluster: Cluster, stack: ExitStack) -> Trial:
    store = new_store(stack)
    script = f'echo "$COTERIE_LEAD_TOKEN $$" >/dev/tcp/{HOST}/{store.port}; exec sleep 600'
    command = (cluster.programs.program, "lead", fresh("election"), "--", "bash", "--norc", "-c", script)
    wrapper, held = _elect(cluster, stack, store, *command)
    return lambda: store.time_takeover(held, wrapper.kill)


def python(cluster: Cluster, stack: ExitStack) -> Trial:
    store = new_store(stack)
    leader, held = _elect(cluster, stack, store, *WORKER, "leader", store.port, fresh("election"))
    return lambda: store.time_takeover(held, leader.child.kill)


def shards(cluster: Cluster, stack: ExitStack) -> Trial:
    store = new_store(stack)
    command = (*WORKER, "shards", store.port, fresh("group"), SHARDS)
    victim, *_ = [cluster.add_program(stack, host, *command) for host in cluster.hosts]

    def are_even(owners: Owners) -> bool:
        return list(Counter(write.writer for write in owners.values()).values()) == [SHARDS // WORKERS] * WORKERS

    owners = store.wait_for("an even balance", are_even)
    held = {shard: write for shard, write in owners.items() if write.writer == str(victim.child.pid)}
    return lambda: store.time_takeover(held, victim.child.kill)


def _add_client(cluster: Cluster, stack: ExitStack, store: Store, host: str, *worker: object) -> Process:
    """Starts a candidate at the socket of the peer of `host`."""
    process = start(cluster.programs, stack, "client", *worker, "leader", cluster.socket(host), store.address)
    wait_for_output(process, "waiting")
    return process


def _client(cluster: Cluster, stack: ExitStack, *worker: object) -> Trial:
    store, host = new_store(stack), fresh("host")
    # A peer counts the crashes of its clients, and pauses their campaigns after five.
    cluster.add_member(stack, host, cluster.programs.program, *cluster.peer_arguments(host))
    leader = _add_client(cluster, stack, store, host, *worker)
    held = store.wait_for("the first leader", bool)
    _add_client(cluster, stack, store, cluster.hosts[1], *worker)
    return lambda: store.time_takeover(held, leader.child.kill)


def go(cluster: Cluster, stack: ExitStack) -> Trial:
    return _client(cluster, stack, cluster.tools.go_worker)


def node(cluster: Cluster, stack: ExitStack) -> Trial:
    return _client(cluster, stack, "node", cluster.tools.node_worker)


def _docker_run(cluster: Cluster, stack: ExitStack, *arguments: object) -> str:
    """Starts a container that has the host's network and the cluster's directory, and returns its ID."""
    name, directory = f"coterie-takeover-{uuid.uuid4().hex}", cluster.programs.directory
    stack.callback(run, "docker", "rm", "--force", name, check=False)
    options = ("--detach", "--name", name, "--network", "host", "--user", f"{os.getuid()}:{os.getgid()}")
    mount = ("--volume", f"{directory}:{directory}", "--workdir", directory)
    return str(run("docker", "run", *options, *mount, *arguments).stdout.strip())


def container(cluster: Cluster, stack: ExitStack) -> Trial:
    store, host, image = new_store(stack), fresh("host"), cluster.tools.image
    peer = _docker_run(cluster, stack, image, *cluster.peer_arguments(host))
    stack.callback(run, "docker", "stop", peer, check=False)
    cluster.wait_for_members(cluster.idle_members + 1)
    program = ("--volume", f"{cluster.tools.go_worker}:/worker:ro", "--entrypoint", "/worker")
    application = _docker_run(cluster, stack, *program, image, "leader", cluster.socket(host), store.address)
    held = store.wait_for("the first leader", bool)
    _add_client(cluster, stack, store, cluster.hosts[1], cluster.tools.go_worker)
    # The signal of `docker kill` would arrive after an unknown delay in Docker's client and engine.
    pid = int(run("docker", "inspect", "--format", "{{.State.Pid}}", application).stdout)
    assert application in Path(f"/proc/{pid}/cgroup").read_text(), "Docker's engine must run on this host"
    return lambda: store.time_takeover(held, lambda: os.kill(pid, signal.SIGKILL))


def restart(cluster: Cluster, stack: ExitStack, fault: signal.Signals = signal.SIGKILL) -> Trial:
    host, service = fresh("host"), fresh("web")
    command = (cluster.programs.program, *cluster.peer_arguments(host), "--service")
    peer = cluster.add_member(stack, host, *command, f"{service}:8000")
    cluster.resolver.wait_for(service, 8000)

    def trial() -> float:
        # The new port tells the successor's instance from the predecessor's, which DNS may still have.
        peer.command = (*command, f"{service}:8001")
        peer.child.send_signal(fault)
        # With a timeout, `wait` would poll.
        peer.child.wait()
        began = time.monotonic()
        peer.start()
        return cluster.resolver.wait_for(service, 8001) - began

    return trial


def graceful_restart(cluster: Cluster, stack: ExitStack) -> Trial:
    return restart(cluster, stack, signal.SIGTERM)


def _time_removal(cluster: Cluster, process: Process, fault: signal.Signals, service: str, port: int) -> Trial:
    cluster.resolver.wait_for(service, port)

    def trial() -> float:
        began = time.monotonic()
        process.child.send_signal(fault)
        return cluster.resolver.wait_for(service, port, is_listed=False) - began

    return trial


def dns(cluster: Cluster, stack: ExitStack, fault: signal.Signals = signal.SIGKILL, is_plain: bool = False) -> Trial:
    """A plain member holds no lease."""
    host, service = fresh("host"), fresh("web")
    arguments = cluster.peer_arguments(host)
    if is_plain:
        arguments = arguments[: len(arguments) - len(cluster.peer_options)]
    peer = cluster.add_member(stack, host, cluster.programs.program, *arguments, "--service", f"{service}:8000")
    stack.callback(peer.kill)
    return _time_removal(cluster, peer, fault, service, 8000)


def member_dns(cluster: Cluster, stack: ExitStack) -> Trial:
    return dns(cluster, stack, is_plain=True)


def _client_dns(cluster: Cluster, stack: ExitStack, *worker: object) -> Trial:
    host = fresh("host")
    cluster.add_member(stack, host, cluster.programs.program, *cluster.peer_arguments(host))
    process = start(cluster.programs, stack, "service", *worker, "register", cluster.socket(host), HOST)
    return _time_removal(cluster, process, signal.SIGKILL, "web", 80)


def go_dns(cluster: Cluster, stack: ExitStack) -> Trial:
    return _client_dns(cluster, stack, cluster.tools.go_worker)


def node_dns(cluster: Cluster, stack: ExitStack) -> Trial:
    return _client_dns(cluster, stack, "node", cluster.tools.node_worker)


def stopped_dns(cluster: Cluster, stack: ExitStack) -> Trial:
    return dns(cluster, stack, signal.SIGSTOP)


class Etcd:
    """Three servers, with default settings unless `options` changes them."""

    def __init__(self, programs: Programs, host: str = HOST, options: tuple[object, ...] = ()) -> None:
        self.programs, self.host = programs, host
        self.ports = [programs.port(host) for _ in range(3)]
        peers = [f"http://{host}:{programs.port(host)}" for _ in self.ports]
        members = ",".join(f"etcd-{index}={peer}" for index, peer in enumerate(peers))
        self.servers = []
        for index, (port, peer) in enumerate(zip(self.ports, peers, strict=True)):
            client = f"http://{host}:{port}"
            server = programs.start(
                f"etcd-{index}",
                *("etcd", "--name", f"etcd-{index}", "--initial-cluster", members, *options),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            )
            self.servers.append(server)
        port = self.ports[self.raft_leader()]
        self.version: str = request(port, "GET", "/version", host=host).json()["etcdserver"]
        # etcd raises the time to its minimum.
        self.lease_seconds = int(request(port, "POST", "/v3/lease/grant", {"TTL": 1}, host=host).json()["TTL"])

    def raft_leader(self) -> int:
        """Waits until all servers name the same leader, and returns its index."""
        statuses: list[Any] = []

        def do_agree() -> bool:
            path = "/v3/maintenance/status"
            statuses[:] = [request(port, "POST", path, {}, host=self.host).json() for port in self.ports]
            return all("leader" in status and status["leader"] == statuses[0]["leader"] for status in statuses)

        wait_for("etcd's leader", do_agree)
        return [status["header"]["member_id"] for status in statuses].index(statuses[0]["leader"])

    def time_takeover(self) -> float:
        """Runs one round. The candidates use the Raft leader, which answers soonest."""
        with ExitStack() as stack:
            store = new_store(stack)
            server = f"{self.host}:{self.ports[self.raft_leader()]}"
            command = (*WORKER, "etcd", store.port, fresh("election"), server, self.lease_seconds)
            leader = start(self.programs, stack, "candidate", *command, PYTHONPATH=PYTHON_PATH)
            held = store.wait_for("the first leader", bool)
            wait_for_output(start(self.programs, stack, "candidate", *command, PYTHONPATH=PYTHON_PATH), "waiting")
            # The fault comes at a random time between two renewals.
            time.sleep(random.uniform(0, self.lease_seconds / 2))
            return store.time_takeover(held, leader.child.kill)
