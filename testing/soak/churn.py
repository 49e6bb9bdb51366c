"""The operations of the long run. Each takes a new number, from which it makes its names."""

import http.client
import ipaddress
import itertools
import json
import os
import select
import socket
import struct
import subprocess
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from full_cluster import INSTANCES, FullCluster
from monitored_nodes import AUTHORIZATION, COMMON_OPTIONS, TIMEOUT, Node, registration
from pacing import Workload
from processes import kill, wait_until
from programs import ENVIRONMENT, HOST, NotOk
from samples import KIB

# The planned durations of the two phases that fill the histories.
EARLY_SECONDS = 50
FAST_SECONDS = 110

# These sizes fill a peer's history before its messages expire. They expire by the clock, so their rate follows it.
BROADCAST_SIZES = (200, 2 * KIB, 16 * KIB, 128 * KIB)

# Each read's port and path. Their number has no common factor with that of the servers, so each server gets each read.
READS = (
    ("http", "/"),
    ("http", "/v1/view"),
    ("http", "/v1/seeds"),
    ("http", "/v1/deaths"),
    ("http", "/v1/prometheus/targets"),
    ("http", "/v1/services/{name}"),
    ("http", "/v1/elections/{name}"),
    ("http", "/v1/shard-groups/{name}/owners"),
    ("http-monitor", "/health"),
    ("consul", "/v1/catalog/services"),
    # A node keeps the answer for each name, and no run fills that cache. `abandoned_poll` uses new names here.
    ("consul", "/v1/health/service/absent?index=1&wait=10ms"),
)


def read_event(stream: http.client.HTTPResponse, event: str) -> Any:
    """Returns the next line of that kind from a candidate's stream. The stream ends at the candidate's TTL."""
    line = None
    for line in map(json.loads, stream):
        if line["event"] == event:
            return line
    raise NotOk(f"the stream ended before `{event}`, with {line}")


def wait_for_join(process: subprocess.Popen[bytes]) -> None:
    """Returns as soon as the peer has joined. A peer that stays longer downloads all broadcasts, which is costly."""
    assert process.stdout
    output, deadline = b"", time.monotonic() + TIMEOUT
    while b"JOINED" not in output:
        is_readable = select.select([process.stdout], [], [], max(0, deadline - time.monotonic()))[0]
        if not is_readable or not (chunk := os.read(process.stdout.fileno(), 4096)):
            raise NotOk(f"the peer did not join: {output[-300:]!r}")
        output += chunk


