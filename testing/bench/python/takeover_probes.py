"""The two observers of the takeover benchmark: a store that times the writes of leaders, and a DNS client."""

import re
import socket
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from processes import DEADLINE_SECONDS, WaitError, wait_until
from programs import HOST

# The request of coterie/examples/fenced_store.rs. A worker with shards appends the shard's index.
WRITE = re.compile(r"(\d+) (.*?)(?: shard (\d+))?\n")

DNS_PAUSE = 0.0005
SRV = 33


class OverlapError(AssertionError):
    """The work has moved before the fault, so the round would measure nothing."""


class Write(NamedTuple):
    # The arrival, as a value of `time.monotonic()`.
    at: float
    token: int
    writer: str


Owners = dict[int, Write]


class Store:
    """Keeps the first write with the highest token of each shard. The work of an election is shard 0."""

    def __init__(self) -> None:
        self._listener = socket.create_server((HOST, 0))
        self.port: int = self._listener.getsockname()[1]
        self.address = f"{HOST}:{self.port}"
        self._owners: Owners = {}
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self) -> None:
        # On Linux, the shutdown ends a blocked `accept`.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            # A writer can be killed or stopped in the middle of its request.
            with suppress(OSError), connection, connection.makefile(errors="replace") as lines:
                connection.settimeout(1)
                self.record(lines.readline(), time.monotonic())
                connection.sendall(b"stored\n")

    def record(self, line: str, at: float) -> None:
        if not (match := WRITE.fullmatch(line)):
            return
        write, shard = Write(at, int(match[1]), match[2]), int(match[3] or 0)
        with self._changed:
            if shard not in self._owners or write.token > self._owners[shard].token:
                self._owners[shard] = write
                self._changed.notify_all()

    def wait_for(self, description: str, condition: Callable[[Owners], bool]) -> Owners:
        """Blocks until the owners meet the condition, and returns them."""
        with self._changed:
            if not self._changed.wait_for(lambda: condition(self._owners), DEADLINE_SECONDS):
                raise WaitError(f"waited {DEADLINE_SECONDS} s for {description}; the owners are {self._owners}")
            return dict(self._owners)

    def time_takeover(self, held: Owners, fault: Callable[[], object]) -> float:
        """Returns the seconds from the fault until each shard in `held` has a write with a higher token."""
        began = time.monotonic()
        fault()
        owners = self.wait_for("a successor", lambda now: all(now[shard].token > held[shard].token for shard in held))
        times = [owners[shard].at - began for shard in held]
        if min(times) < 0:
            raise OverlapError(f"the work moved before the fault, from {held} to {owners}")
        return max(times)


def srv_query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    return struct.pack("!6H", 0, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, SRV, 1)


def _skip_name(message: bytes, offset: int) -> int:
    while 0 < message[offset] < 0xC0:
        offset += message[offset] + 1
    # A name ends with an empty label, or with a pointer of two bytes.
    return offset + (2 if message[offset] else 1)


def srv_ports(response: bytes) -> list[int]:
    """Returns the ports of the SRV records in the response to one question."""
    (answers,) = struct.unpack_from("!H", response, 6)
    offset = _skip_name(response, 12) + 4
    ports = []
    for _ in range(answers):
        offset = _skip_name(response, offset)
        kind, length = struct.unpack_from("!H6xH", response, offset)
        if kind == SRV:
            ports.append(struct.unpack_from("!H", response, offset + 14)[0])
        offset += 10 + length
    return ports


@dataclass
class Resolver:
    port: int

    def wait_for(self, service: str, port: int, is_listed: bool = True) -> float:
        """Returns the time of the first answer in which the service has this port, or else lacks it."""
        query = srv_query(f"{service}.service.coterie")
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(DEADLINE_SECONDS)
            client.connect((HOST, self.port))

            def ask() -> float | None:
                client.send(query)
                return time.monotonic() if (port in srv_ports(client.recv(4096))) == is_listed else None

            return wait_until(f"port {port} of {service} in DNS", ask, interval=DNS_PAUSE)
