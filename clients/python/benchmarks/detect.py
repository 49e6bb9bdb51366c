"""Measures how long the cluster takes to remove a stopped Python member, as a multiple of the time for a Rust peer.

Three seeds, four Rust peers and a Python observer run throughout. Each round starts one more member, sends it SIGSTOP
at a random moment, and takes the time until the observer sees its death. The kinds of member take turns. It needs
Linux, and the `coterie` Python package with `cryptography`.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable

import coterie.aio

MEMBER = """
import coterie, sys, threading
member = coterie.join(seeds=sys.argv[1], fast_detection=sys.argv[2] == "fast")
threading.Event().wait()
"""

SETTLE_TIME = (4.0, 5.0)
"""The range of seconds before the stop. The member gets its links, and its neighbours measure their round trips."""

TIMEOUT = 60.0
"""Seconds in which a join or a death must appear."""


class Cluster(contextlib.ExitStack):
    """Starts processes, and kills them at the end."""

    def __init__(self, program: str) -> None:
        super().__init__()
        self._program = program
        self._directory = self.enter_context(tempfile.TemporaryDirectory())
        self.seed_ports = [self._reserve_port() for _ in range(3)]
        self.seeds = ",".join(f"127.0.0.1:{port}" for port in self.seed_ports)

    def _reserve_port(self) -> int:
        reservation = self.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return int(reservation.getsockname()[1])

    def _start(self, *command: str) -> subprocess.Popen[bytes]:
        process = self.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        self.callback(process.kill)
        return process

    def _node(self, role: str, port: int, *options: str) -> subprocess.Popen[bytes]:
        shared = ("--seeds", self.seeds, "--log-file", os.devnull)
        return self._start(self._program, role, "127.0.0.1", str(port), *shared, *options)

    def seed(self, port: int) -> None:
        self._node("seed", port, "--data-dir", f"{self._directory}/{port}")

    def peer(self) -> subprocess.Popen[bytes]:
        return self._node("peer", self._reserve_port(), "--messages", "0", "--state-dir", "none")

    def python(self, mode: str) -> subprocess.Popen[bytes]:
        return self._start(sys.executable, "-c", MEMBER, self.seeds, mode)


async def expect(changes: AsyncIterator[coterie.Change], what: str) -> coterie.MemberId:
    change = await asyncio.wait_for(anext(changes), TIMEOUT)
    if change.what != what:
        sys.exit(f"expected `{what}`, but got `{change}`; run the benchmark on an idle machine")
    return change.member


async def measure(cluster: Cluster, rounds: int) -> dict[str, list[float]]:
    kinds: dict[str, Callable[[], subprocess.Popen[bytes]]] = {
        "Rust peer": cluster.peer,
        "Python, fast_detection=True": lambda: cluster.python("fast"),
        "Python, default": lambda: cluster.python("default"),
    }
    times: dict[str, list[float]] = {kind: [] for kind in kinds}
    for port in cluster.seed_ports:
        cluster.seed(port)
    async with await coterie.aio.join(seeds=cluster.seeds, timeout=TIMEOUT) as observer:
        changes = observer.changes()
        for _ in range(4):
            cluster.peer()
            await expect(changes, "joined")
        for _ in range(rounds):
            for kind, start in kinds.items():
                process = start()
                member = await expect(changes, "joined")
                await asyncio.sleep(random.uniform(*SETTLE_TIME))
                stopped_at = time.monotonic()
                process.send_signal(signal.SIGSTOP)
                if await expect(changes, "died") != member:
                    sys.exit("a running member was removed; run the benchmark on an idle machine")
                times[kind].append(time.monotonic() - stopped_at)
                process.kill()
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of the coterie program")
    parser.add_argument("--rounds", type=int, default=10, help="stops of each kind of member (default: 10)")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    with Cluster(arguments.program) as cluster:
        times = asyncio.run(measure(cluster, arguments.rounds))
    reference = statistics.median(times["Rust peer"])
    for kind, samples in times.items():
        median = statistics.median(samples)
        print(f"{kind:28} median {median:.2f} s, maximum {max(samples):.2f} s, {median / reference:.2f} x Rust")


if __name__ == "__main__":
    main()