class Churn:
    def __init__(self, cluster: FullCluster) -> None:
        self.cluster = cluster
        self.broadcast_bytes = 0
        self.backup_bytes = 0
        self._member_port = cluster.programs.port()
        self._addresses = itertools.count()
        self._idle: deque[http.client.HTTPConnection] = deque()

    def early_workloads(self) -> list[Workload]:
        """Returns a load that fills the seeds' slowest histories in `EARLY_SECONDS`.

        It runs before the peers start, because a join costs much less without other members and broadcasts.
        """
        return [
            Workload(self.early_leave, 200, threads=4),
            Workload(self.token_read, 22, threads=2),
            Workload(self.revocation, 12, threads=2),
        ]

    def fast_workloads(self) -> list[Workload]:
        """Returns a load that fills the other histories in `FAST_SECONDS`, with items like those of the steady load."""
        workloads = self.workloads()
        for workload in workloads:
            if not workload.follows_clock:
                workload.per_second *= 9 if workload.operation in (self.election, self.shard_group) else 3
        return workloads

    def workloads(self) -> list[Workload]:
        """Returns the steady load."""
        return [
            Workload(self.leave, 3, threads=4),
            Workload(self.crash, 2.6, threads=3),
            Workload(self.scoped_member, 1, threads=2),
            Workload(self.token_read, 1),
            Workload(self.health, 10, threads=2),
            Workload(self.instance, 10.5, threads=4),
            Workload(self.election, 1, threads=2),
            Workload(self.shard_group, 1, threads=2),
            Workload(self.broadcast, 10, threads=2, follows_clock=True),
            Workload(self.http_read, 10, threads=2),
            Workload(self.idle_client, 2),
            Workload(self.abandoned_poll, 2),
            Workload(self.event_stream, 0.5),
            Workload(self.dns_query, 10),
            Workload(self.backup, 1 / 15),
            Workload(self.raft_leader, 1 / 50),
            Workload(self.message_stream, 0.5),
        ]

    def _server(self, number: int) -> Node:
        return self.cluster.servers[number % len(self.cluster.servers)]

    @contextmanager
    def _member(self, name: str, token: str, *options: object, messages: int = 0) -> Iterator[subprocess.Popen[bytes]]:
        """Lets a peer join at a new loopback address, and kills it at the end."""
        ip = ipaddress.IPv4Address("127.64.0.1") + next(self._addresses) % (1 << 23)
        command = (
            *(self.cluster.programs.program, "peer", ip, self._member_port, *COMMON_OPTIONS, "--log-file", "none"),
            *("--token-file", token, "--messages", messages, "--max-neighbours", 1, "--log-events", "membership"),
            # No address returns, and a state directory would cost each of these peers several syncs.
            *("--state-dir", "none", "--tag", f"name={name},image={name:x<160}", *options),
        )
        with subprocess.Popen(
            [str(word) for word in command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=self.cluster.programs.directory,
            env=ENVIRONMENT,
        ) as process:
            try:
                wait_for_join(process)
                yield process
            finally:
                kill(process)

    def _wait_for(self, path: str, key: str) -> None:
        wait_until(path, lambda: self.cluster.reader.get(path)[key], TIMEOUT, 0.03)

    def leave(self, number: int) -> None:
        with self._member(f"leave-{number}", "join.token") as process:
            process.terminate()
            process.communicate(timeout=TIMEOUT)

    def early_leave(self, number: int) -> None:
        self.leave(-number)

    def crash(self, number: int) -> None:
        """Kills the only member with a service."""
        name = f"crash-{number}"
        with self._member(name, "join.token", "--service", f"{name}:8000"):
            self._wait_for(f"/v1/services/{name}", "instances")

    def scoped_member(self, number: int) -> None:
        """Kills a member that has its own token, service, election and shard group.

        Only every tenth member has a token for one use, broadcasts, and is revoked. Each of those adds to a history
        that no run fills, and their growth would hide a leak.
        """
        is_tenth = number % 10 == 0
        name, token = f"team-{number}", f"team-{number}.token"
        scope = ("--service", name, "--election", name, "--shard-group", name, "--allow-tag", "*")
        self.cluster.create_token(token, "--name", name, *scope, "--uses=1" if is_tenth else "--reusable")
        options = ("--service", f"{name}:8000", "--campaign", name, "--shard-group", f"{name}:16")
        with self._member(name, token, *options, "--message-interval", "50ms", messages=int(is_tenth)):
            self._wait_for(f"/v1/services/{name}", "instances")
            self._wait_for(f"/v1/shard-groups/{name}/owners", "shards")
        if is_tenth:
            self.cluster.command("revoke", "--token", token)
        (self.cluster.programs.directory / token).unlink()

    def revocation(self, number: int) -> None:
        token = f"revoked-{number}.token"
        self.cluster.create_token(token)
        self.cluster.command("revoke", "--token", token)
        (self.cluster.programs.directory / token).unlink()

    def token_read(self, number: int) -> None:
        """Reads from every seed with a new read-only token."""
        token = f"read-{number}.token"
        self.cluster.create_token(token, "--read-only", "--name", f"read-{number}")
        self.cluster.command("tokens", "--token-file", token)
        (self.cluster.programs.directory / token).unlink()

    def health(self, number: int) -> None:
        sweep, index = divmod(number - 1, INSTANCES)
        report = {"health": "healthy" if sweep % 2 else "unhealthy", "output": f"report {number}"}
        self.cluster.host.request("PUT", f"/v1/registrations/app-{index}/health", report)

    def instance(self, number: int) -> None:
        name, worker = f"job-{number}", self.cluster.worker
        try:
            worker.request("PUT", "/v1/agent/service/register", registration(name), "consul")
            # A batched push could otherwise hide the instance from the other nodes.
            self._wait_for(f"/v1/services/{name}", "instances")
        finally:
            worker.request("DELETE", f"/v1/registrations/{name}")

    def _hand_over(self, path: str, has_shards: bool) -> None:
        """Moves work from a candidate that withdraws to one at another peer, whose client then disappears."""
        host = self.cluster.host
        with ExitStack() as streams:
            first = streams.enter_context(host.stream("POST", path))
            candidate = f"/v1/candidates/{read_event(first, 'waiting')['candidate']}"
            read_event(first, "leading")
            host.request("POST", f"{candidate}/renew")
            second = streams.enter_context(self.cluster.worker.stream("POST", path))
            if has_shards:
                host.request("POST", f"{candidate}/release", read_event(first, "release"))
            host.request("DELETE", candidate)
            read_event(second, "leading")

    def election(self, number: int) -> None:
        self._hand_over(f"/v1/elections/election-{number}/candidates?ttl={TIMEOUT}s", has_shards=False)

    def shard_group(self, number: int) -> None:
        self._hand_over(f"/v1/shard-groups/group-{number}/candidates?shards=64&ttl={TIMEOUT}s", has_shards=True)

    def broadcast(self, number: int) -> None:
        size = BROADCAST_SIZES[number % len(BROADCAST_SIZES)]
        self.cluster.worker.request("POST", "/v1/broadcast", f"{number} ".ljust(size, "x"))
        self.broadcast_bytes += size

    def http_read(self, number: int) -> None:
        port, path = READS[number % len(READS)]
        self._server(number).request("GET", path.format(name=f"read-{number}"), port=port)

    def idle_client(self, number: int) -> None:
        """Keeps a connection open after its request, as a pool does."""
        connection = self._server(number).connect()
        self._idle.append(connection)
        if len(self._idle) > 60:
            self._idle.popleft().close()
        connection.request("GET", "/health")
        connection.getresponse().read()

    def abandoned_poll(self, number: int) -> None:
        node = self._server(number)
        with closing(node.connect()) as poll, closing(node.connect("consul")) as query:
            poll.request("GET", f"/v1/elections/poll-{number}?token=0&wait=55s", headers=AUTHORIZATION)
            query.request("GET", f"/v1/health/service/poll-{number}?index=1&wait=10m", headers=AUTHORIZATION)
            time.sleep(0.2)

    def event_stream(self, number: int) -> None:
        with self._server(number).stream("GET", "/v1/events") as stream:
            time.sleep(0.5)
            stream.readline()

    def message_stream(self, _: int) -> None:
        with self.cluster.reader.stream("GET", "/v1/messages") as stream:
            time.sleep(0.5)
            stream.readline()

    def dns_query(self, number: int) -> None:
        """Requests the SRV records of a service that exists, and of a new name."""
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(TIMEOUT)
            client.connect((HOST, self._server(number).ports["dns"]))
            for service in (f"app-{number % INSTANCES}", f"query-{number}"):
                name = b"".join(bytes([len(label)]) + label.encode() for label in (service, "service", "coterie", ""))
                client.send(struct.pack("!6H", number % 65_536, 0, 1, 0, 0, 0) + name + struct.pack("!2H", 33, 1))
                client.recv(4096)

    def backup(self, _: int) -> None:
        self.cluster.command("backup", "save", "cluster.backup")
        self.backup_bytes = (self.cluster.programs.directory / "cluster.backup").stat().st_size

    def raft_leader(self, _: int) -> None:
        """Pauses the leader until another seed leads. A restart would hide a leak."""

        def leaders(seeds: list[Node]) -> list[Node]:
            return [seed for seed in seeds if seed.metrics().get("coterie_is_leader")]

        leader = wait_until("a leader", lambda: leaders(self.cluster.seeds), TIMEOUT, 0.3)[0]
        others = [seed for seed in self.cluster.seeds if seed is not leader]
        leader.process.pause()
        try:
            wait_until("another leader", lambda: leaders(others), TIMEOUT, 0.3)
        finally:
            leader.process.resume()
