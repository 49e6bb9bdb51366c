"""Against a cluster of real nodes: `cargo build` makes them."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pathlib
import socket
import subprocess
import tempfile
import threading
import unittest
import unittest.mock
from typing import Any, Iterator

import sys

import stalls

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "clients/python"))

import coterie  # noqa: E402
import coterie.aio  # noqa: E402
from coterie import wire  # noqa: E402

PROGRAM = os.path.abspath(os.environ.get("COTERIE_TESTED_PROGRAM") or ROOT / "target/debug/coterie")
DEADLINE = 30.0


class Nodes:
    """Some seeds on loopback, and peers that a test starts."""

    def __init__(self, seeds: int, is_closed: bool = False, seed_options: tuple[str, ...] = ()) -> None:
        self.directory = tempfile.TemporaryDirectory()
        self.reservations: list[socket.socket] = []
        ports = [self._reserve_port() for _ in range(seeds)]
        self.seeds = [f"127.0.0.1:{port}" for port in ports]
        self.config = pathlib.Path(self.directory.name) / "config.csv"
        self.config.write_text("\n".join(seed.replace(":", ",") for seed in self.seeds))
        self.of_peers: list[str] = []
        if is_closed:
            self._close(ports[0])
        self.running = [self._run("seed", port, *seed_options, "--data-dir", f"{self.directory.name}/{port}") for port in ports]

    def _reserve_port(self) -> int:
        """Returns a port that a node can bind, and that Linux gives to no other socket until `stop`."""
        reservation = socket.socket()
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        port: int = reservation.getsockname()[1]
        self.reservations.append(reservation)
        if sys.platform != "linux":
            # Other systems would not let the node bind the port.
            reservation.close()
        return port

    def _close(self, port: int) -> None:
        """Makes keys, and a token that lets in anybody who has it."""
        self._ask("keygen", "--config", str(self.config))
        self.seeds = self.config.read_text().splitlines()
        self._key_file = f"seed_127.0.0.1_{port}.key"
        self.token = self.sign("")
        (pathlib.Path(self.directory.name) / "join.token").write_text(self.token)
        self.of_peers = ["--token-file", "join.token"]

    def sign(self, options: str) -> str:
        """Returns a new token. `options` are those of `coterie token`; a join token has 99 uses unless they set that."""
        uses = () if "--uses" in options or "--read-only" in options else ("--uses", "99")
        return self._ask("token", "--key-file", self._key_file, *uses, *options.split())

    def _ask(self, *arguments: str) -> str:
        told = subprocess.run([PROGRAM, *arguments], check=True, capture_output=True, cwd=self.directory.name)
        return told.stdout.decode().strip()

    def _run(self, role: str, port: int, *arguments: str) -> subprocess.Popen[bytes]:
        command = [PROGRAM, role, "127.0.0.1", str(port), "--config", str(self.config), "--log-file", os.devnull]
        return subprocess.Popen([*command, *arguments], stdout=subprocess.DEVNULL, cwd=self.directory.name)

    def peer(self, *options: str) -> subprocess.Popen[bytes]:
        port = self._reserve_port()
        self.running.append(self._run("peer", port, "--messages", "0", *self.of_peers, *options))
        return self.running[-1]

    def stop(self) -> None:
        for process in self.running:
            process.kill()
            process.wait()
        for reservation in self.reservations:
            reservation.close()
        self.directory.cleanup()


def first(items: Iterator[Any], **wanted: Any) -> Any:
    """The first of them that is so, within the deadline."""
    found: list[Any] = []

    def look() -> None:
        for item in items:
            if all(getattr(item, key) == value for key, value in wanted.items()):
                found.append(item)
                return

    thread = threading.Thread(target=look, daemon=True)
    thread.start()
    thread.join(DEADLINE)
    assert found, f"nothing with {wanted} came within {DEADLINE} s"
    return found[0]


class MemberTest(unittest.TestCase):
    def setUp(self) -> None:
        stalls.tolerate(self)
        self.nodes = Nodes(seeds=3)
        self.addCleanup(self.nodes.stop)


class ClosedTest(unittest.TestCase):
    def setUp(self) -> None:
        stalls.tolerate(self)
        self.nodes = Nodes(seeds=3, is_closed=True)
        self.addCleanup(self.nodes.stop)

    def join(self, token: str, **options: Any) -> coterie.Member:
        return coterie.join(seeds=self.nodes.seeds, token=token, timeout=DEADLINE, **options)

    def test_what_was_not_said_is_not_believed(self) -> None:
        """A member passes on the words of another, changed; and a stranger says those of a member."""
        with self.join(self.nodes.token) as one, self.join(self.nodes.token) as other:
            heard, mine = other.messages(), one._member
            said = {"content": "hello", **wire.place("origin_", one.address), "seq": 9, "incarnation": mine.id().incarnation}
            genuine = {**said, "id": wire.identity(one.address, mine.id().incarnation, 9, "hello")}
            assert mine._guard is not None
            genuine["proof"] = mine._guard.sign(genuine)
            forged = [{**genuine, "content": "other"}, {**genuine, "proof": "00" * 96}, {**genuine, "via": 5}]
            for gossip in forged:
                with contextlib.suppress(*wire.INVALID_MESSAGE):
                    other._call(lambda: other._member._gossip.handle_basic(gossip, None))
            other._call(lambda: other._member._gossip.handle_basic(genuine, None))
            self.assertEqual(next(heard).content, "hello")


if __name__ == "__main__":
    unittest.main()
