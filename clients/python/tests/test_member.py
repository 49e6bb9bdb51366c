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

    def test_members_see_each_other_come_and_die(self) -> None:
        with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as one:
            changes = one.changes()
            peer = self.nodes.peer()
            joined = first(changes, what="joined")
            self.assertEqual(len(joined.view), 2)
            peer.kill()
            died = first(changes, what="died")
            self.assertEqual(died.member, joined.member)
            self.assertGreater(died.view.epoch, joined.view.epoch)
            with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as other:
                first(changes, what="joined")
                self.assertEqual(len(other.view()), 2)
            first(changes, what="left")

    def test_words_reach_everybody_once_also_when_they_are_repeated(self) -> None:
        self.nodes.peer()
        with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as one:
            with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as other:
                heard, changes = other.messages(), one.changes()
                while len(one.view()) < 3:
                    next(changes)
                for sequence in (1, 2):
                    one.broadcast("hello")
                    message = first(heard, content="hello")
                    self.assertEqual((message.origin, message.sequence), (one.address, sequence))
                with self.assertRaisesRegex(ValueError, "1048577 bytes: the limit is 1048576 bytes"):
                    one.broadcast("x" * ((1 << 20) + 1))

    def test_it_is_the_same_with_asyncio(self) -> None:
        async def story() -> None:
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as one:
                changes = one.changes()
                other = await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE)
                joined = await asyncio.wait_for(changes.__anext__(), DEADLINE)
                self.assertEqual((joined.what, joined.member.address), ("joined", other.address))
                await other.leave()
                left = await asyncio.wait_for(changes.__anext__(), DEADLINE)
                self.assertEqual((left.what, left.member), ("left", joined.member))

        asyncio.run(story())

    def test_a_name_stands_for_its_ip(self) -> None:
        with coterie.join("localhost:0", seeds=self.nodes.seeds, timeout=DEADLINE) as one:
            self.assertNotIn("localhost", one.address)

    def test_what_cannot_be_meant_is_named(self) -> None:
        with self.assertRaisesRegex(ValueError, "invalid address '127.0.0.1': expected host:port"):
            coterie.join(seeds=["127.0.0.1"])
        with self.assertRaises((asyncio.TimeoutError, TimeoutError)):
            coterie.join(seeds=["127.0.0.1:1"], timeout=0.2)
        with self.assertRaisesRegex(ValueError, "cannot be a member: .* is not a routable address"):
            coterie.join("0.0.0.0:0", seeds=self.nodes.seeds, timeout=DEADLINE)


class ClosedTest(unittest.TestCase):
    def setUp(self) -> None:
        stalls.tolerate(self)
        self.nodes = Nodes(seeds=3, is_closed=True)
        self.addCleanup(self.nodes.stop)

    def join(self, token: str, **options: Any) -> coterie.Member:
        return coterie.join(seeds=self.nodes.seeds, token=token, timeout=DEADLINE, **options)

    def test_a_program_with_a_token_is_a_member_and_its_words_are_believed(self) -> None:
        with self.join(self.nodes.token) as one:
            changes = one.changes()
            peer = self.nodes.peer()
            joined = first(changes, what="joined")
            # What this one says can reach the other by way of the node alone, or of a link that it has proven.
            with self.join(self.nodes.token) as other:
                heard = other.messages()
                one.broadcast("hello")
                self.assertEqual(first(heard, content="hello").origin, one.address)
            peer.kill()
            self.assertEqual(first(changes, what="died", member=joined.member).member, joined.member)

    def test_without_a_good_token_and_among_seeds_with_other_keys_it_is_none(self) -> None:
        digit = self.nodes.token[-40]
        forged = self.nodes.token[:-40] + ("1" if digit == "0" else "0") + self.nodes.token[-39:]
        for token, why in (("", "requires a token"), (forged, "was not signed by a seed")):
            with self.assertRaisesRegex(ValueError, f"cannot be a member: .* {why}"):
                self.join(token)
        one, other = (line.rpartition(",") for line in self.nodes.seeds[:2])
        exchanged = [f"{one[0]},{other[2]}", f"{other[0]},{one[2]}"]
        with self.assertRaises((asyncio.TimeoutError, TimeoutError)):
            coterie.join(seeds=exchanged, token=self.nodes.token, timeout=1)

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

    def test_who_was_removed_comes_back_with_another_key(self) -> None:
        with self.join(self.nodes.token, fast_detection=True) as one, self.join(self.nodes.token) as other:
            changes = other.changes()
            self.nodes.peer()
            first(changes, what="joined")
            # It stands still for longer than the peer bears, which is its neighbour, and is found dead.
            removed = threading.Event()
            one._loop.call_soon_threadsafe(removed.wait, DEADLINE)
            self.assertEqual(first(changes, what="died").member.address, one.address)
            removed.set()
            self.assertEqual(first(changes, what="joined").member.address, one.address)

    def test_without_the_library_for_keys_it_is_told_what_is_missing(self) -> None:
        with unittest.mock.patch.dict(sys.modules, {"coterie.closed": None}):
            with self.assertRaisesRegex(ValueError, "pip install cryptography"):
                self.join(self.nodes.token)


if __name__ == "__main__":
    unittest.main()
